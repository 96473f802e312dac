//! Manages the hosts' cgroups in the v1, v2 and hybrid (v1 next to an empty v2 hierarchy) layouts.
//!
//! Every host has the cgroup `jaco-lab-<lab>/<host>` in each hierarchy. It is the root of the host's cgroup namespace,
//! so the host's Docker daemon creates its cgroups below it. In v2, only leaves may contain processes, so the host's
//! own processes run in the leaf `init`.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;

use crate::eventually;
use crate::process::PidRecord;

/// Identifies one host's cgroup in every hierarchy.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Group {
    lab: String,
    host: String,
}

impl Group {
    /// Returns the cgroup of the named host in the named lab.
    pub(crate) fn new(lab: &str, host: &str) -> Group {
        Group { lab: lab.to_owned(), host: host.to_owned() }
    }

    fn path(&self, hierarchy: &Hierarchy) -> PathBuf {
        hierarchy.lab_path(&self.lab).join(&self.host)
    }
}

/// One mounted hierarchy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Hierarchy {
    /// The mount point.
    pub(crate) mount: PathBuf,
    /// The cgroup version.
    pub(crate) kind: Kind,
}

impl Hierarchy {
    fn lab_path(&self, lab: &str) -> PathBuf {
        self.mount.join(format!("jaco-lab-{lab}"))
    }
}

/// Version of a hierarchy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Kind {
    /// v1, with the mount options that name its controllers, for example `cpu,cpuacct` or `none,name=systemd`.
    V1(String),
    /// v2.
    V2,
}

/// Returns the hierarchies that are mounted on this machine.
pub(crate) fn hierarchies() -> Vec<Hierarchy> {
    parse(&std::fs::read_to_string("/proc/self/mounts").unwrap_or_default())
}

/// Parses the hierarchies from text in `/proc/mounts` format, see fstab(5).
fn parse(mounts: &str) -> Vec<Hierarchy> {
    let mut found: Vec<Hierarchy> = Vec::new();
    for line in mounts.lines() {
        let fields: Vec<&str> = line.split(' ').collect();
        let (Some(mount), Some(kind), Some(options)) = (fields.get(1), fields.get(2), fields.get(3)) else { continue };
        let kind = match *kind {
            "cgroup" => Kind::V1(controllers(options)),
            "cgroup2" => Kind::V2,
            _ => continue,
        };
        let mount = PathBuf::from(mount);
        if mount.starts_with("/sys/fs/cgroup") && !found.iter().any(|hierarchy| hierarchy.mount == mount) {
            found.push(Hierarchy { mount, kind });
        }
    }
    found
}

/// Returns the options of a v1 mount that name its controllers.
fn controllers(options: &str) -> String {
    let general = ["rw", "ro", "relatime", "noatime", "nosuid", "nodev", "noexec", "xattr", "clone_children"];
    let own: Vec<&str> = options
        .split(',')
        .filter(|option| !general.contains(option) && !option.starts_with("release_agent="))
        .collect();
    let named_only = own.iter().all(|option| option.starts_with("name="));
    if named_only { format!("none,{}", own.join(",")) } else { own.join(",") }
}

/// Moves the calling process, which must be single-threaded, into the host's cgroup in every hierarchy. If the host's
/// namespaces do not exist yet, this cgroup becomes the root of its cgroup namespace.
pub(crate) fn join_root(host: &Group) -> anyhow::Result<()> {
    for hierarchy in hierarchies() {
        let group = create(&hierarchy, host)?;
        write(&group.join("cgroup.procs"), "0")?;
    }
    Ok(())
}

/// Moves the calling process into the cgroups for the host's own processes.
pub(crate) fn join(host: &Group) -> anyhow::Result<()> {
    for hierarchy in hierarchies() {
        let group = create(&hierarchy, host)?;
        match hierarchy.kind {
            Kind::V1(_) => write(&group.join("cgroup.procs"), "0")?,
            Kind::V2 => {
                let leaf = group.join("init");
                std::fs::create_dir_all(&leaf).with_context(|| leaf.display().to_string())?;
                write(&leaf.join("cgroup.procs"), "0")?;
                enable_controllers(&group);
            }
        }
    }
    Ok(())
}

/// Creates the host's cgroup and returns its path.
fn create(hierarchy: &Hierarchy, host: &Group) -> anyhow::Result<PathBuf> {
    let all = hierarchy.lab_path(&host.lab);
    let group = host.path(hierarchy);
    std::fs::create_dir_all(&group).with_context(|| group.display().to_string())?;
    match &hierarchy.kind {
        Kind::V2 => {
            enable_controllers(&hierarchy.mount);
            enable_controllers(&all);
        }
        // A new cpuset cgroup has no CPUs or memory nodes, and no process can join it until it has.
        Kind::V1(controllers) if controllers.split(',').any(|name| name == "cpuset") => {
            for file in ["cpuset.cpus", "cpuset.mems"] {
                let text = std::fs::read_to_string(hierarchy.mount.join(file))?;
                write(&all.join(file), text.trim())?;
                write(&group.join(file), text.trim())?;
            }
        }
        Kind::V1(_) => {}
    }
    Ok(group)
}

/// Enables every controller of a v2 cgroup for its children. A controller that cannot be enabled is merely unavailable
/// on the hosts.
fn enable_controllers(group: &Path) {
    let available = std::fs::read_to_string(group.join("cgroup.controllers")).unwrap_or_default();
    for controller in available.split_whitespace() {
        let _ = std::fs::write(group.join("cgroup.subtree_control"), format!("+{controller}"));
    }
}

/// Freezes or thaws every process of a host. Uses the v1 freezer if it is mounted, and `cgroup.freeze` otherwise.
pub(crate) fn set_frozen(host: &Group, frozen: bool) -> anyhow::Result<()> {
    let (file, value, done) = freezer(&hierarchies(), host, frozen).context("this machine has no freezer")?;
    write(&file, value)?;
    let (status, wanted) = done;
    eventually(Duration::from_secs(10), &format!("{} is {value}", host.host), || {
        let text = std::fs::read_to_string(&status).map_err(|error| error.to_string())?;
        if text.contains(wanted) {
            return Ok(());
        }
        // The v1 freezer can miss a process that is starting a command, and then stays in FREEZING until the state is
        // written again.
        write(&file, value).map_err(|error| format!("{error:#}"))?;
        Err(text)
    })
}

/// Returns whether every process of a host is frozen.
pub(crate) fn is_frozen(host: &Group) -> bool {
    freezer(&hierarchies(), host, true)
        .is_some_and(|(_, _, (status, wanted))| std::fs::read_to_string(status).is_ok_and(|text| text.contains(wanted)))
}

/// The file to write, the value to write, and the file and text that confirm the new state.
type Freezer = (PathBuf, &'static str, (PathBuf, &'static str));

fn freezer(hierarchies: &[Hierarchy], host: &Group, frozen: bool) -> Option<Freezer> {
    let is_freezer = |kind: &Kind| match kind {
        Kind::V1(controllers) => controllers.split(',').any(|name| name == "freezer"),
        Kind::V2 => false,
    };
    if let Some(v1) = hierarchies.iter().find(|hierarchy| is_freezer(&hierarchy.kind)) {
        let file = host.path(v1).join("freezer.state");
        let word = if frozen { "FROZEN" } else { "THAWED" };
        return Some((file.clone(), word, (file, word)));
    }
    let v2 = hierarchies.iter().find(|hierarchy| hierarchy.kind == Kind::V2)?;
    let group = host.path(v2);
    let (value, wanted) = if frozen { ("1", "frozen 1") } else { ("0", "frozen 0") };
    Some((group.join("cgroup.freeze"), value, (group.join("cgroup.events"), wanted)))
}

/// Limits a host's memory to its unreclaimable usage plus `headroom` bytes. `None` removes the limit.
pub(crate) fn limit_memory(host: &Group, headroom: Option<u64>) -> anyhow::Result<()> {
    let layouts = [
        ("memory.limit_in_bytes", "-1", "memory.usage_in_bytes", ["total_active_file", "total_inactive_file"]),
        ("memory.max", "max", "memory.current", ["active_file", "inactive_file"]),
    ];
    let groups = Vec::from_iter(hierarchies().iter().map(|hierarchy| host.path(hierarchy)));
    let in_group =
        |layout: (&'static str, _, _, _)| Some((groups.iter().find(|group| group.join(layout.0).exists())?, layout));
    let (group, (limit, unlimited, usage, cached)) =
        layouts.into_iter().find_map(in_group).context("this machine has no memory controller")?;
    let Some(headroom) = headroom else { return write(&group.join(limit), unlimited) };
    let used: u64 = std::fs::read_to_string(group.join(usage))?.trim().parse()?;
    let statistics = std::fs::read_to_string(group.join("memory.stat"))?;
    let counters = statistics.lines().filter_map(|line| line.split_once(' '));
    let cached: u64 =
        counters.filter(|(name, _)| cached.contains(name)).filter_map(|(_, bytes)| bytes.parse::<u64>().ok()).sum();
    write(&group.join(limit), &(used.saturating_sub(cached) + headroom).to_string())
}

/// Kills the remaining processes in a host's cgroups and removes the cgroups. Waits for processes that were killed
/// earlier and have not exited yet.
pub(crate) fn remove(host: &Group) -> anyhow::Result<()> {
    for hierarchy in hierarchies() {
        let group = host.path(&hierarchy);
        if !group.exists() {
            continue;
        }
        eventually(Duration::from_secs(20), &format!("{} is empty", group.display()), || {
            kill_all(&group);
            remove_tree(&group).map_err(|error| error.to_string())
        })?;
        // Fails while it still contains the cgroups of other hosts.
        let _ = std::fs::remove_dir(hierarchy.lab_path(&host.lab));
    }
    Ok(())
}

/// Returns the existing cgroups of this lab's hosts.
pub(crate) fn hosts(lab: &str) -> Vec<Group> {
    let mut groups: Vec<Group> = hierarchies()
        .iter()
        .flat_map(|hierarchy| subdirs(&hierarchy.lab_path(lab)))
        .filter_map(|path| path.file_name().map(|name| Group::new(lab, &name.to_string_lossy())))
        .collect();
    groups.sort();
    groups.dedup();
    groups
}

fn kill_all(group: &Path) {
    for dir in subdirs(group) {
        kill_all(&dir);
    }
    let processes = std::fs::read_to_string(group.join("cgroup.procs")).unwrap_or_default();
    for pid in processes.lines().filter_map(|line| line.parse().ok()).filter(|pid| *pid != std::process::id()) {
        if let Ok(record) = PidRecord::of(pid) {
            let _ = record.signal(rustix::process::Signal::KILL);
        }
    }
}

fn remove_tree(group: &Path) -> std::io::Result<()> {
    for dir in subdirs(group) {
        remove_tree(&dir)?;
    }
    match std::fs::remove_dir(group) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error),
        Ok(()) | Err(_) => Ok(()),
    }
}

fn subdirs(path: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(path).into_iter().flatten().flatten();
    entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir())).map(|entry| entry.path()).collect()
}

fn write(path: &Path, text: &str) -> anyhow::Result<()> {
    std::fs::write(path, text).with_context(|| path.display().to_string())
}

#[cfg(test)]
mod tests;
