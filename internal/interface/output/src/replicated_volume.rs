//! Formats replicated volumes.

use jaco_proto::v1::ReplicatedVolume;
use jaco_types::size_text;
use serde::Serialize;

use crate::text::one_line;

/// A replicated volume in `volume list`.
#[derive(Serialize)]
pub struct ReplicatedVolumeFacts {
    pub volume: String,
    pub state: String,
    pub copies: Vec<CopyFacts>,
    pub size_bytes: u64,
    pub free_bytes: Option<u64>,
    pub percent: Option<u32>,
    pub sync: bool,
    pub error: String,
}

/// One node's copy of a replicated volume.
#[derive(Serialize)]
pub struct CopyFacts {
    pub host: String,
    pub role: String,
    pub directory: String,
}

/// Returns the volume name that commands accept.
pub fn name(volume: &ReplicatedVolume) -> String {
    one_line(&format!("{}/{}", volume.deployment, volume.source))
}

/// Returns the nodes whose copy has this role, or a dash.
pub fn hosts(volume: &ReplicatedVolume, role: &str) -> String {
    let hosts = volume.copies.iter().filter(|copy| copy.role == role).map(|copy| copy.host.clone());
    super::simple::list_or_dash(&Vec::from_iter(hosts))
}

/// Returns the state with its progress, such as `syncing 40%`.
pub fn state(volume: &ReplicatedVolume) -> String {
    let percent = volume.percent.map(|percent| format!(" {percent}%")).unwrap_or_default();
    one_line(&volume.state.replace('_', " ")) + &percent
}

/// The headings for [`row`].
pub const HEADINGS: [&str; 6] = ["REPLICATED_VOLUME", "PRIMARY", "STANDBY", "STATE", "SIZE", "FREE"];

pub fn row(volume: &ReplicatedVolume) -> [String; 6] {
    let free = volume.free_bytes.map_or_else(|| "-".to_owned(), size_text);
    [
        name(volume),
        hosts(volume, "primary"),
        hosts(volume, "standby"),
        state(volume),
        size_text(volume.size_bytes),
        free,
    ]
}

/// Returns the paragraphs that `volume list` prints about a volume's failures.
pub(crate) fn notes(volume: &ReplicatedVolume) -> Vec<String> {
    let diverged = volume.copies.iter().filter(|copy| copy.role == "diverged");
    let diverged = diverged.map(|copy| format!("the copy on {} has diverged; see `jaco status`", copy.host));
    let texts = Some(volume.error.clone()).filter(|error| !error.is_empty()).into_iter().chain(diverged);
    texts.map(|text| one_line(&format!("{}: {text}", name(volume)))).collect()
}

pub(crate) fn facts(volume: &ReplicatedVolume) -> ReplicatedVolumeFacts {
    let ReplicatedVolume { state, copies, size_bytes, free_bytes, percent, is_sync, error, .. } = volume.clone();
    let copies = copies.into_iter().map(|copy| CopyFacts { host: copy.host, role: copy.role, directory: copy.name });
    let (volume, copies) = (name(volume), copies.collect());
    ReplicatedVolumeFacts { volume, state, copies, size_bytes, free_bytes, percent, sync: is_sync, error }
}
