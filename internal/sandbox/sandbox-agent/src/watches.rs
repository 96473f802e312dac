//! Watches directories with inotify, and buffers their changes until the daemon requests them.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, PipeWriter, Read};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::thread::Builder;
use std::time::Duration;

use crate::files::Files;
use crate::messages::{Change, Failure, Reply, Watch};
use crate::processes::locked;
use crate::{system, uploads};

const MAX_WATCHES: usize = 32;
/// The maximum number of changes that one watch buffers.
const MAX_CHANGES: usize = 10_000;

/// The inotify mask bits for each kind of change.
const CHANGES: [(u32, Change); 5] = [
    (0x100 | 0x80, Change::Created),
    (0x2, Change::Written),
    (0x200, Change::Removed),
    (0x40, Change::Renamed),
    (0x4, Change::Attributes),
];
const IN_Q_OVERFLOW: u32 = 0x4000;
const IN_IGNORED: u32 = 0x8000;
const IN_ONLYDIR: u32 = 0x0100_0000;
const IN_ISDIR: u32 = 0x4000_0000;

pub(crate) struct Watches {
    files: Files,
    table: Mutex<Table>,
}

#[derive(Default)]
struct Table {
    /// The open watches, each with a pipe that stops its thread when closed.
    open: BTreeMap<u32, (Arc<Watcher>, PipeWriter)>,
    last_id: u32,
}

struct Watcher {
    root: PathBuf,
    settings: Watch,
    inotify: File,
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    /// The watched directories, by inotify watch descriptor.
    directories: BTreeMap<i32, PathBuf>,
    changes: Vec<(Change, PathBuf)>,
    has_lost_changes: bool,
    /// The inotify cookie of the last rename of an upload's staging file.
    staging_cookie: Option<u32>,
}

impl Watches {
    pub(crate) fn new(files: Files) -> Watches {
        Watches { files, table: Mutex::default() }
    }

    pub(crate) fn start(&self, watch: &Watch) -> Result<u32, Failure> {
        let mut table = locked(&self.table);
        if table.open.len() >= MAX_WATCHES {
            return Err(Failure::Busy(format!("the sandbox already has {MAX_WATCHES} watches; stop one of them")));
        }
        let root = self.files.resolve(&watch.path);
        let failed = |error: io::Error| Failure::of(root.display(), &error);
        let inotify = system::open_inotify().map_err(failed)?;
        let settings = watch.clone();
        let watcher =
            Watcher { root: root.clone(), settings, inotify, state: Mutex::default(), changed: Condvar::new() };
        watcher.add(&mut locked(&watcher.state), &root, false).map_err(failed)?;
        let (watcher, (stop_reader, stop_writer)) = (Arc::new(watcher), io::pipe()?);
        let thread_watcher = Arc::clone(&watcher);
        let follow = move || {
            while let [_, false] =
                system::readable([Some(thread_watcher.inotify.as_fd()), Some(stop_reader.as_fd())], None)
            {
                thread_watcher.read_events(&mut locked(&thread_watcher.state));
                thread_watcher.changed.notify_all();
            }
        };
        Builder::new().spawn(follow).map_err(failed)?;
        table.last_id += 1;
        let watch_id = table.last_id;
        table.open.insert(watch_id, (watcher, stop_writer));
        Ok(watch_id)
    }

    /// Returns the changes since the last call, including all that happened before this call.
    pub(crate) fn changes(&self, watch_id: u32, wait: Duration) -> Result<Vec<Reply>, Failure> {
        let watcher = locked(&self.table).open.get(&watch_id).map(|(watcher, _)| Arc::clone(watcher));
        let watcher = watcher.ok_or_else(|| not_found(watch_id))?;
        let mut state = locked(&watcher.state);
        watcher.read_events(&mut state);
        let waited = watcher.changed.wait_timeout_while(state, wait, |state| state.changes.is_empty());
        let (mut state, _) = waited.unwrap_or_else(PoisonError::into_inner);
        let changes = std::mem::take(&mut state.changes);
        if std::mem::take(&mut state.has_lost_changes) {
            return Err(Failure::Busy("the watch dropped events; list the directory and poll more often".to_owned()));
        }
        let reply = |(change, path): (Change, PathBuf)| {
            let has_entry = watcher.settings.has_entries && !matches!(change, Change::Removed | Change::Renamed);
            let name = path.strip_prefix(&watcher.root).unwrap_or(&path).display().to_string();
            Reply::Changed(change, name, has_entry.then(|| self.files.entry(&path).ok()).flatten())
        };
        Ok(changes.into_iter().map(reply).collect())
    }

    pub(crate) fn stop(&self, watch_id: u32) -> Result<(), Failure> {
        locked(&self.table).open.remove(&watch_id).map(drop).ok_or_else(|| not_found(watch_id))
    }
}

fn not_found(watch_id: u32) -> Failure {
    Failure::Missing(format!("watch {watch_id} not found"))
}

impl Watcher {
    /// Watches a directory. If it is new, its existing contents are reported as created.
    fn add(&self, state: &mut State, directory: &Path, is_new: bool) -> io::Result<()> {
        let mask = CHANGES.iter().fold(IN_ONLYDIR, |mask, (bits, _)| mask | bits);
        state.directories.insert(system::add_watch(&self.inotify, directory, mask)?, directory.to_owned());
        if !self.settings.is_recursive {
            return Ok(());
        }
        for child in fs::read_dir(directory)?.flatten() {
            let Ok(metadata) = child.metadata() else { continue };
            if is_new {
                state.record(Change::Created, child.path());
            }
            if metadata.is_dir() {
                self.add_subdirectory(state, &child.path(), is_new);
            } else if is_new && metadata.len() > 0 {
                state.record(Change::Written, child.path());
            }
        }
        Ok(())
    }

    fn add_subdirectory(&self, state: &mut State, directory: &Path, is_new: bool) {
        // The kernel returns this error for too many watches. Any other error means that the directory is gone or
        // inaccessible to this user.
        let added = self.add(state, directory, is_new);
        state.has_lost_changes |= added.is_err_and(|error| error.kind() == io::ErrorKind::StorageFull);
    }

    fn read_events(&self, state: &mut State) {
        let mut buffer = [0; 4096];
        while let Ok(count @ 1..) = (&self.inotify).read(&mut buffer) {
            let mut events = buffer.get(..count).unwrap_or_default();
            while let Some(event) = take_event(&mut events) {
                self.handle_event(state, event);
            }
        }
    }

    fn handle_event(&self, state: &mut State, Event { directory: watch_id, mask, cookie, name }: Event) {
        state.has_lost_changes |= mask & IN_Q_OVERFLOW != 0;
        if mask & IN_IGNORED != 0 {
            state.directories.remove(&watch_id);
        }
        if name.is_empty() {
            return;
        }
        let Some(directory) = state.directories.get(&watch_id) else { return };
        let Some((_, change)) = CHANGES.into_iter().find(|(bits, _)| mask & bits != 0) else { return };
        let path = directory.join(&name);
        if name.starts_with(uploads::STAGING_PREFIX) {
            if change == Change::Renamed {
                state.staging_cookie = Some(cookie);
            }
            return;
        }
        let change = if state.staging_cookie == Some(cookie) { Change::Written } else { change };
        state.record(change, path.clone());
        if mask & IN_ISDIR != 0 && change == Change::Renamed {
            state.directories.retain(|_, watched| !watched.starts_with(&path));
        }
        if mask & IN_ISDIR != 0 && change == Change::Created && self.settings.is_recursive {
            self.add_subdirectory(state, &path, true);
        }
    }
}

impl State {
    fn record(&mut self, change: Change, path: PathBuf) {
        let change = (change, path);
        if self.changes.len() >= MAX_CHANGES {
            self.has_lost_changes = true;
        } else if self.changes.last() != Some(&change) {
            self.changes.push(change);
        }
    }
}

/// A `struct inotify_event`.
struct Event {
    directory: i32,
    mask: u32,
    /// Identical in both events of a rename, and 0 in all other events.
    cookie: u32,
    name: String,
}

fn take_event(events: &mut &[u8]) -> Option<Event> {
    let mut word = || Some(u32::from_ne_bytes(events.split_off(..4)?.try_into().ok()?));
    let watch_id = word()?;
    let mask = word()?;
    let cookie = word()?;
    let length = word()?;
    let name = String::from_utf8_lossy(events.split_off(..length as usize)?);
    Some(Event { directory: watch_id.cast_signed(), mask, cookie, name: name.trim_end_matches('\0').to_owned() })
}
