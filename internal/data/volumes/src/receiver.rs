//! Receives a volume on the destination node of a move: first its data, in incremental sync passes, then the state file
//! in which the node tracks its content. Each is confirmed once it is on disk.

use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};
use jaco_file_copy::DiskUsage;
use jaco_file_copy::helper::MAX_FRAME_BYTES;
use jaco_proto::v1;
use jaco_proto::v1::receive_volume_request::{Message, RoundEnd, Start};
use jaco_proto::v1::receive_volume_response::Step;
use jaco_scheduler::intent::VolumeMove;
use jaco_types::{UserError, VolumeCopy};

use crate::Volumes;
use crate::error::{Interrupted, ReceiveError};
use crate::node::ChunkStream;
use crate::output::Output;

type Messages = BoxStream<'static, v1::ReceiveVolumeRequest>;

fn confirmation(step: Step) -> v1::ReceiveVolumeResponse {
    v1::ReceiveVolumeResponse { step: step.into() }
}

/// Returns when the source node ends the call, which it does once the move's outcome is known.
pub(crate) async fn receive(
    volumes: &Volumes,
    mut messages: Messages,
    output: &Output<v1::ReceiveVolumeResponse>,
) -> Result<(), UserError> {
    let Some(Message::Start(Start { engine_name, needed_bytes })) =
        messages.next().await.and_then(|first| first.message)
    else {
        return Err(Interrupted::Incomplete.into());
    };
    let view = volumes.store.linearizable_view().await.map_err(|error| error.user_error())?;
    let Some(spec) = VolumeMove::owner(&view, &engine_name).cloned() else {
        return Err(ReceiveError::NotMounted { volume: engine_name }.into());
    };
    // Reject the move if a replica has its data here: the sender may have planned it just before another move
    // committed. This checks the record, because the state file does not distinguish a move's destination from its
    // source.
    let has_replica_data = |copy: &VolumeCopy| copy.is_written && !copy.writers.is_empty();
    if view.copy_on(&engine_name, volumes.node).is_some_and(has_replica_data) {
        return Err(ReceiveError::HasValidCopy { volume: engine_name }.into());
    }
    drop(view);
    // A move replaces an outdated copy, but only if the new data will fit.
    if let Ok(mut outdated) = volumes.disk.open(&engine_name).await {
        let usage = outdated.measure().await?;
        check_disk_space(needed_bytes, usage.free_bytes.saturating_add(usage.used_bytes))?;
    }
    let mut volume = volumes.disk.open_for_move(&spec, &engine_name).await?;
    check_disk_space(needed_bytes, volume.measure().await?.free_bytes)?;
    output.send(confirmation(Step::Ready)).await;
    let mut end = None;
    while end != Some(Message::RoundEnd(RoundEnd { is_last: true })) {
        volume.receive(until_end(&mut messages, &mut end)).await?;
        output.send(confirmation(Step::RoundOnDisk)).await;
    }
    let mut state_file = Vec::new();
    let mut chunks = until_end(&mut messages, &mut end);
    while let Some(chunk) = chunks.try_next().await? {
        state_file.extend_from_slice(&chunk);
        if state_file.len() > MAX_FRAME_BYTES {
            return Err(ReceiveError::StateFileTooLarge.into());
        }
    }
    drop(chunks);
    volume.take_over(&state_file).await?;
    output.send(confirmation(Step::LedgerOnDisk)).await;
    // Keep the volume open, because a removal or restore would change the data that the commit makes current.
    messages.next().await;
    Ok(())
}

fn check_disk_space(used_bytes: u64, free_bytes: u64) -> Result<(), ReceiveError> {
    let needed_bytes = DiskUsage::needed_for(used_bytes);
    if needed_bytes > free_bytes {
        return Err(ReceiveError::InsufficientSpace { needed_bytes, free_bytes });
    }
    Ok(())
}

/// Streams the data up to the next end message, which is stored in `end`.
fn until_end<'a>(messages: &'a mut Messages, end: &'a mut Option<Message>) -> ChunkStream<'a> {
    let next = |(messages, end): (&'a mut Messages, &'a mut Option<Message>)| async move {
        match messages.next().await.and_then(|request| request.message) {
            Some(Message::Data(chunk)) => Ok(Some((chunk.into(), (messages, end)))),
            Some(last @ (Message::RoundEnd(_) | Message::LedgerEnd(_))) => {
                *end = Some(last);
                Ok(None)
            }
            Some(Message::Start(_)) | None => Err(Interrupted::Incomplete.into()),
        }
    };
    stream::try_unfold((messages, end), next).boxed()
}
