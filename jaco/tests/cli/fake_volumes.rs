//! Handles the fake daemon's volume calls.

use std::collections::VecDeque;
use std::sync::Mutex;

use jaco_proto::v1::volumes_server::Volumes;
use jaco_proto::v1::*;
use tonic::{Request, Response, Status, Streaming};

type Events = tokio_stream::Iter<std::vec::IntoIter<Result<VolumeEvent, Status>>>;

/// The scripted responses and recorded requests.
#[derive(Default)]
pub struct FakeVolumes {
    /// The list responses, in order. The last one repeats.
    pub lists: Mutex<VecDeque<Result<ListVolumesResponse, Status>>>,
    /// The error that rejects a move before it starts.
    pub move_rejection: Mutex<Option<Status>>,
    /// The error that fails a move after it has started.
    pub move_failure: Mutex<Option<Status>>,
    /// The error that rejects a removal.
    pub remove_rejection: Mutex<Option<Status>>,
    /// The Docker names of the removed volumes.
    pub removed: Mutex<Vec<String>>,
}

/// Returns a volume of `shop` on `n2`.
pub fn volume(source: &str, services: &[&str]) -> Volume {
    Volume {
        engine_name: format!("jaco_shop_{source}"),
        deployment: "shop".into(),
        source: source.into(),
        host: "n2".into(),
        services: services.iter().map(|name| (*name).to_owned()).collect(),
        ..Volume::default()
    }
}

fn ending(failure: Option<Status>) -> Response<Events> {
    let done = volume_event::Event::Done(volume_event::Done {}).into();
    Response::new(tokio_stream::iter(vec![failure.map_or(Ok(done), Err)]))
}

fn not_implemented<T>() -> Result<Response<T>, Status> {
    Err(Status::unimplemented("not part of the fake"))
}

#[tonic::async_trait]
impl Volumes for FakeVolumes {
    type BackupStream = Events;
    type BackupFrozenStream = Events;
    type RestoreStream = Events;
    type CopyFromComposeStream = Events;
    type MoveStream = Events;
    type RemoveStream = Events;

    async fn list(&self, _: Request<ListRequest>) -> Result<Response<ListVolumesResponse>, Status> {
        let mut lists = self.lists.lock().unwrap();
        let response = if lists.len() > 1 { lists.pop_front() } else { lists.front().cloned() };
        response.transpose().map(|listed| Response::new(listed.unwrap_or_default()))
    }

    async fn r#move(&self, _: Request<MoveVolumeRequest>) -> Result<Response<Events>, Status> {
        let rejection = self.move_rejection.lock().unwrap().clone();
        rejection.map_or_else(|| Ok(ending(self.move_failure.lock().unwrap().clone())), Err)
    }

    async fn remove(&self, request: Request<VolumeOnNode>) -> Result<Response<Events>, Status> {
        if let Some(rejection) = self.remove_rejection.lock().unwrap().clone() {
            return Err(rejection);
        }
        self.removed.lock().unwrap().push(request.into_inner().engine_name);
        Ok(ending(None))
    }

    async fn backup(&self, _: Request<VolumeOnNode>) -> Result<Response<Events>, Status> {
        not_implemented()
    }

    async fn backup_frozen(&self, _: Request<FrozenBackupRequest>) -> Result<Response<Events>, Status> {
        not_implemented()
    }

    async fn restore(&self, _: Request<Streaming<RestoreVolumeRequest>>) -> Result<Response<Events>, Status> {
        not_implemented()
    }

    async fn copy_from_compose(&self, _: Request<ComposeVolume>) -> Result<Response<Events>, Status> {
        not_implemented()
    }

    async fn choose(&self, _: Request<ChooseCopyRequest>) -> Result<Response<ChooseCopyResponse>, Status> {
        not_implemented()
    }
}
