//! Tests that only one lab with a given name runs at a time, and that a lab is cleaned up no matter how it stops.

use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};
use std::time::Duration;

use anyhow::{Context, ensure};
use jaco_lab::{Lab, LabOptions, LockError, eventually, lab_name};

use super::{OWNER_FLAG, Rig};

fn small() -> LabOptions {
    LabOptions { hosts: 2, docker: false, ..LabOptions::default() }
}

/// The error names the running lab, which is unaffected.
pub(crate) fn a_second_lab_with_the_same_name_is_rejected(rig: &mut Rig) -> anyhow::Result<()> {
    let lab = rig.lab()?;
    let error = Lab::start(small()).err().context("two labs at once")?;
    let LockError::Taken { pid, folder: dir, .. } = error.downcast_ref().with_context(|| format!("{error:#}"))?;
    ensure!(u32::try_from(*pid)? == std::process::id() && dir == lab.dir(), "{error:#}");
    lab.host(1).run(&["true"])?.ok().map(|_| ())
}

/// The hosts of both labs have the same names and addresses. Freezing a host and stopping its lab does not affect the
/// other lab.
pub(crate) fn labs_with_different_names_run_side_by_side(rig: &mut Rig) -> anyhow::Result<()> {
    let lab = rig.lab()?;
    let other = Lab::start(LabOptions { name: format!("{}-other", lab_name()), ..small() })?;
    let ping = ["busybox", "ping", "-c", "1", "-W", "3", "host1"];
    other.host(2).run(&ping)?.ok()?;
    other.host(2).freeze()?;
    lab.host(2).run(&ping)?.ok()?;
    other.down()?;
    lab.host(2).run(&ping)?.ok().map(drop)
}

/// Starts a lab, prints its directory and PIDs, and waits to be killed.
pub(crate) fn run_owner() -> ExitCode {
    let Ok(lab) = Lab::start(small()) else { return ExitCode::FAILURE };
    let Ok(mut process) = lab.host(1).spawn(&["sleep", "9874"]) else { return ExitCode::FAILURE };
    let Ok(pid) = process.pid() else { return ExitCode::FAILURE };
    // Standard output is a pipe to the test case.
    use std::io::Write;
    let _ = writeln!(std::io::stdout(), "{}\n{pid}\n{}", lab.dir().display(), lab.processes().0);
    let _ = std::io::stdin().read_line(&mut String::new());
    ExitCode::SUCCESS
}

/// A lab owned by another process: the owner, the lab's directory, and the PIDs of a process on a host and of the
/// keeper.
struct ForeignLab {
    owner: std::process::Child,
    dir: PathBuf,
    process_id: i32,
    keeper: i32,
}

fn start_foreign_lab() -> anyhow::Result<ForeignLab> {
    let mut owner = Command::new(std::env::current_exe()?)
        .arg(OWNER_FLAG)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .context("this program, as an owner")?;
    let mut lines = BufReader::new(owner.stdout.take().context("no output")?).lines();
    let mut line = || lines.next().context("the owner ended")?.context("the owner's output");
    let (dir, process_id, keeper) = (PathBuf::from(line()?), line()?.parse()?, line()?.parse()?);
    ensure!(dir.exists() && is_running(process_id) && is_running(keeper));
    Ok(ForeignLab { owner, dir, process_id, keeper })
}

/// Returns whether a process is running. Zombies do not count, because their parent may be slow to reap them.
fn is_running(pid: i32) -> bool {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    stat.rsplit_once(") ").is_some_and(|(_, rest)| !rest.starts_with(['Z', 'X']))
}

fn check_cleaned_up(dir: &Path, process_id: i32) -> Result<(), String> {
    let groups = ["", "freezer/", "unified/"].map(|tree| format!("/sys/fs/cgroup/{tree}jaco-lab-{}", lab_name()));
    let left: Vec<String> = groups.into_iter().filter(|group| Path::new(group).exists()).collect();
    if dir.exists() || is_running(process_id) || !left.is_empty() {
        return Err(format!("{} exists: {}, {process_id}, {left:?}", dir.display(), dir.exists()));
    }
    Ok(())
}

/// The keeper removes the lab. A new lab waits for that cleanup instead of failing.
pub(crate) fn what_a_killed_owner_leaves_is_removed(rig: &mut Rig) -> anyhow::Result<()> {
    rig.down()?;
    let mut foreign = start_foreign_lab()?;
    foreign.owner.kill()?;
    foreign.owner.wait()?;
    let lab = Lab::start(small()).context("right after the owner's death")?;
    ensure!(!foreign.dir.exists() && !is_running(foreign.process_id) && !is_running(foreign.keeper));
    let (dir, keeper) = (lab.dir().to_owned(), lab.processes().0);
    lab.down()?;
    ensure!(!is_running(keeper));
    check_cleaned_up(&dir, keeper).map_err(anyhow::Error::msg)?;

    // The cleanup also happens if no new lab starts.
    let mut foreign = start_foreign_lab()?;
    foreign.owner.kill()?;
    foreign.owner.wait()?;
    eventually(Duration::from_secs(20), "nothing is left of a killed owner's lab", || {
        check_cleaned_up(&foreign.dir, foreign.process_id)
    })
}

/// If the keeper is killed too, only the next start can remove the lab.
pub(crate) fn what_a_killed_keeper_leaves_is_removed_by_the_next_start(rig: &mut Rig) -> anyhow::Result<()> {
    rig.down()?;
    let mut foreign = start_foreign_lab()?;
    for pid in [foreign.keeper, i32::try_from(foreign.owner.id())?] {
        nix::sys::signal::kill(nix::unistd::Pid::from_raw(pid), nix::sys::signal::Signal::SIGKILL)?;
    }
    foreign.owner.wait()?;
    ensure!(is_running(foreign.process_id) && foreign.dir.exists(), "the hosts live on, or this case shows nothing");
    let lab = Lab::start(small())?;
    ensure!(!is_running(foreign.process_id) && !foreign.dir.exists(), "what was left is still there");
    lab.host(2).run(&["busybox", "ping", "-c", "1", "-W", "3", "host1"])?.ok()?;
    lab.down()
}
