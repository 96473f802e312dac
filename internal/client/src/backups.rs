//! Starts the calls on the repository of backups. The deadline is for the start only.

use jaco_proto::MAX_MESSAGE_BYTES;
use jaco_proto::v1::backups_client::BackupsClient;
use jaco_proto::v1::{BackupEvent, BackupTaskRequest, InitRepositoryRequest, ListBackupsRequest, RestoreBackupRequest};
use jaco_types::UserError;

use crate::retry::Repeat;
use crate::{Client, Deadline, Events};

macro_rules! streams {
    ($($(#[$doc:meta])* $name:ident = $method:ident($request:ty);)*) => {
        impl Client {
            $(
                $(#[$doc])*
                pub async fn $name(&self, request: $request, deadline: Deadline) -> Result<Events<BackupEvent>, UserError> {
                    let events = self.call(Repeat::Stream, request, deadline, |channel, request| async {
                        BackupsClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES).$method(request).await
                    });
                    Ok(Events::new(events.await?, self))
                }
            )*
        }
    };
}

streams! {
    /// Gives the cluster a repository.
    init_repository = init(InitRepositoryRequest);
    /// The backups in it.
    list_backups = list(ListBackupsRequest);
    /// Makes a backup, a drill or a prune.
    run_backup_task = run(BackupTaskRequest);
    /// Restores volumes.
    restore_backup = restore(RestoreBackupRequest);
}
