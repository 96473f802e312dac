//! Wraps the system calls that the standard library lacks. The constants are the same on x86-64 and ARM.

// The agent has no dependencies, so it declares these C library functions itself.
#![allow(unsafe_code)]

use std::ffi::{CString, c_char, c_int, c_ulong, c_void};
use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd, FromRawFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::Path;
use std::process::{Command, ExitStatus};
use std::time::Duration;

use crate::messages::TerminalSize;

pub(crate) const SIGHUP: i32 = 1;
pub(crate) const SIGKILL: i32 = 9;
pub(crate) const O_NONBLOCK: c_int = 0o4000;
const O_WRONLY: c_int = 1;
const O_NOCTTY: c_int = 0o400;
const O_CLOEXEC: c_int = 0o2_000_000;
const PR_SET_DUMPABLE: c_int = 4;
const TIOCSCTTY: c_ulong = 0x540E;
const TIOCSWINSZ: c_ulong = 0x5414;
const TIOCGPTN: c_ulong = 0x8004_5430;
const TIOCSPTLCK: c_ulong = 0x4004_5431;
const POLLIN: i16 = 1;
const WNOHANG: c_int = 1;
const WEXITED: c_int = 4;
const WNOWAIT: c_int = 0x0100_0000;
/// The buffer size for the list of a file's extended attribute names, and for each value.
const ATTRIBUTE_BYTES: usize = 8192;

#[repr(C)]
struct PollEntry {
    descriptor: c_int,
    events: i16,
    revents: i16,
}

unsafe extern "C" {
    safe fn kill(pid: c_int, signal: c_int) -> c_int;
    safe fn setsid() -> c_int;
    safe fn inotify_init1(flags: c_int) -> c_int;
    fn inotify_add_watch(descriptor: c_int, path: *const c_char, mask: u32) -> c_int;
    fn prctl(option: c_int, ...) -> c_int;
    fn ioctl(descriptor: c_int, request: c_ulong, ...) -> c_int;
    fn open(path: *const c_char, flags: c_int, ...) -> c_int;
    fn write(descriptor: c_int, bytes: *const c_void, count: usize) -> isize;
    fn poll(entries: *mut PollEntry, count: c_ulong, timeout_ms: c_int) -> c_int;
    fn waitid(kind: c_int, id: u32, info: *mut [u64; 16], options: c_int) -> c_int;
    fn waitpid(pid: c_int, status: *mut c_int, options: c_int) -> c_int;
    fn listxattr(path: *const c_char, names: *mut u8, size: usize) -> isize;
    fn getxattr(path: *const c_char, name: *const c_char, value: *mut u8, size: usize) -> isize;
    fn setxattr(path: *const c_char, name: *const c_char, value: *const u8, size: usize, flags: c_int) -> c_int;
}

fn checked<T: PartialOrd + Default>(result: T) -> io::Result<T> {
    if result < T::default() { Err(io::Error::last_os_error()) } else { Ok(result) }
}

fn c_path(path: &Path) -> io::Result<CString> {
    Ok(CString::new(path.as_os_str().as_bytes())?)
}

/// Prevents other processes in the sandbox from accessing the agent's file descriptors, and through them the container
/// log.
pub(crate) fn set_non_dumpable() {
    // SAFETY: this option takes an integer.
    unsafe { prctl(PR_SET_DUMPABLE, 0 as c_ulong) };
}

/// Runs the command in its own session, and makes the OOM killer choose it before the agent.
pub(crate) fn isolate(command: &mut Command, has_terminal: bool) {
    let prepare = move || {
        checked(setsid())?;
        // SAFETY: the pointers refer to constants, and the descriptor is closed on exec.
        unsafe {
            if has_terminal {
                checked(ioctl(0, TIOCSCTTY, 0 as c_ulong))?;
            }
            // Otherwise the process's files in /proc would be owned by root.
            prctl(PR_SET_DUMPABLE, 1 as c_ulong);
            let score = open(c"/proc/self/oom_score_adj".as_ptr(), O_WRONLY | O_CLOEXEC);
            write(score, c"1000".as_ptr().cast(), 4);
        }
        Ok(())
    };
    // SAFETY: between fork and exec, the closure only makes system calls. It neither takes locks nor allocates.
    unsafe { command.pre_exec(prepare) };
}

pub(crate) fn signal_process(pid: u32, signal: i32) -> io::Result<()> {
    checked(kill(pid.cast_signed(), signal)).map(drop)
}

pub(crate) fn signal_group(leader: u32, signal: i32) -> io::Result<()> {
    checked(kill(-leader.cast_signed(), signal)).map(drop)
}

/// Waits until a child has exited, and leaves it for [`reap`]. Fails if there are no children.
pub(crate) fn await_child() -> io::Result<()> {
    // SAFETY: the buffer has the size of `siginfo_t`.
    checked(unsafe { waitid(0, 0, &mut [0; 16], WEXITED | WNOWAIT) }).map(drop)
}

/// Reaps one exited child.
pub(crate) fn reap() -> Option<(u32, ExitStatus)> {
    let mut status = 0;
    // SAFETY: the pointer refers to a live integer.
    let pid = unsafe { waitpid(-1, &mut status, WNOHANG) };
    (pid > 0).then(|| (pid.cast_unsigned(), ExitStatus::from_raw(status)))
}

/// Waits until one of the descriptors is readable or closed, and returns for each whether it is. All are false after
/// the timeout.
pub(crate) fn readable<const N: usize>(
    descriptors: [Option<BorrowedFd<'_>>; N],
    timeout: Option<Duration>,
) -> [bool; N] {
    let entry = |descriptor: Option<BorrowedFd<'_>>| PollEntry {
        descriptor: descriptor.map_or(-1, |descriptor| descriptor.as_raw_fd()),
        events: POLLIN,
        revents: 0,
    };
    let mut entries = descriptors.map(entry);
    let timeout_ms =
        timeout.map_or(-1, |timeout| c_int::try_from(timeout.as_micros().div_ceil(1000)).unwrap_or(c_int::MAX));
    // SAFETY: the array has N entries.
    unsafe { poll(entries.as_mut_ptr(), N as c_ulong, timeout_ms) };
    entries.map(|entry| entry.revents != 0)
}

/// Opens a pseudoterminal, and returns its master (for the agent) and its slave (for the process).
pub(crate) fn open_terminal(size: TerminalSize) -> io::Result<(File, File)> {
    let open = |path: &str| File::options().read(true).write(true).custom_flags(O_NOCTTY).open(path);
    let master = open("/dev/ptmx")?;
    let (unlocked, mut number): (c_int, u32) = (0, 0);
    // SAFETY: both requests take a pointer to four bytes.
    unsafe {
        checked(ioctl(master.as_raw_fd(), TIOCSPTLCK, &unlocked))?;
        checked(ioctl(master.as_raw_fd(), TIOCGPTN, &mut number))?;
    }
    resize_terminal(&master, size)?;
    Ok((master, open(&format!("/dev/pts/{number}"))?))
}

pub(crate) fn resize_terminal(terminal: &File, size: TerminalSize) -> io::Result<()> {
    // SAFETY: `struct winsize` consists of four 16-bit integers.
    checked(unsafe { ioctl(terminal.as_raw_fd(), TIOCSWINSZ, &[size.rows, size.columns, 0, 0]) }).map(drop)
}

/// Opens a non-blocking inotify descriptor.
pub(crate) fn open_inotify() -> io::Result<File> {
    // SAFETY: the descriptor is new, so nothing else owns it.
    checked(inotify_init1(O_NONBLOCK | O_CLOEXEC)).map(|descriptor| unsafe { File::from_raw_fd(descriptor) })
}

pub(crate) fn add_watch(inotify: &File, path: &Path, mask: u32) -> io::Result<i32> {
    // SAFETY: the string outlives the call.
    checked(unsafe { inotify_add_watch(inotify.as_raw_fd(), c_path(path)?.as_ptr(), mask) })
}

/// Returns the names of a path's extended attributes.
pub(crate) fn attribute_names(path: &Path) -> io::Result<Vec<String>> {
    let mut names = [0; ATTRIBUTE_BYTES];
    // SAFETY: the buffer has this size.
    let length = checked(unsafe { listxattr(c_path(path)?.as_ptr(), names.as_mut_ptr(), names.len()) })?;
    let names = String::from_utf8_lossy(names.get(..length.cast_unsigned()).unwrap_or_default());
    Ok(names.split_terminator('\0').map(str::to_owned).collect())
}

pub(crate) fn attribute(path: &Path, name: &str) -> io::Result<String> {
    let (path, name, mut value) = (c_path(path)?, CString::new(name)?, [0; ATTRIBUTE_BYTES]);
    // SAFETY: the buffer has this size.
    let length = checked(unsafe { getxattr(path.as_ptr(), name.as_ptr(), value.as_mut_ptr(), value.len()) })?;
    Ok(String::from_utf8_lossy(value.get(..length.cast_unsigned()).unwrap_or_default()).into_owned())
}

pub(crate) fn set_attribute(path: &Path, name: &str, value: &str) -> io::Result<()> {
    let path = c_path(path)?;
    let name = CString::new(name)?;
    // SAFETY: the strings outlive the call.
    let result = unsafe { setxattr(path.as_ptr(), name.as_ptr(), value.as_ptr(), value.len(), 0) };
    checked(result).map(drop)
}
