//! Scans the project's paths (bind mount sources with relative paths) according to the command-line flags, and converts
//! the results to API messages and text.

use clap::{Args, ValueHint};
use jaco_project::{Choices, LocalMounts, PlanEntry, ProjectScan, Representation, ScannedPath};
use jaco_proto::v1::project_path;
use jaco_types::{ErrorCode, UserError, size_text};

use super::manifest::Texts;

/// Flags for project paths.
#[derive(Debug, Clone, Default, Args)]
pub struct PathChoices {
    /// Copy the data in this bind-mounted directory, such as ./data, into a new volume; needed only once.
    #[arg(long, value_name = "PATH", value_hint = ValueHint::DirPath)]
    copy_data: Vec<String>,
    /// Give this bind-mounted directory an empty volume instead of copying its data; nothing is deleted.
    #[arg(long, value_name = "PATH", value_hint = ValueHint::DirPath)]
    empty_data: Vec<String>,
    /// Apply your local changes to the volume that was created from this bind-mounted directory; files that containers
    /// modified are kept.
    #[arg(long, value_name = "PATH", value_hint = ValueHint::DirPath)]
    merge_files: Vec<String>,
    /// Do not apply your local changes to the volume that was created from this bind-mounted directory.
    #[arg(long, value_name = "PATH", value_hint = ValueHint::DirPath)]
    keep_files: Vec<String>,
    /// Allow uploading files from outside the project.
    #[arg(long)]
    pub allow_outside: bool,
    /// Total size limit for the uploaded files of relative bind mounts [default: 64].
    #[arg(long, value_name = "MIB")]
    files_limit: Option<u32>,
}

/// Scans the project's paths, blocking while it reads the files. A compose file that is validated on its own has no
/// spec, and therefore no paths.
pub fn scan_paths(texts: &Texts, flags: PathChoices, local_mounts: fn() -> LocalMounts) -> ProjectScan {
    let Some(project) = texts.project() else { return ProjectScan::default() };
    let PathChoices { copy_data, empty_data, merge_files, keep_files, allow_outside, files_limit } = flags;
    let choices =
        Choices { copy_data, empty_data, merge_files, keep_files, allow_outside, files_limit_mib: files_limit };
    jaco_project::scan(project, &choices, local_mounts)
}

/// Returns the error for a read-only directory that does not exist.
pub fn missing_path_error(path: &str, consequence: &str) -> UserError {
    UserError::new(ErrorCode::ProjectFileInvalid, format!("{path} does not exist{consequence}")).with("path", path)
}

/// The `consequence` text for a new mount.
pub const MOUNTED_EMPTY: &str = ", so an empty directory is mounted";

pub fn to_wire(found: ScannedPath) -> project_path::Found {
    match found {
        ScannedPath::File(blob) => project_path::Found::File(blob.to_string()),
        ScannedPath::Directory(blob) => project_path::Found::Directory(blob.to_string()),
        ScannedPath::Seed(blob) => project_path::Found::Seed(blob.to_string()),
        ScannedPath::KeptSeed(blob) => project_path::Found::KeptSeed(blob.to_string()),
        ScannedPath::Missing => project_path::Found::Nothing(true),
        ScannedPath::LiveData(reason) => project_path::Found::LiveData(reason),
        ScannedPath::CopiedData(blob) => project_path::Found::CopiedData(blob.to_string()),
        ScannedPath::EmptiedData => project_path::Found::EmptiedData(true),
    }
}

/// Returns a path and a description of how it will be mounted.
pub fn describe(planned: &PlanEntry) -> (String, String) {
    let mount_kind = match &planned.representation {
        Representation::Secret(key) => format!("encrypted as {key}"),
        Representation::Files => "project files".to_owned(),
        Representation::File => "project file".to_owned(),
        Representation::FilePerReplica => "project file, one copy per replica".to_owned(),
        Representation::Volume => "volume".to_owned(),
        Representation::SeededVolume if planned.bytes == 0 => return (planned.path.clone(), "volume".to_owned()),
        Representation::SeededVolume => "seeded volume".to_owned(),
        Representation::CopiedVolume(bytes) => format!("volume, copied once, {}", size_text(*bytes)),
        Representation::EmptiedVolume => "volume, without the local data".to_owned(),
        Representation::NotSent(reason) => format!("not uploaded, because {reason}"),
    };
    let text = match planned.files {
        0 => mount_kind,
        1 => format!("{mount_kind}, {}", size_text(planned.bytes)),
        files => format!("{mount_kind}, {files} files, {}", size_text(planned.bytes)),
    };
    (planned.path.clone(), text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_plan_counts_files_only_if_there_are_several() {
        let line = |(mount_kind, files)| {
            describe(&PlanEntry { path: "./d".to_owned(), representation: mount_kind, files, bytes: 1_500 }).1
        };
        assert_eq!(
            [(Representation::Volume, 0), (Representation::File, 1), (Representation::SeededVolume, 2)].map(line),
            ["volume", "project file, 1.5kB", "seeded volume, 2 files, 1.5kB"]
        );
    }
}
