//! Connects repository backups to this node's container runtime and files, and runs the backup schedule.

use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use jaco_backup::{Backups, ClusterFiles, IMAGES_FOLDER, Input, Launcher, Needs, STORE_FILE};
use jaco_consensus::FEATURE_LEVEL;
use jaco_controlplane::{
    BackupOrigin, Reader, Sealing, blobs_to_back_up, images_to_back_up, rehearse_restore, write_backup,
};
use jaco_identity::RecoveryKey;
use jaco_image_store::Images;
use jaco_project_store::Blobs;
use jaco_runtime::{Runtime, Tool};
use jaco_state::{Clock, SystemClock, View};
use jaco_task::{Backoff, OnExit, Supervisor};
use jaco_types::{ErrorCode, UserError};
use jaco_volumes::{Call, Pieces};

use crate::VERSION;
use crate::stop_order::BACKUPS;

/// Schedules have a resolution of one minute.
const TICK: Duration = Duration::from_secs(10);

/// Starts the backup schedule. It is a service and not a control loop, because the watchdog would treat a backup that
/// takes hours as a hung pass.
pub(crate) fn spawn(supervisor: &Supervisor, backups: &Backups) {
    let backups = backups.clone();
    supervisor.spawn_service(BACKUPS, OnExit::Restart(Backoff::default()), move |context| {
        let backups = backups.clone();
        let follow_schedule = async move {
            loop {
                tokio::time::sleep(TICK).await;
                Box::pin(backups.run_due()).await?;
            }
        };
        async move { context.shutdown.run_until_cancelled(follow_schedule).await.unwrap_or(Ok::<(), UserError>(())) }
    });
}

pub(crate) struct HelperContainers(pub(crate) Arc<Runtime>);

impl Launcher for HelperContainers {
    fn start(&self, needs: Needs) -> Call<'_, (Input, Pieces<'static>)> {
        let Needs { volumes, paths, new_directories, has_network } = needs;
        let arguments = vec!["restic-helper".to_owned()];
        Box::pin(self.0.start_tool(Tool { arguments, volumes, paths, new_directories, has_network }))
    }
}

pub(crate) struct OwnFiles {
    pub(crate) blobs: Arc<Blobs>,
    pub(crate) images: Arc<Images>,
    pub(crate) sealing: Sealing,
    pub(crate) hostname: String,
}

fn cannot_write(error: impl std::fmt::Display) -> UserError {
    UserError::new(
        ErrorCode::CopyFailed,
        format!("cannot write a copy of the cluster state to the leader's data directory: {error}"),
    )
}

impl ClusterFiles for OwnFiles {
    fn write<'a>(&'a self, view: &'a View, folder: &'a Path) -> Call<'a, Vec<String>> {
        Box::pin(async move {
            let mut left_out = Vec::new();
            for blob in blobs_to_back_up(view) {
                if let Err(error) = self.blobs.open(blob).await {
                    left_out.push(format!("project files: {}", error.message));
                }
            }
            let origin = BackupOrigin {
                version: VERSION.to_owned(),
                leader: self.hostname.clone(),
                now_ms: SystemClock::new().now_ms(),
            };
            let own_view = view.clone();
            let blobs = Arc::clone(&self.blobs);
            let keyring = self.sealing.keyring(view)?;
            let mut file = BufWriter::new(File::create(folder.join(STORE_FILE)).map_err(cannot_write)?);
            let write = move || {
                write_backup(&own_view, &origin, Some((blobs.disk(), &keyring)), &mut file).map_err(cannot_write)?;
                file.flush().map_err(cannot_write)
            };
            tokio::task::spawn_blocking(write).await.map_err(cannot_write)??;
            std::fs::create_dir(folder.join(IMAGES_FOLDER)).map_err(cannot_write)?;
            for (digest, image) in images_to_back_up(view) {
                if let Err(error) = self.images.link_into(digest.parse()?, folder.join(IMAGES_FOLDER)).await {
                    left_out.push(format!("image {image}: {error}"));
                }
            }
            Ok(left_out)
        })
    }

    fn rehearse<'a>(&'a self, folder: &'a Path, key: Option<RecoveryKey>) -> Call<'a, ()> {
        let file = folder.join(STORE_FILE);
        let data_dir = folder.join("rehearsal");
        let rehearse = move || {
            std::fs::create_dir(&data_dir).map_err(cannot_write)?;
            let reader = Reader { version: VERSION, feature_level: FEATURE_LEVEL };
            rehearse_restore(File::open(file).map_err(cannot_write)?, reader, key.as_ref(), &data_dir).map(drop)
        };
        Box::pin(async { tokio::task::spawn_blocking(rehearse).await.map_err(cannot_write)? })
    }
}
