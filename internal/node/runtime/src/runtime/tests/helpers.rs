//! Backs the fake engine's volumes with real directories, and runs the real files helper on them in the test process.

use std::io;
use std::path::{Path, PathBuf};

use futures_util::{StreamExt, stream};
use jaco_file_copy::helper::{Operation, Request, serve};
use tokio::io::{AsyncReadExt, DuplexStream};

use crate::engine::fake::HelperFn;
use crate::engine::{OutputStream, StartedExec, Volume};

/// Returns a volume's directory, creating it below `root` on first use. A recreated volume therefore starts with a new,
/// empty directory.
pub(super) fn directory(root: &Path, volume: &mut Volume) -> PathBuf {
    if volume.mountpoint.is_empty() {
        volume.mountpoint = tempfile::tempdir_in(root).unwrap().keep().display().to_string();
    }
    PathBuf::from(&volume.mountpoint)
}

pub(super) fn below(root: PathBuf) -> HelperFn {
    Box::new(move |volume| {
        let (input, requests) = tokio::io::duplex(1 << 16);
        let output = stream::unfold((requests, directory(&root, volume)), |(mut requests, directory)| async move {
            let response = response(&mut requests, &directory).await.ok()?;
            Some((Ok((OutputStream::Stdout, response.into())), (requests, directory)))
        });
        StartedExec { id: String::new(), input: Box::pin(input), output: output.boxed() }
    })
}

/// Serves one request, once its body is complete.
async fn response(requests: &mut DuplexStream, directory: &Path) -> io::Result<Vec<u8>> {
    let request: Request = serde_json::from_slice(&read_frame(requests).await?)?;
    let outside = |path: PathBuf| directory.join(path.strip_prefix(&request.root).unwrap());
    let operation = match request.operation {
        Operation::Rename { from, to } => Operation::Rename { from: outside(from), to: outside(to) },
        operation => operation,
    };
    let mut frame = serde_json::to_vec(&Request { root: directory.to_owned(), operation })?;
    let (mut input, mut output) = (Vec::new(), Vec::new());
    loop {
        input.extend(u32::try_from(frame.len()).unwrap().to_be_bytes());
        if frame.is_empty() {
            return serve(&input[..], &mut output).map(|()| output);
        }
        input.extend(frame);
        frame = read_frame(requests).await?;
    }
}

async fn read_frame(requests: &mut DuplexStream) -> io::Result<Vec<u8>> {
    let mut frame = vec![0; requests.read_u32().await? as usize];
    requests.read_exact(&mut frame).await.map(|_| frame)
}
