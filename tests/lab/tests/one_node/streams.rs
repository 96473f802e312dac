//! Tests the streaming commands `logs -f` and `status -w`.

use anyhow::ensure;
use jaco_lab::{Process, Project, WEB_IMAGE, web_compose, web_jaco};
use serde_json::Value;

use crate::support::hosts::within;
use crate::support::node::Node;

/// The file on the host that collects the standard error of streaming commands.
const STDERR_FILE: &str = "/run/streams.log";

/// Starts `jaco` in the background. The returned process captures only its standard output.
fn stream(node: &Node, arguments: &str) -> anyhow::Result<Process> {
    node.host().spawn(&["sh", "-c", &format!("exec jaco {arguments} 2>>{STDERR_FILE}")])
}

/// Waits until the output satisfies the condition, and returns it.
fn wait_for(
    node: &Node,
    stream: &Process,
    seconds: u64,
    what: &str,
    wanted: impl Fn(&str) -> bool,
) -> anyhow::Result<String> {
    within(seconds, what, || {
        let (text, errors) = (stream.output(), std::fs::read_to_string(node.host().path(STDERR_FILE)?)?);
        ensure!(wanted(&text), "it printed:\n{text}\nand on stderr:\n{errors}");
        Ok(text)
    })
}

fn logging_compose(value: &str) -> String {
    format!(
        "services:\n  web:\n    image: {WEB_IMAGE}\n    pull_policy: never\n    environment:\n      VALUE: {value}\n    \
         command:\n      - sh\n      - -c\n      - trap 'exit 0' TERM; echo begin $$VALUE; echo oops >&2; while true; do usleep 100000; done\n"
    )
}

pub(crate) fn logs_are_read_and_followed_over_a_replacement(node: &mut Node) -> anyhow::Result<()> {
    let project = Project::new("deployment: talk\n", &logging_compose("one"))?;
    node.apply(&project)?;
    let text = node.run(&["logs", "talk/web"])?;
    ensure!(text.lines().any(|line| line == "[talk-web-0@node-a] begin one"), "{text}");
    for target in ["talk", "talk-web-0"] {
        ensure!(node.run(&["logs", target, "--tail", "100"])? == text, "{target}: not the lines of {text}");
    }
    let json = node.run(&["-o", "json", "logs", "talk/web"])?;
    let lines: Vec<Value> = json.lines().map(serde_json::from_str).collect::<Result<_, _>>()?;
    let error =
        lines.iter().find(|line| line["line"] == "oops").ok_or_else(|| anyhow::anyhow!("no stderr in {json}"))?;
    ensure!(error["stream"] == "stderr" && error["replica_id"] == "talk-web-0" && error["host"] == "node-a", "{error}");
    ensure!(error["ts"].as_str().is_some_and(|ts| ts.ends_with('Z')), "{error}");
    ensure!(node.run(&["logs", "talk/web", "--tail", "0"])?.is_empty());

    let follow = stream(node, "logs -f talk/web")?;
    wait_for(node, &follow, 10, "logs -f shows what was there", |text| text.contains("begin one"))?;
    project.write("compose.yml", &logging_compose("two"))?;
    node.apply(&project)?;
    let text = wait_for(node, &follow, 15, "logs -f shows the replacement", |text| text.contains("begin two"))?;
    ensure!(
        text.matches("begin one").count() == 1 && text.matches("begin two").count() == 1,
        "lines came twice:\n{text}"
    );
    Ok(())
}

pub(crate) fn a_watch_shows_every_change(node: &mut Node) -> anyhow::Result<()> {
    let json = stream(node, "-o json status -w")?;
    let table = stream(node, "status -w")?;
    let project = Project::new(&web_jaco("watched", 1), &web_compose("one"))?;
    node.apply(&project)?;
    node.run(&["delete", "watched", "--wait", "--timeout", "60s"])?;
    let snapshots = |text: &str| -> Vec<Value> {
        serde_json::Deserializer::from_str(text).into_iter::<Value>().map_while(Result::ok).collect()
    };
    let running =
        |value: &Value| value["replicas"][0]["state"] == "running" && value["deployments"][0]["status"] == "active";
    wait_for(node, &json, 15, "the watch saw it come, run and go", |text| {
        let seen = snapshots(text);
        let ran = seen.iter().position(running);
        ran.is_some_and(|at| seen.iter().skip(at).any(|value| value["deployments"] == serde_json::json!([])))
    })?;
    let text = wait_for(node, &table, 15, "the table was printed again and again", |text| {
        text.contains("RUNNING") && text.lines().filter(|line| *line == "---").count() > 2
    })?;
    ensure!(!text.contains('\u{1b}'), "a piped watch moves the cursor: {text:?}");
    Ok(())
}
