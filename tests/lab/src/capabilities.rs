//! Probes which lab features this machine supports.

use std::path::PathBuf;
use std::process::{Command, Stdio};

use crate::cgroup::{Kind, hierarchies};
use crate::skip;

/// A machine feature that a lab or one of its faults requires.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Capability {
    /// Root privileges.
    Root,
    /// All namespace types.
    Namespaces,
    /// OverlayFS support in the temporary directory.
    Overlay,
    /// `ip`, and `nft` with bridge rules.
    Nftables,
    /// A `dockerd` binary.
    Docker,
    /// A static busybox to build images from.
    Busybox,
    /// ext4 on loop devices: [`crate::DataDisk::Ext4`].
    Ext4,
    /// The netem qdisc: [`crate::Network::delay`].
    Netem,
    /// libfaketime: [`crate::Host::shift_clock`].
    Faketime,
}

impl Capability {
    /// Every capability.
    pub const ALL: [Capability; 9] = [
        Capability::Root,
        Capability::Namespaces,
        Capability::Overlay,
        Capability::Nftables,
        Capability::Docker,
        Capability::Busybox,
        Capability::Ext4,
        Capability::Netem,
        Capability::Faketime,
    ];

    /// The capabilities that every lab requires.
    const BASIC: [Capability; 4] =
        [Capability::Root, Capability::Namespaces, Capability::Overlay, Capability::Nftables];

    /// Returns the name used in reports.
    pub fn name(self) -> &'static str {
        match self {
            Capability::Root => "root",
            Capability::Namespaces => "namespaces",
            Capability::Overlay => "overlay",
            Capability::Nftables => "nftables",
            Capability::Docker => "docker",
            Capability::Busybox => "busybox",
            Capability::Ext4 => "ext4 on a loop device (a disk that fills up)",
            Capability::Netem => "netem (delay)",
            Capability::Faketime => "faketime (a shifted clock)",
        }
    }
}

/// The machine's cgroup layout.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cgroups {
    /// v1 only.
    V1,
    /// v2 only.
    V2,
    /// v1 with a v2 hierarchy next to it.
    Hybrid,
    /// No cgroups are mounted.
    None,
}

impl Cgroups {
    /// Detects the layout of this machine.
    pub fn detect() -> Cgroups {
        let all = hierarchies();
        let v1 = all.iter().any(|hierarchy| matches!(hierarchy.kind, Kind::V1(_)));
        let v2 = all.iter().any(|hierarchy| hierarchy.kind == Kind::V2);
        match (v1, v2) {
            (true, true) => Cgroups::Hybrid,
            (true, false) => Cgroups::V1,
            (false, true) => Cgroups::V2,
            (false, false) => Cgroups::None,
        }
    }

    /// Describes how hosts are frozen, and which code path is not exercised on this machine. Killing a host works the
    /// same in every layout.
    pub fn note(self) -> &'static str {
        match self {
            Cgroups::V1 => "v1: frozen by its freezer; the v2 branch (cgroup.freeze) does not run here",
            Cgroups::V2 => "v2: frozen by cgroup.freeze; the v1 branch (freezer) does not run here",
            Cgroups::Hybrid => "hybrid: frozen by the v1 freezer; the v2 branch (cgroup.freeze) does not run here",
            Cgroups::None => "none are mounted: no freezing",
        }
    }
}

/// The capabilities of this machine.
#[derive(Debug, Clone)]
pub struct Capabilities {
    found: Vec<(Capability, Result<String, String>)>,
    cgroups: Cgroups,
}

impl Capabilities {
    /// Probes every capability.
    pub fn detect() -> Capabilities {
        let found = Capability::ALL.iter().map(|capability| (*capability, check(*capability))).collect();
        Capabilities { found, cgroups: Cgroups::detect() }
    }

    /// Returns why this capability is missing, or `None` if it is available.
    pub fn missing(&self, capability: Capability) -> Option<&str> {
        self.found
            .iter()
            .find(|(checked, _)| *checked == capability)
            .and_then(|(_, found)| found.as_ref().err().map(String::as_str))
    }

    /// Returns the cgroup layout.
    pub fn cgroups(&self) -> Cgroups {
        self.cgroups
    }
}

impl std::fmt::Display for Capabilities {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        for (capability, found) in &self.found {
            match found {
                Ok(note) => writeln!(formatter, "yes  {}: {note}", capability.name())?,
                Err(reason) => writeln!(formatter, "NO   {}: {reason}", capability.name())?,
            }
        }
        let word = if self.cgroups == Cgroups::None { "NO  " } else { "yes " };
        writeln!(formatter, "{word} cgroups {}", self.cgroups.note())
    }
}

/// Returns an error that skips the case, unless this machine can run a lab with these capabilities.
pub fn need(capabilities: &[Capability]) -> anyhow::Result<()> {
    for capability in Capability::BASIC.iter().chain(capabilities) {
        if let Err(reason) = check(*capability) {
            return Err(skip(format!("requires {}: {reason}", capability.name())));
        }
    }
    Ok(())
}

/// Probes one capability. Returns what was found, or why it is missing.
pub(crate) fn check(capability: Capability) -> Result<String, String> {
    match capability {
        Capability::Root if nix::unistd::Uid::effective().is_root() => Ok("running as root".to_owned()),
        Capability::Root => Err("not running as root".to_owned()),
        Capability::Namespaces => {
            probe("unshare", &["--mount", "--net", "--uts", "--ipc", "--pid", "--cgroup", "--fork", "true"])
                .map(|_| "all kinds".to_owned())
        }
        Capability::Overlay => check_overlay(),
        Capability::Nftables => {
            let script = "nft add table bridge lab && nft 'add chain bridge lab a { type filter hook forward priority 0; }' \
                          && nft add rule bridge lab a numgen random mod 100 '<' 5 drop && ip link add br0 type bridge";
            probe("unshare", &["--net", "sh", "-ec", script]).map(|_| "rules on bridges".to_owned())
        }
        Capability::Docker => probe("dockerd", &["--version"]).map(|text| text.trim().to_owned()),
        Capability::Busybox => {
            let path = "/bin/busybox";
            if std::path::Path::new(path).exists() { Ok(path.to_owned()) } else { Err(format!("there is no {path}")) }
        }
        Capability::Ext4 => probe(
            "sh",
            &[
                "-ec",
                "command -v mkfs.ext4 mount losetup && test -e /dev/loop-control && grep -w ext4 /proc/filesystems",
            ],
        )
        .map(|_| "mkfs.ext4 and loop devices".to_owned()),
        Capability::Netem => {
            probe("unshare", &["--net", "tc", "qdisc", "add", "dev", "lo", "root", "netem", "delay", "1ms"])
                .map(|_| "supported by the kernel".to_owned())
                .map_err(|text| format!("the kernel has no netem queue ({text})"))
        }
        Capability::Faketime => match faketime() {
            Some(path) => Ok(path.display().to_string()),
            None => Err("libfaketime is not installed (package libfaketime)".to_owned()),
        },
    }
}

fn check_overlay() -> Result<String, String> {
    let dir = tempfile::Builder::new().prefix("jaco-lab-try-").tempdir().map_err(|error| error.to_string())?;
    let script = "mkdir a b c; mount -t overlay overlay -o lowerdir=/etc,upperdir=a,workdir=b c";
    let script = format!("cd {} && {script}", dir.path().display());
    probe("unshare", &["--mount", "sh", "-ec", &script]).map(|_| "over the temporary directory".to_owned())
}

/// Returns the path of the thread-safe libfaketime library: `JACO_FAKETIME`, or the path that Debian uses.
pub(crate) fn faketime() -> Option<PathBuf> {
    if let Some(path) = std::env::var_os("JACO_FAKETIME").map(PathBuf::from) {
        return path.exists().then_some(path);
    }
    let dirs = std::fs::read_dir("/usr/lib").ok()?;
    dirs.flatten().map(|entry| entry.path().join("faketime/libfaketimeMT.so.1")).find(|path| path.exists())
}

fn probe(program: &str, arguments: &[&str]) -> Result<String, String> {
    let output = Command::new(program)
        .args(arguments)
        .stdin(Stdio::null())
        .output()
        .map_err(|error| format!("{program}: {error}"))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let errors = String::from_utf8_lossy(&output.stderr);
    Err(errors.lines().next().map_or_else(|| format!("{program} failed with {}", output.status), str::to_owned))
}
