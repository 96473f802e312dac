//! Defines the messages between the daemon and the agent.
//!
//! A sandbox keeps its agent across daemon upgrades, so a released message must never change. A new message gets a new
//! number.

use std::collections::BTreeMap;
use std::io;

use crate::wire::{Wire, wire_enum, wire_struct};

/// Environment variables, or other name-value pairs.
pub type Variables = BTreeMap<String, String>;

wire_enum! {
    /// A request from the daemon. The reply is `Done` unless stated otherwise, and any request may get `Failed`.
    /// Relative paths are resolved against the home directory.
    Request {
        /// Sets the environment variables from the sandbox's creation request for all later processes.
        1 Adopt(variables: Variables),
        /// Starts a process. Replies: `Started`, any number of `Output`, `Ended`. The connection then closes.
        2 Start(start: Start),
        /// Attaches to a running process, receiving only its future output. Replies as for `Start`.
        3 Attach(process: Selector),
        /// Lists the running processes. Replies: one `Process` for each, `Done`.
        4 ListProcesses,
        /// Writes to the standard input or terminal of a process.
        5 Input(process: Selector, bytes: Vec<u8>),
        /// Closes the standard input of a process.
        6 CloseInput(process: Selector),
        /// Resizes the terminal of a process.
        7 Resize(process: Selector, size: TerminalSize),
        /// Sends the signal with this number to a process and its process group.
        8 Signal(process: Selector, signal: i32),
        /// Reply: `Entry`.
        9 Stat(path: String),
        /// Creates a directory and its parents. Reply: `Entry`.
        10 MakeDirectory(path: String),
        /// Moves the first path to the second. Reply: `Entry`.
        11 Move(from: String, to: String),
        /// Removes a path recursively, if it exists.
        12 Remove(path: String),
        /// Replies: an `Entry` for each path down to this depth, `Done`.
        13 ListDirectory(path: String, depth: u32),
        /// Replies: `Entry`, any number of `Data`, `Done`.
        14 Read(path: String),
        /// Opens a file for writing and sets its metadata. After the reply `Done`, the daemon sends any number of
        /// `Data`, then `End`.
        15 Write(path: String, metadata: Variables),
        /// A chunk of the file. Has no reply.
        16 Data(bytes: Vec<u8>),
        /// The file is complete. Reply: `Entry`.
        17 End,
        /// Reply: `Watching`.
        18 Watch(watch: Watch),
        /// Waits at most this many milliseconds for changes. Replies: a `Changed` for each, `Done`.
        19 Changes(watch: u32, wait_ms: u32),
        /// Removes a watch.
        20 Unwatch(watch: u32),
        /// After the reply, the connection becomes a tunnel to this TCP port in the sandbox.
        21 Connect(port: u16),
        /// Moves the contents of the first directory into the second, merging subdirectories that exist in both.
        22 Merge(from: String, into: String),
    }
}

wire_enum! {
    /// A reply from the agent.
    Reply {
        /// Success, or the end of a list.
        1 Done,
        /// The last reply to a failed request.
        2 Failed(failure: Failure),
        /// The PID of the started process.
        3 Started(pid: u32),
        /// Output from the process.
        4 Output(stream: Stream, bytes: Vec<u8>),
        /// The process exited.
        5 Ended(exit: Exit),
        /// A running process: its PID, and how it was started.
        6 Process(pid: u32, start: Start),
        /// Information about a path.
        7 Entry(entry: Entry),
        /// A chunk of a file.
        8 Data(bytes: Vec<u8>),
        /// The ID of a new watch.
        9 Watching(watch: u32),
        /// A change to the named path under a watched directory.
        10 Changed(change: Change, name: String, entry: Option<Entry>),
    }
}

wire_struct! {
    /// A process to start.
    Start {
        /// The executable and its arguments.
        command: Vec<String>,
        /// Environment variables, in addition to those of the sandbox.
        variables: Variables,
        /// The working directory. Empty means the home directory.
        directory: String,
        /// A name by which requests can select the process.
        tag: Option<String>,
        /// If set, the process gets a terminal of this size.
        terminal: Option<TerminalSize>,
        /// Whether standard input is open. Applies only without a terminal.
        has_input: bool,
        /// The timeout after which the process is killed. Its children keep running, as on E2B.
        timeout_ms: Option<u64>,
        /// Whether the process group gets SIGHUP if the connection closes before the process exits.
        sends_sighup: bool,
    }
}

wire_struct! {
    /// The size of a terminal, in characters.
    #[derive(Copy)]
    TerminalSize {
        /// The width.
        columns: u16,
        /// The height.
        rows: u16,
    }
}

wire_enum! {
    /// Selects a running process.
    Selector {
        /// By PID.
        1 Pid(pid: u32),
        /// By tag.
        2 Tag(tag: String),
    }
}

wire_enum! {
    /// Where output comes from.
    #[derive(Copy)]
    Stream {
        /// Standard output.
        1 Stdout,
        /// Standard error.
        2 Stderr,
        /// The terminal.
        3 Terminal,
    }
}

wire_enum! {
    /// How a process exited.
    #[derive(Copy)]
    Exit {
        /// With this exit code.
        1 Code(code: i32),
        /// Killed by this signal.
        2 Signal(signal: i32),
    }
}

wire_struct! {
    /// Information about a path in the sandbox. For a symlink, it describes the target if that exists.
    Entry {
        /// The absolute path.
        path: String,
        /// The size in bytes.
        size: u64,
        /// The file type and permissions, as returned by `stat`.
        mode: u32,
        /// The owner's name, or else the numeric ID.
        owner: String,
        /// The group's name, or else the numeric ID.
        group: String,
        /// The modification time, in milliseconds since the Unix epoch.
        modified_ms: u64,
        /// The target, if the path is a symlink.
        target: Option<String>,
        /// The metadata that was stored when the file was written.
        metadata: Variables,
    }
}

impl Entry {
    /// Returns whether this is a directory, or a symlink to one.
    pub fn is_directory(&self) -> bool {
        self.mode & 0o170_000 == 0o040_000
    }

    /// Returns whether this is a symlink whose target does not exist.
    pub fn is_broken_link(&self) -> bool {
        self.mode & 0o170_000 == 0o120_000
    }
}

wire_struct! {
    /// A directory to watch.
    Watch {
        /// The path of the directory.
        path: String,
        /// Whether subdirectories are watched too.
        is_recursive: bool,
        /// Whether each change includes its [`Entry`].
        has_entries: bool,
        /// Whether the watch is removed when the connection closes.
        is_attached: bool,
    }
}

wire_enum! {
    /// What happened to a path.
    #[derive(Copy)]
    Change {
        /// It was created or moved here.
        1 Created,
        /// Its content changed.
        2 Written,
        /// It was removed.
        3 Removed,
        /// It was moved away.
        4 Renamed,
        /// Its permissions or other attributes changed.
        5 Attributes,
    }
}

wire_enum! {
    /// Why a request failed, with a message for users.
    Failure {
        /// The path, process or watch does not exist, or nothing is listening on the port.
        1 Missing(text: String),
        /// The path already exists.
        2 Exists(text: String),
        /// The path is read-only, or belongs to another user.
        3 Denied(text: String),
        /// The request is invalid.
        4 Invalid(text: String),
        /// The file system is full.
        5 Full(text: String),
        /// The sandbox has reached its process, memory or connection limit.
        6 Busy(text: String),
        /// Any other failure.
        7 Other(text: String),
    }
}

impl Failure {
    /// Converts an I/O error from an operation on `subject`.
    pub fn of(subject: impl std::fmt::Display, error: &io::Error) -> Failure {
        use io::ErrorKind::*;
        let text = format!("{subject}: {error}");
        match error.kind() {
            NotFound | ConnectionRefused => Failure::Missing(text),
            AlreadyExists | DirectoryNotEmpty => Failure::Exists(text),
            ReadOnlyFilesystem => {
                Failure::Denied(format!("{text}; only /home/user and /tmp are writable in a sandbox"))
            }
            PermissionDenied => Failure::Denied(text),
            InvalidInput | InvalidFilename | IsADirectory | NotADirectory | ArgumentListTooLong | Unsupported
            | CrossesDevices | BrokenPipe => Failure::Invalid(text),
            StorageFull | FileTooLarge => Failure::Full(text),
            WouldBlock | OutOfMemory => {
                Failure::Busy(format!("{text}; the sandbox has reached its process or memory limit"))
            }
            _ => Failure::Other(text),
        }
    }

    /// Returns the message for users.
    pub fn text(&self) -> &str {
        let (Failure::Missing(text)
        | Failure::Exists(text)
        | Failure::Denied(text)
        | Failure::Invalid(text)
        | Failure::Full(text)
        | Failure::Busy(text)
        | Failure::Other(text)) = self;
        text
    }

    /// Returns a mutable reference to the message.
    pub fn text_mut(&mut self) -> &mut String {
        let (Failure::Missing(text)
        | Failure::Exists(text)
        | Failure::Denied(text)
        | Failure::Invalid(text)
        | Failure::Full(text)
        | Failure::Busy(text)
        | Failure::Other(text)) = self;
        text
    }
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Failure {
        Failure::Other(error.to_string())
    }
}
