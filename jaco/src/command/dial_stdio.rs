//! Implements `dial-stdio`, the remote end of a tunnel to the control socket.

use std::io::{self, Write};
use std::net::Shutdown;
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;

use crate::blocking::in_thread;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::transfer::local_error;

pub async fn run(invocation: &Invocation<'_>) -> Result<(), Failure> {
    let socket = UnixStream::connect(invocation.socket()).map_err(local_error)?;
    let sending = socket.try_clone().map_err(local_error)?;
    drop(in_thread(move || forward(io::stdin(), &sending).and_then(|()| sending.shutdown(Shutdown::Both))));
    // `Stdout` would hold back data that has no newline.
    let output = std::fs::File::from(io::stdout().as_fd().try_clone_to_owned().map_err(local_error)?);
    Ok(in_thread(move || forward(socket, output)).await?.map_err(local_error)?)
}

/// Unlike `io::copy`, this never uses `splice`, which locks a pipe while it waits for the other side.
fn forward(mut from: impl io::Read, mut to: impl Write) -> io::Result<()> {
    let mut buffer = [0; 16 << 10];
    loop {
        match from.read(&mut buffer)? {
            0 => return Ok(()),
            length => to.write_all(&buffer[..length])?,
        }
    }
}
