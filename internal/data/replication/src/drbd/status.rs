//! Parses `/proc/drbd`, which is much cheaper to poll than `drbdsetup status`. Performs no I/O.

use std::io;

use crate::local::{Connection, Disk};

pub(super) const PROC_DRBD: &str = "/proc/drbd";

/// The state of one device.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct KernelState {
    pub(super) is_promoted: bool,
    pub(super) connection: Connection,
    pub(super) disk: Disk,
    pub(super) peer_disk: Disk,
    pub(super) is_suspended: bool,
}

impl KernelState {
    /// A device with neither a disk nor a connection.
    pub(super) const UNCONFIGURED: KernelState = KernelState {
        is_promoted: false,
        connection: Connection::StandAlone,
        disk: Disk::Failed,
        peer_disk: Disk::Unknown,
        is_suspended: false,
    };
}

/// DRBD 9 has other commands and metadata, and does not list its devices in this file.
pub(super) fn check_version(text: &str) -> io::Result<()> {
    let version = text.strip_prefix("version: ").and_then(|rest| rest.split_whitespace().next()).unwrap_or("unknown");
    if version.starts_with("8.4.") {
        return Ok(());
    }
    Err(io::Error::other(format!("the loaded DRBD module has version {version}; use the kernel's own module, 8.4")))
}

/// Returns `None` if the device does not exist. An unknown state is an error, so that no step is based on a guess.
pub(super) fn parse(text: &str, minor: u32) -> io::Result<Option<KernelState>> {
    let prefix = format!("{minor}: ");
    let Some(line) = text.lines().find_map(|line| line.trim_start().strip_prefix(&prefix)) else { return Ok(None) };
    parse_line(line).map(Some).ok_or_else(|| io::Error::other(format!("DRBD reports an unknown state: {line}")))
}

/// Returns the name of a device's connection state, and the bytes that are marked as different from the other copy.
pub(super) fn progress(text: &str, minor: u32) -> Option<(&str, u64)> {
    let prefix = format!("{minor}: ");
    let mut lines = text.lines().map(str::trim_start).skip_while(|line| !line.starts_with(&prefix));
    let mut field = |prefix: &str| lines.next()?.split(' ').find_map(|word| word.strip_prefix(prefix));
    Some((field("cs:")?, field("oos:")?.parse::<u64>().ok()? * 1024))
}

/// The counters of a device that has unfinished requests for its own disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct DiskWait {
    /// Grows whenever that disk completes I/O.
    pub(super) completed: u64,
    /// Whether the connected peer has unfinished requests too. Local ones may wait for their slots in the activity log.
    pub(super) is_peer_pending: bool,
}

/// Returns the devices that wait for their own disk, by minor.
pub(super) fn disk_waits(text: &str) -> impl Iterator<Item = (u32, DiskWait)> {
    text.lines().zip(text.lines().skip(1)).filter_map(|(states, counters)| {
        let (minor, states) = states.trim_start().split_once(": cs:")?;
        let count = |name: &str| counters.split(' ').find_map(|word| word.strip_prefix(name)?.parse::<u64>().ok());
        let is_peer_pending =
            parse_connection(states.split(' ').next()?)? == Connection::Connected && count("pe:")? > 0;
        let completed = count("dw:")? + count("dr:")? + count("al:")? + count("bm:")?;
        (count("lo:")? > 0).then_some((minor.parse().ok()?, DiskWait { completed, is_peer_pending }))
    })
}

fn parse_line(line: &str) -> Option<KernelState> {
    if line == "cs:Unconfigured" {
        return Some(KernelState::UNCONFIGURED);
    }
    let field = |prefix: &str| line.split(' ').find_map(|word| word.strip_prefix(prefix));
    let (disk, peer_disk) = field("ds:")?.split_once('/')?;
    Some(KernelState {
        is_promoted: field("ro:")?.starts_with("Primary/"),
        connection: parse_connection(field("cs:")?)?,
        disk: parse_disk(disk)?,
        peer_disk: parse_disk(peer_disk)?,
        // The last word has the flags, and begins with `s` or `r` (running).
        is_suspended: line.rsplit(' ').next()?.starts_with('s'),
    })
}

fn parse_connection(name: &str) -> Option<Connection> {
    match name {
        "StandAlone" => Some(Connection::StandAlone),
        "Disconnecting" | "Unconnected" | "Timeout" | "BrokenPipe" | "NetworkFailure" | "ProtocolError"
        | "TearDown" | "WFConnection" | "WFReportParams" => Some(Connection::Connecting),
        "Connected" | "StartingSyncS" | "StartingSyncT" | "WFBitMapS" | "WFBitMapT" | "WFSyncUUID" | "SyncSource"
        | "SyncTarget" | "PausedSyncS" | "PausedSyncT" | "VerifyS" | "VerifyT" => Some(Connection::Connected),
        _ => None,
    }
}

fn parse_disk(name: &str) -> Option<Disk> {
    match name {
        "Diskless" | "Failed" => Some(Disk::Failed),
        "Attaching" | "Negotiating" | "Inconsistent" => Some(Disk::Inconsistent),
        "Outdated" => Some(Disk::Outdated),
        "Consistent" => Some(Disk::Consistent),
        "UpToDate" => Some(Disk::UpToDate),
        "DUnknown" => Some(Disk::Unknown),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PROC_DRBD: &str = "\
version: 8.4.11 (api:1/proto:86-101)
srcversion: 96ED19D4C144624490A9AB1
 0: cs:SyncTarget ro:Secondary/Primary ds:Inconsistent/UpToDate C r-----
    ns:0 nr:2048 dw:2048 dr:0 al:8 bm:0 lo:0 pe:3 ua:0 ap:0 ep:1 wo:f oos:260096
\t[>....................] sync'ed:  1.6% (260096/262144)K
\tfinish: 0:02:07 speed: 2,048 (2,048) want: 4,000 K/sec
 1: cs:Unconfigured

100000: cs:StandAlone ro:Primary/Unknown ds:UpToDate/DUnknown   s-----
    ns:0 nr:0 dw:4 dr:0 al:1 bm:0 lo:0 pe:0 ua:0 ap:1 ep:1 wo:f oos:4
100001: cs:WFConnection ro:Primary/Unknown ds:Diskless/Outdated C r----s
100002: cs:Ahead ro:Primary/Secondary ds:UpToDate/Outdated A r-----
";

    fn state(minor: u32) -> (bool, Connection, Disk, Disk, bool) {
        let state = parse(PROC_DRBD, minor).unwrap().unwrap();
        (state.is_promoted, state.connection, state.disk, state.peer_disk, state.is_suspended)
    }

    #[test]
    fn each_device_has_its_own_state() {
        assert_eq!(state(0), (false, Connection::Connected, Disk::Inconsistent, Disk::UpToDate, false));
        assert_eq!(state(1), (false, Connection::StandAlone, Disk::Failed, Disk::Unknown, false));
        assert_eq!(state(100_000), (true, Connection::StandAlone, Disk::UpToDate, Disk::Unknown, true));
        assert_eq!(state(100_001), (true, Connection::Connecting, Disk::Failed, Disk::Outdated, false));
        assert_eq!(parse(PROC_DRBD, 10).unwrap(), None);
    }

    #[test]
    fn a_state_of_asynchronous_replication_is_an_error() {
        assert!(parse(PROC_DRBD, 100_002).unwrap_err().to_string().contains("cs:Ahead"));
    }

    #[test]
    fn only_version_8_4_is_accepted() {
        check_version(PROC_DRBD).unwrap();
        assert!(check_version("version: 9.2.14 (api:2/proto:118-123)").unwrap_err().to_string().contains("9.2.14"));
    }
}
