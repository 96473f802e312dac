//! Runs a [`Storage`] in a process that has root, on behalf of the daemon, which has not.
//!
//! Each connection carries one request and its response, as one line of JSON each. The helper keeps no state that
//! matters, so it may exit at any time.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use jaco_state::BoxFuture;
use jaco_task::KeyedLock;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, to_value};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{UnixListener, UnixStream};
use tokio::task::JoinSet;

use crate::driver::{Driver, Resource};
use crate::local::{Action, LocalCopy};
use crate::storage::{Report, Storage};

#[cfg(test)]
mod tests;

/// The metadata of a volume lists every project file that was copied into it.
const MAX_LINE_BYTES: u64 = 64 << 20;
/// Enough for the calls that each of 256 volumes can have in progress.
const MAX_CONCURRENT_REQUESTS: usize = 2048;

#[derive(Serialize, Deserialize)]
enum Request {
    Probe,
    DetachAll,
    Copy(Resource, Operation),
}

#[derive(Serialize, Deserialize)]
enum Operation {
    Observe,
    Perform(Action),
    Maintain,
    Delete,
    Flush,
    ReadMetadata,
    WriteMetadata(String),
}

/// The daemon's side of the helper.
pub struct Client {
    /// The helper's socket.
    pub socket: PathBuf,
}

impl Client {
    fn call<T: DeserializeOwned>(&self, request: Request) -> BoxFuture<'_, io::Result<T>> {
        Box::pin(async move {
            let exchange = async {
                let mut stream = UnixStream::connect(&self.socket).await?;
                write_line(&mut stream, &request).await?;
                read_line::<Result<T, String>>(&mut stream).await
            };
            let response = exchange.await.map_err(|error| {
                let advice = "run `systemctl start jaco-replication.socket`";
                io::Error::other(format!("the replication helper is not responding ({error}); {advice}"))
            });
            response?.map_err(io::Error::other)
        })
    }

    fn on_copy<T: DeserializeOwned>(&self, resource: &Resource, operation: Operation) -> BoxFuture<'_, io::Result<T>> {
        self.call(Request::Copy(resource.clone(), operation))
    }
}

impl Driver for Client {
    fn observe<'a>(&'a self, resource: &'a Resource) -> BoxFuture<'a, io::Result<LocalCopy>> {
        self.on_copy(resource, Operation::Observe)
    }

    fn perform<'a>(&'a self, resource: &'a Resource, action: Action) -> BoxFuture<'a, io::Result<()>> {
        self.on_copy(resource, Operation::Perform(action))
    }

    fn flush<'a>(&'a self, resource: &'a Resource) -> BoxFuture<'a, io::Result<()>> {
        self.on_copy(resource, Operation::Flush)
    }
}

impl Storage for Client {
    fn probe(&self) -> BoxFuture<'_, io::Result<u64>> {
        self.call(Request::Probe)
    }

    fn maintain<'a>(&'a self, resource: &'a Resource) -> BoxFuture<'a, io::Result<Report>> {
        self.on_copy(resource, Operation::Maintain)
    }

    fn read_metadata<'a>(&'a self, resource: &'a Resource) -> BoxFuture<'a, io::Result<Option<String>>> {
        self.on_copy(resource, Operation::ReadMetadata)
    }

    fn write_metadata<'a>(&'a self, resource: &'a Resource, metadata: String) -> BoxFuture<'a, io::Result<()>> {
        self.on_copy(resource, Operation::WriteMetadata(metadata))
    }

    fn delete<'a>(&'a self, resource: &'a Resource) -> BoxFuture<'a, io::Result<()>> {
        self.on_copy(resource, Operation::Delete)
    }

    fn detach_all(&self) -> BoxFuture<'_, io::Result<()>> {
        self.call(Request::DetachAll)
    }
}

/// Serves requests until there has been none for `idle`. The socket's permissions control who can connect.
pub async fn serve(listener: UnixListener, storage: Arc<dyn Storage>, idle: Duration) -> io::Result<()> {
    let (mut requests, locks) = (JoinSet::new(), Arc::new(KeyedLock::default()));
    loop {
        let (mut stream, _) = tokio::select! {
            accepted = listener.accept(), if requests.len() < MAX_CONCURRENT_REQUESTS => accepted?,
            Some(_) = requests.join_next() => continue,
            () = tokio::time::sleep(idle), if requests.is_empty() => return Ok(()),
        };
        let (storage, locks) = (Arc::clone(&storage), Arc::clone(&locks));
        requests.spawn(async move {
            let response = execute(&*storage, &locks, &mut stream).await;
            write_line(&mut stream, &response.map_err(|error| error.to_string())).await
        });
    }
}

async fn execute(storage: &dyn Storage, locks: &KeyedLock, stream: &mut UnixStream) -> io::Result<Value> {
    let (resource, operation) = match read_line(stream).await? {
        Request::Probe => return Ok(to_value(storage.probe().await?)?),
        Request::DetachAll => return Ok(to_value(storage.detach_all().await?)?),
        Request::Copy(resource, operation) => (resource, operation),
    };
    resource.validate()?;
    let _lock = match operation {
        Operation::Observe | Operation::Perform(_) | Operation::Maintain | Operation::Delete => {
            Some(locks.lock(&resource.name).await)
        }
        // These block while I/O is suspended, and must not delay the action that resumes it.
        Operation::Flush | Operation::ReadMetadata | Operation::WriteMetadata(_) => None,
    };
    // This fails if the daemon has exited. Its action could otherwise follow an observation by the next daemon.
    stream.write_all(b" ").await?;
    Ok(match operation {
        Operation::Observe => to_value(storage.observe(&resource).await?),
        Operation::Perform(action) => to_value(storage.perform(&resource, action).await?),
        Operation::Maintain => to_value(storage.maintain(&resource).await?),
        Operation::Delete => to_value(storage.delete(&resource).await?),
        Operation::Flush => to_value(storage.flush(&resource).await?),
        Operation::ReadMetadata => to_value(storage.read_metadata(&resource).await?),
        Operation::WriteMetadata(metadata) => to_value(storage.write_metadata(&resource, metadata).await?),
    }?)
}

async fn write_line(stream: &mut UnixStream, value: &impl Serialize) -> io::Result<()> {
    stream.write_all((serde_json::to_string(value)? + "\n").as_bytes()).await
}

async fn read_line<T: DeserializeOwned>(stream: &mut UnixStream) -> io::Result<T> {
    let mut line = String::new();
    BufReader::new(stream.take(MAX_LINE_BYTES)).read_line(&mut line).await?;
    Ok(serde_json::from_str(&line)?)
}
