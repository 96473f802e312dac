//! Receives a build context from the client: first its listing, then the files that the node lacks.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use jaco_proto::v1;
use jaco_proto::v1::build_event::Event;
use jaco_proto::v1::build_request::Message;
use tokio::sync::OwnedSemaphorePermit;

use crate::cache::{Cache, Receiver};
use crate::error::BuildError;
use crate::job::{Events, Job, report};
use crate::listing::{Listing, Usage};
use crate::reserve::check_disk;

/// The client's messages after the first one.
pub(crate) type Messages = BoxStream<'static, v1::BuildRequest>;

/// The permit to run a build. A node has only one.
pub(crate) struct BuildSlot(pub(crate) Arc<OwnedSemaphorePermit>);

impl BuildSlot {
    /// Runs blocking work. The slot is held until the work finishes, even if the build is aborted, because the next
    /// build modifies the same files.
    pub(crate) async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> Result<T, BuildError> {
        let permit = Arc::clone(&self.0);
        let (result, _permit) =
            tokio::task::spawn_blocking(move || (work(), permit)).await.map_err(BuildError::Thread)?;
        Ok(result?)
    }
}

/// The connection to a build's client.
pub(crate) struct Transfer<'a> {
    pub(crate) messages: Messages,
    pub(crate) events: &'a Events,
    /// A client that is idle for this long must not block other builds.
    pub(crate) idle_timeout: Duration,
    /// All contexts of a build share the limits, so that they fit in the cache together.
    pub(crate) used: Usage,
}

impl Transfer<'_> {
    /// Returns the listing, and the directory that contains all its files.
    pub(crate) async fn receive(
        &mut self,
        slot: &BuildSlot,
        cache: &Cache,
        (job, context): (&Job, &str),
    ) -> Result<(Listing, PathBuf), BuildError> {
        let listing = self.listing().await?;
        let cache = cache.clone();
        let deployment = job.deployment.clone();
        let context = context.to_owned();
        let ((dir, missing), listing) =
            slot.blocking(move || Ok((cache.prepare(&deployment, &context, &listing.entries)?, listing))).await?;
        check_disk(&dir, missing.iter().map(|file| file.bytes).sum())?;
        let entries = missing.iter().map(|file| file.index).collect();
        report(self.events, Event::Wanted(v1::WantedFiles { entries })).await?;
        let mut receiver = Receiver::new(dir.clone(), missing);
        while !receiver.is_done() {
            let Message::Data(data) = self.next().await? else { return Err(BuildError::UnexpectedMessage) };
            receiver = slot.blocking(move || receiver.write(&data).map(|()| receiver)).await?;
        }
        Ok((listing, dir))
    }

    async fn listing(&mut self) -> Result<Listing, BuildError> {
        let mut listing = Listing { entries: Vec::new(), used: self.used };
        loop {
            let Message::Listing(part) = self.next().await? else { return Err(BuildError::UnexpectedMessage) };
            part.entries.into_iter().try_for_each(|entry| listing.add(entry))?;
            if part.is_last {
                self.used = listing.used;
                return Ok(listing);
            }
        }
    }

    async fn next(&mut self) -> Result<Message, BuildError> {
        let timed_out = |_| BuildError::ClientIdle(self.idle_timeout);
        let next = tokio::time::timeout(self.idle_timeout, self.messages.next()).await.map_err(timed_out)?;
        next.ok_or(BuildError::ClientDisconnected)?.message.ok_or(BuildError::UnexpectedMessage)
    }
}
