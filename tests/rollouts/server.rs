//! Serves HTTP/1 with keep-alive, uploads, and an echo after a protocol upgrade. The lab compiles it as a static
//! binary.
//!
//! It has no graceful shutdown, so every request that is in flight when the stop signal arrives fails.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

fn main() -> io::Result<()> {
    for stream in TcpListener::bind("0.0.0.0:8080")?.incoming().flatten() {
        std::thread::spawn(move || serve(&stream));
    }
    Ok(())
}

fn serve(mut stream: &TcpStream) -> io::Result<()> {
    // The idle timeout of Node.js and Apache.
    stream.set_read_timeout(Some(Duration::from_secs(5)))?;
    let mut reader = BufReader::new(stream);
    loop {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            if reader.read_line(&mut head)? == 0 {
                return Ok(());
            }
        }
        if head.contains("upgrade: websocket") {
            stream.write_all(b"HTTP/1.1 101 Switching Protocols\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\n")?;
            return io::copy(&mut reader, &mut stream).map(drop);
        }
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok()).unwrap_or(0);
        let received = io::copy(&mut (&mut reader).take(length), &mut io::sink())?;
        std::thread::sleep(Duration::from_millis(20));
        stream.write_all(format!("HTTP/1.1 200 OK\r\ncontent-length: 8\r\n\r\n{received:8}").as_bytes())?;
    }
}
