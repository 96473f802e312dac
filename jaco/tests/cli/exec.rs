//! Tests `exec` with pipes and terminals: input, output, signals and exit codes.

use std::fs::File;
use std::io::Write;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex};

use jaco_proto::v1::{ExecRequest, ExecResponse, ExecStarted, TerminalSize, exec_request, exec_response};
use rustix::process::{Pid, Signal, kill_process};
use rustix::termios::{LocalModes, Winsize, tcgetattr, tcsetwinsize};
use tokio_stream::StreamExt;
use tonic::{Status, Streaming};

use crate::fake::{Fake, Script, Stream, not_found};
use crate::run::{eventually, jaco_at, run, start};
use crate::terminal::{read_until, terminal};

/// Handles an exec call in the fake daemon. It writes the request to standard error, echoes the input, and exits with
/// the input length as its code.
pub async fn handle(
    script: &Arc<Script>,
    mut messages: Streaming<ExecRequest>,
) -> Result<Stream<ExecResponse>, Status> {
    let first = messages.message().await?.and_then(|first| first.message);
    let Some(exec_request::Message::Start(start)) = first else { return Err(not_found()) };
    if start.target == "nope" {
        return Err(not_found());
    }
    let event = |event| Ok(ExecResponse { event: Some(event) });
    let container = ExecStarted { replica_id: "shop-web-0".into(), host: "n1".into() };
    let request = format!(
        "{:?} {} {:?} {:?} {:?}\n",
        start.command, start.stdin, start.user, start.working_dir, start.environment
    );
    let begin =
        [exec_response::Event::Started(container), exec_response::Event::Stderr(request.into_bytes())].map(event);
    if start.command == ["lost"] || start.target == "lost" {
        return Ok(Box::pin(tokio_stream::iter(begin)));
    }
    script.exec_sizes.lock().unwrap().extend(start.terminal);
    let length = Arc::new(Mutex::new(0));
    let (script, counted) = (script.clone(), length.clone());
    let echo = messages.filter_map(move |message| match message.ok()?.message? {
        exec_request::Message::Input(bytes) => {
            *counted.lock().unwrap() += bytes.len();
            Some(event(exec_response::Event::Stdout(bytes)))
        }
        exec_request::Message::Size(size) => {
            script.exec_sizes.lock().unwrap().push(size);
            None
        }
        exec_request::Message::Start(_) | exec_request::Message::End(_) => None,
    });
    let end = tokio_stream::once(()).map(move |()| {
        let length = *length.lock().unwrap();
        event(exec_response::Event::ExitCode(i32::try_from(length).unwrap()))
    });
    Ok(Box::pin(tokio_stream::iter(begin).chain(echo).chain(end)))
}

#[test]
fn a_command_gets_its_settings_and_its_input_to_the_end() {
    let fake = Fake::start();
    let arguments = ["exec", "-i", "-u", "1:2", "-w", "/x", "-e", "A=b=c", "shop/web", "cat", "-n", "-o", "json"];
    let mut child = start(jaco_at(&fake.socket(), &arguments).stdin(Stdio::piped()));
    child.stdin.take().unwrap().write_all(b"\0\xffthree").unwrap();
    let output = child.wait_with_output().unwrap();
    assert_eq!((output.status.code(), output.stdout.as_slice()), (Some(7), &b"\0\xffthree"[..]));
    let errors = String::from_utf8(output.stderr).unwrap();
    assert_eq!(errors, "[\"cat\", \"-n\", \"-o\", \"json\"] true \"1:2\" \"/x\" [\"A=b=c\"]\n");
}

#[test]
fn without_interactive_a_command_has_no_input() {
    let fake = Fake::start();
    // This input never ends, and the command must not wait for it.
    let (_held, reader) = pipe();
    let end = run(jaco_at(&fake.socket(), &["exec", "shop-web-0", "true"]).stdin(reader));
    assert_eq!((end.code, end.stdout.as_str()), (0, ""), "{end:?}");
}

fn pipe() -> (std::io::PipeWriter, std::io::PipeReader) {
    let (reader, mut writer) = std::io::pipe().unwrap();
    writer.write_all(b"not for the command").unwrap();
    (writer, reader)
}

#[test]
fn a_broken_session_names_the_container_where_the_command_may_still_run() {
    let fake = Fake::start();
    let end = run(&mut jaco_at(&fake.socket(), &["exec", "shop/web", "lost"]));
    assert_eq!(end.code, 6, "{end:?}");
    assert!(
        end.stderr.contains("Error: unreachable") && end.stderr.contains("may still be running in shop-web-0 on n1"),
        "{end:?}"
    );
    let end = run(&mut jaco_at(&fake.socket(), &["exec", "nope", "true"]));
    assert_eq!(end.code, 4, "{end:?}");
}

#[test]
fn broken_session_does_not_claim_that_a_one_off_container_still_runs() {
    let fake = Fake::start();
    let end = run(&mut jaco_at(&fake.socket(), &["run", "lost", "true"]));
    assert!(end.code == 6 && !end.stderr.contains("may still be running"), "{end:?}");
}

/// Starts `jaco exec -it` on this terminal.
fn at_terminal(fake: &Fake, theirs: &File) -> Child {
    let mut command: Command = jaco_at(&fake.socket(), &["exec", "-it", "shop/web", "sh"]);
    let side = || theirs.try_clone().unwrap();
    command.stdin(side()).stdout(side()).stderr(side()).env("TERM", "xterm").spawn().unwrap()
}

fn is_raw(terminal: &File) -> bool {
    !tcgetattr(terminal).unwrap().local_modes.intersects(LocalModes::ICANON | LocalModes::ECHO | LocalModes::ISIG)
}

#[test]
fn a_terminal_passes_every_key_and_its_size_and_is_restored() {
    let fake = Fake::start();
    let (mut ours, theirs) = terminal();
    for (signal, code) in [(Signal::TERM, 143), (Signal::INT, 130), (Signal::HUP, 129)] {
        let mut child = at_terminal(&fake, &theirs);
        read_until(&mut ours, "sh");
        eventually("the terminal is raw", || is_raw(&theirs));
        // Ctrl-C is sent like any other key.
        ours.write_all(b"\x03.").unwrap();
        read_until(&mut ours, "\x03.");
        let pid = Pid::from_raw(i32::try_from(child.id()).unwrap()).unwrap();
        fake.script.exec_sizes.lock().unwrap().clear();
        tcsetwinsize(&theirs, Winsize { ws_row: 11, ws_col: 99, ws_xpixel: 0, ws_ypixel: 0 }).unwrap();
        // A terminal sends this signal only to the processes in its own session, so the test sends it itself.
        kill_process(pid, Signal::WINCH).unwrap();
        let new = TerminalSize { columns: 99, rows: 11 };
        eventually("the new size is sent", || fake.script.exec_sizes.lock().unwrap().contains(&new));
        kill_process(pid, signal).unwrap();
        assert_eq!(child.wait().unwrap().code(), Some(code));
        assert!(!is_raw(&theirs), "{signal:?} left the terminal as the command had it");
    }
}

/// Returns a file with this text, for use as standard input.
fn file_with(text: &str) -> File {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), text).unwrap();
    file.reopen().unwrap()
}

#[test]
fn compose_capital_t_flag_forwards_input_without_a_tty() {
    let fake = Fake::start();
    for verb in ["exec", "run"] {
        let end = run(jaco_at(&fake.socket(), &[verb, "-T", "shop/web", "psql"]).stdin(file_with("select")));
        assert_eq!((end.code, end.stdout.as_str()), (6, "select"), "{verb}: {end:?}");
        assert!(!end.stderr.contains("Warning"), "{verb}: {end:?}");
    }
    assert_eq!(*fake.script.exec_sizes.lock().unwrap(), []);
}

#[test]
fn file_on_standard_input_without_interactive_causes_a_warning() {
    let fake = Fake::start();
    let warns = |input: Stdio| {
        let end = run(jaco_at(&fake.socket(), &["exec", "shop/web", "psql"]).stdin(input));
        assert_eq!((end.code, end.stdout.as_str()), (0, ""), "{end:?}");
        end.stderr.starts_with("Warning: standard input is a file, but it is forwarded only with -i\n")
    };
    assert!(warns(file_with("select").into()));
    assert!(!warns(file_with("").into()), "an empty file loses nothing");
    assert!(!warns(Stdio::piped()), "the pipe of a script is seldom meant for the command");
    assert!(!warns(Stdio::null()));
}
