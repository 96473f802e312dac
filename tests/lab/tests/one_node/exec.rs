//! Tests `jaco exec` with a real Docker daemon: exit codes, piped input, large output, and a terminal.

use std::fs::File;
use std::io::{Read, Write};
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use anyhow::{Context, ensure};
use jaco_lab::{Project, eventually, web_compose, web_jaco};
use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};
use rustix::termios::{Winsize, tcsetwinsize};

use crate::support::node::Node;

const MIB: usize = 1 << 20;

pub(crate) fn commands_run_in_containers(node: &mut Node) -> anyhow::Result<()> {
    let project = Project::new(&web_jaco("inside", 2), &web_compose("one"))?;
    node.apply(&project)?;
    let command = |arguments: &[&str]| node.host().jaco_command(&[&["exec"], arguments].concat());
    check_exit_codes(&command)?;
    check_piped_io(&command)?;
    terminal(&command)?;
    check_killed_client_stops_command(&command)?;
    node.expect_error(&["exec", "inside-web-9", "true"], 4, "replica_not_found")?;
    let events = node.json(&["audit", "--type", "exec"])?;
    let payload = &events[0]["payload"];
    ensure!(payload["program"] == "sh" && payload["replica_id"] == "inside-web-0", "{events}");
    ensure!(!events.to_string().contains("secret"), "arguments are in the audit log: {events}");
    node.run(&["delete", "inside", "--wait", "--timeout", "60s"])?;
    Ok(())
}

type Exec<'a> = &'a dyn Fn(&[&str]) -> anyhow::Result<Command>;

fn text(output: &Output) -> (Option<i32>, String, String) {
    let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
    (output.status.code(), text(&output.stdout), text(&output.stderr))
}

fn check_exit_codes(exec: Exec<'_>) -> anyhow::Result<()> {
    let output = text(&exec(&["inside", "sh", "-c", "echo $VALUE; echo secret >&2; exit 3"])?.output()?);
    ensure!(output == (Some(3), "one\n".to_owned(), "secret\n".to_owned()), "{output:?}");
    let settings = ["-e", "VALUE=two", "-w", "/www", "-u", "7:8", "inside-web-1", "sh", "-c"];
    let output = exec(&[&settings[..], &["echo $VALUE $PWD $(busybox id -u) $(hostname)"]].concat())?.output()?;
    let (code, stdout, stderr) = text(&output);
    ensure!(code == Some(0) && stdout.starts_with("two /www 7 "), "{stdout}{stderr}");
    let (code, stdout, stderr) = text(&exec(&["inside/web", "no-such-program"])?.output()?);
    ensure!(matches!(code, Some(126 | 127)), "{code:?} {stdout}{stderr}");
    ensure!(format!("{stdout}{stderr}").contains("no-such-program"), "{stdout}{stderr}");
    Ok(())
}

fn check_piped_io(exec: Exec<'_>) -> anyhow::Result<()> {
    let sent: Vec<u8> = (0..MIB).map(|index| (index * 7 / 3) as u8).collect();
    let mut child = exec(&["-i", "inside/web", "cat"])?.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
    let mut input = child.stdin.take().context("no input")?;
    let writer = std::thread::spawn({
        let sent = sent.clone();
        move || input.write_all(&sent)
    });
    let output = child.wait_with_output()?;
    writer.join().map_err(|_| anyhow::anyhow!("the writer panicked"))??;
    ensure!(output.status.success() && output.stdout == sent, "{} of {MIB} bytes came back", output.stdout.len());
    Ok(())
}

fn terminal(exec: Exec<'_>) -> anyhow::Result<()> {
    let ours = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY)?;
    grantpt(&ours)?;
    unlockpt(&ours)?;
    let theirs = File::options().read(true).write(true).open(ptsname(&ours, Vec::new())?.to_str()?)?;
    tcsetwinsize(&theirs, Winsize { ws_row: 31, ws_col: 71, ws_xpixel: 0, ws_ypixel: 0 })?;
    let mut command = exec(&["-it", "inside/web", "sh"])?;
    command.stdin(theirs.try_clone()?).stdout(theirs.try_clone()?).stderr(theirs.try_clone()?);
    let mut child = command.spawn()?;
    let mut ours = File::from(ours);
    let mut read = String::new();
    let mut until = |wanted: &str, terminal: &mut File| -> anyhow::Result<()> {
        let mut buffer = [0; 4096];
        while !read.contains(wanted) {
            let count = terminal.read(&mut buffer)?;
            ensure!(count > 0, "it ended before {wanted:?}: {read:?}");
            read.push_str(&String::from_utf8_lossy(buffer.get(..count).unwrap_or_default()));
        }
        Ok(())
    };
    until("# ", &mut ours)?;
    // Run both in one job. The printed size then proves that the job is running, so Ctrl-C will reach it.
    ours.write_all(b"sh -c 'busybox stty size; exec busybox sleep 1000'\r")?;
    until("31 71", &mut ours)?;
    // Ctrl-C terminates the process in the container, not the client.
    ours.write_all(b"\x03")?;
    until("^C", &mut ours)?;
    ours.write_all(b"echo still $((40+2)); exit 5\r")?;
    until("still 42", &mut ours)?;
    let code = child.wait()?.code();
    ensure!(code == Some(5), "it ended with {code:?}");
    Ok(())
}

fn check_killed_client_stops_command(exec: Exec<'_>) -> anyhow::Result<()> {
    let processes = || -> anyhow::Result<String> { Ok(text(&exec(&["inside-web-0", "busybox", "ps"])?.output()?).1) };
    let mut child = exec(&["-i", "inside-web-0", "sh", "-c", "sleep 7654; true"])?.stdin(Stdio::piped()).spawn()?;
    eventually(Duration::from_secs(10), "the command runs", || match processes() {
        Ok(list) if list.contains("sleep 7654") => Ok(()),
        other => Err(format!("{other:?}")),
    })?;
    child.kill()?;
    child.wait()?;
    eventually(Duration::from_secs(10), "the command ends with its caller", || match processes() {
        Ok(list) if list.contains("busybox ps") && !list.contains("7654") => Ok(()),
        other => Err(format!("{other:?}")),
    })
}
