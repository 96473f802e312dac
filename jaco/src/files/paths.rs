//! Scans the project's paths according to the command-line flags, and converts the results to API messages and text.

use clap::{Args, ValueHint};
use jaco_project::{Becomes, Choices, Found, LocalMounts, PlanEntry, ProjectScan};
use jaco_proto::v1::project_path;
use jaco_types::{ErrorCode, UserError, size_text};

use super::manifest::Texts;

/// Flags for project paths.
#[derive(Debug, Clone, Default, Args)]
pub struct PathChoices {
    /// Copy this directory's live data to the cluster once.
    #[arg(long, value_name = "PATH", value_hint = ValueHint::DirPath)]
    copy_data: Vec<String>,
    /// Do not copy this directory's data; nothing is deleted.
    #[arg(long, value_name = "PATH", value_hint = ValueHint::DirPath)]
    empty_data: Vec<String>,
    /// Merge the project's files into this writable directory.
    #[arg(long, value_name = "PATH", value_hint = ValueHint::DirPath)]
    merge_files: Vec<String>,
    /// Keep the cluster's version of this writable directory.
    #[arg(long, value_name = "PATH", value_hint = ValueHint::DirPath)]
    keep_files: Vec<String>,
    /// Allow uploading files from outside the project.
    #[arg(long)]
    pub allow_outside: bool,
    /// Total size limit for project files [default: 64].
    #[arg(long, value_name = "MIB")]
    files_limit: Option<u32>,
}

/// Scans the project's paths, blocking while it reads the files. A compose file that is validated on its own has no
/// spec, and therefore no paths.
pub fn survey(texts: &Texts, flags: PathChoices, local_mounts: fn() -> LocalMounts) -> ProjectScan {
    let Some(project) = texts.project() else { return ProjectScan::default() };
    let PathChoices { copy_data, empty_data, merge_files, keep_files, allow_outside, files_limit } = flags;
    let choices =
        Choices { copy_data, empty_data, merge_files, keep_files, allow_outside, files_limit_mib: files_limit };
    jaco_project::scan(project, &choices, local_mounts)
}

/// Returns the error for a read-only directory that does not exist.
pub fn missing(path: &str, consequence: &str) -> UserError {
    UserError::new(ErrorCode::ProjectFileInvalid, format!("{path} does not exist{consequence}")).with("path", path)
}

/// The `consequence` text for a new mount.
pub const MOUNTED_EMPTY: &str = ", so an empty directory is mounted";

pub fn to_wire(found: Found) -> project_path::Found {
    match found {
        Found::File(blob) => project_path::Found::File(blob.to_string()),
        Found::Directory(blob) => project_path::Found::Directory(blob.to_string()),
        Found::Seed(blob) => project_path::Found::Seed(blob.to_string()),
        Found::KeptSeed(blob) => project_path::Found::KeptSeed(blob.to_string()),
        Found::Nothing => project_path::Found::Nothing(true),
        Found::LiveData(why) => project_path::Found::LiveData(why),
        Found::CopiedData(blob) => project_path::Found::CopiedData(blob.to_string()),
        Found::EmptiedData => project_path::Found::EmptiedData(true),
    }
}

/// Returns a path and a description of how it will be mounted.
pub fn describe(planned: &PlanEntry) -> (String, String) {
    let becomes = match &planned.becomes {
        Becomes::Secret(key) => format!("encrypted as {key}"),
        Becomes::Files => "project files".to_owned(),
        Becomes::File => "project file".to_owned(),
        Becomes::FilePerReplica => "project file, one copy per replica".to_owned(),
        Becomes::Volume => "volume".to_owned(),
        Becomes::SeededVolume if planned.bytes == 0 => return (planned.path.clone(), "volume".to_owned()),
        Becomes::SeededVolume => "seeded volume".to_owned(),
        Becomes::CopiedVolume(bytes) => format!("volume, copied once, {}", size_text(*bytes)),
        Becomes::EmptiedVolume => "volume, without the local data".to_owned(),
        Becomes::NotSent(why) => format!("not uploaded, because {why}"),
    };
    let text = match planned.files {
        0 => becomes,
        1 => format!("{becomes}, {}", size_text(planned.bytes)),
        files => format!("{becomes}, {files} files, {}", size_text(planned.bytes)),
    };
    (planned.path.clone(), text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_plan_counts_files_only_if_there_are_several() {
        let line = |(becomes, files)| describe(&PlanEntry { path: "./d".to_owned(), becomes, files, bytes: 1_500 }).1;
        assert_eq!(
            [(Becomes::Volume, 0), (Becomes::File, 1), (Becomes::SeededVolume, 2)].map(line),
            ["volume", "project file, 1.5kB", "seeded volume, 2 files, 1.5kB"]
        );
    }
}
