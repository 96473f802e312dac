//! Connects repository backups to this node's containers and files, and runs the backup schedule.

use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use jaco_backup::{Backups, ClusterFiles, HelperResources, IMAGES_DIR, Input, Launcher, STORE_FILE};
use jaco_consensus::FEATURE_LEVEL;
use jaco_controlplane::{
    BackupOrigin, Encryption, ReaderVersion, blobs_to_back_up, dry_run_restore, images_to_back_up, write_backup,
};
use jaco_identity::RecoveryKey;
use jaco_image_store::Images;
use jaco_project_store::Blobs;
use jaco_runtime::{Runtime, Tool};
use jaco_state::{Clock, SystemClock, View};
use jaco_task::{Backoff, OnExit, Supervisor};
use jaco_types::{ErrorCode, UserError};
use jaco_volumes::{Call, ChunkStream};

use crate::VERSION;
use crate::stop_order::BACKUPS;

/// Schedules have a resolution of one minute.
const POLL_INTERVAL: Duration = Duration::from_secs(10);

/// Starts the backup schedule. It is a long-running task (a supervisor service) and not a control loop, because the
/// watchdog would treat a backup that takes hours as a hung pass.
pub(crate) fn spawn(supervisor: &Supervisor, backups: &Backups) {
    let backups = backups.clone();
    supervisor.spawn_service(BACKUPS, OnExit::Restart(Backoff::default()), move |context| {
        let backups = backups.clone();
        let follow_schedule = async move {
            loop {
                tokio::time::sleep(POLL_INTERVAL).await;
                Box::pin(backups.run_due()).await?;
            }
        };
        async move { context.shutdown.run_until_cancelled(follow_schedule).await.unwrap_or(Ok::<(), UserError>(())) }
    });
}

pub(crate) struct HelperContainers(pub(crate) Arc<Runtime>);

impl Launcher for HelperContainers {
    fn start(&self, resources: HelperResources) -> Call<'_, (Input, ChunkStream<'static>)> {
        let HelperResources { volumes, paths, new_directories, has_network } = resources;
        let arguments = vec!["restic-helper".to_owned()];
        Box::pin(self.0.start_tool(Tool { arguments, volumes, paths, new_directories, uses_host_network: has_network }))
    }
}

pub(crate) struct LocalFiles {
    pub(crate) blobs: Arc<Blobs>,
    pub(crate) images: Arc<Images>,
    pub(crate) encryption: Encryption,
    pub(crate) hostname: String,
}

fn cannot_write(error: impl std::fmt::Display) -> UserError {
    UserError::new(
        ErrorCode::CopyFailed,
        format!("cannot write a copy of the cluster state to the leader's data directory: {error}"),
    )
}

impl ClusterFiles for LocalFiles {
    fn write<'a>(&'a self, view: &'a View, dir: &'a Path) -> Call<'a, Vec<String>> {
        Box::pin(async move {
            let mut skipped = Vec::new();
            for blob in blobs_to_back_up(view) {
                if let Err(error) = self.blobs.open(blob).await {
                    skipped.push(format!("project files: {}", error.message));
                }
            }
            let origin = BackupOrigin {
                version: VERSION.to_owned(),
                leader: self.hostname.clone(),
                now_ms: SystemClock::new().now_ms(),
            };
            let owned_view = view.clone();
            let blobs = Arc::clone(&self.blobs);
            let keyring = self.encryption.keyring(view)?;
            let mut file = BufWriter::new(File::create(dir.join(STORE_FILE)).map_err(cannot_write)?);
            let write = move || {
                write_backup(&owned_view, &origin, Some((blobs.disk(), &keyring)), &mut file).map_err(cannot_write)?;
                file.flush().map_err(cannot_write)
            };
            tokio::task::spawn_blocking(write).await.map_err(cannot_write)??;
            std::fs::create_dir(dir.join(IMAGES_DIR)).map_err(cannot_write)?;
            for (digest, image) in images_to_back_up(view) {
                if let Err(error) = self.images.link_into(digest.parse()?, dir.join(IMAGES_DIR)).await {
                    skipped.push(format!("image {image}: {error}"));
                }
            }
            Ok(skipped)
        })
    }

    fn test_restore<'a>(&'a self, dir: &'a Path, key: Option<RecoveryKey>) -> Call<'a, ()> {
        let file = dir.join(STORE_FILE);
        let data_dir = dir.join("dry-run");
        let dry_run = move || {
            std::fs::create_dir(&data_dir).map_err(cannot_write)?;
            let reader = ReaderVersion { version: VERSION, feature_level: FEATURE_LEVEL };
            dry_run_restore(File::open(file).map_err(cannot_write)?, reader, key.as_ref(), &data_dir).map(drop)
        };
        Box::pin(async { tokio::task::spawn_blocking(dry_run).await.map_err(cannot_write)? })
    }
}
