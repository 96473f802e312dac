//! Uploads the blobs (content-addressed archives of project files) that the cluster does not have yet.

use std::io::{Read, Seek, SeekFrom};
use std::time::Duration;

use jaco_client::Client;
use jaco_project::Blob;
use jaco_proto::v1::{BlobList, BlobPiece};
use jaco_types::{ErrorCode, UserError};

use crate::invocation::Invocation;
use crate::progress::Meter;

const CHUNK_BYTES: u64 = 512 * 1024;
/// Timeout for each request. The upload as a whole has none.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

/// The blobs of a project.
pub struct Upload {
    all: BlobList,
    /// The blobs that the cluster does not have yet.
    missing: Vec<Blob>,
}

impl Upload {
    pub async fn find_missing(
        client: &Client,
        mut blobs: Vec<Blob>,
        invocation: &Invocation<'_>,
    ) -> Result<Self, UserError> {
        let all = BlobList { blobs: blobs.iter().map(|blob| blob.id.to_string()).collect() };
        if !blobs.is_empty() {
            let missing = client.missing_blobs(all.clone(), invocation.deadline(REQUEST_TIMEOUT)).await?.blobs;
            blobs.retain(|blob| missing.iter().any(|id| id == blob.id.as_str()));
        }
        Ok(Upload { all, missing: blobs })
    }

    pub fn sends_files(&self) -> bool {
        !self.missing.is_empty()
    }

    /// Sends the missing blobs, and returns when a quorum of the nodes has all blobs.
    pub async fn run(mut self, client: &Client, invocation: &Invocation<'_>) -> Result<(), UserError> {
        if self.all.blobs.is_empty() {
            return Ok(());
        }
        let mut meter = Meter::new("project files", invocation);
        if self.sends_files() {
            meter.show("sending", 0);
        }
        for blob in &mut self.missing {
            match send(client, blob, &mut meter, invocation).await {
                // A power failure may have corrupted a partial upload on the node. The node has discarded it, so retry.
                Err(error) if error.code == ErrorCode::DigestMismatch => {
                    send(client, blob, &mut meter, invocation).await?
                }
                sent => sent?,
            }
        }
        while !client.replicate_blobs(self.all.clone(), invocation.deadline(REQUEST_TIMEOUT)).await?.done {
            meter.show("replicating to other nodes", 0);
        }
        meter.finish();
        Ok(())
    }
}

async fn send(
    client: &Client,
    blob: &mut Blob,
    meter: &mut Meter,
    invocation: &Invocation<'_>,
) -> Result<(), UserError> {
    let mut offset = 0;
    while offset < blob.id.bytes() {
        let mut data = Vec::new();
        let read = blob
            .content
            .seek(SeekFrom::Start(offset))
            .and_then(|_| blob.content.by_ref().take(CHUNK_BYTES).read_to_end(&mut data));
        meter.add(read.map_err(|error| UserError::internal("cannot read a temporary file", error))?);
        offset = client
            .write_blob(BlobPiece { blob: blob.id.to_string(), offset, data }, invocation.deadline(REQUEST_TIMEOUT))
            .await?
            .offset;
    }
    Ok(())
}
