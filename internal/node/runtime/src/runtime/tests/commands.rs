//! Tests exec in containers, and the events that clients receive.

use super::*;
use crate::engine::{ExecCommand, TerminalSize};
use crate::interactive::{Action, Event, Events, Input, start_action, start_command};

#[tokio::test(start_paused = true)]
async fn commands_run_only_in_containers_of_this_cluster() {
    use tokio::io::AsyncWriteExt;

    let fixture = Fixture::new();
    fixture.want("image", 1);
    fixture.running().await;
    let own = fixture.engine.state().containers.keys().next().unwrap().clone();
    let foreign = NewContainer { image: "image".to_owned(), ..Default::default() };
    let other = fixture.engine.create_container("other", None, foreign).await.unwrap();
    fixture.engine.start(&other).await.unwrap();
    let command = |program: &str| ExecCommand { command: vec![program.to_owned()], ..Default::default() };
    for container in [other.as_str(), "nowhere"] {
        let rejected = fixture.runtime.exec(container, command("cat")).await.map(|_| ()).unwrap_err();
        assert!(rejected.is_not_found(), "{container}: {rejected}");
    }
    let mut running = fixture.runtime.exec(&own, command("cat")).await.unwrap();
    running.input.write_all(b"hello").await.unwrap();
    running.input.shutdown().await.unwrap();
    let output: Vec<_> = running.output.map(|chunk| chunk.unwrap().1).collect().await;
    assert_eq!((output.concat(), running.handle.exit_code().await), (b"hello".to_vec(), Ok(0)));
    let missing = fixture.runtime.exec(&own, command("nope")).await.unwrap();
    assert_eq!(missing.handle.exit_code().await, Ok(127));
}

#[tokio::test(start_paused = true)]
async fn a_command_whose_start_hangs_is_not_reported_as_running() {
    let fixture = Fixture::new();
    fixture.want("image", 1);
    fixture.running().await;
    let own = fixture.engine.state().containers.keys().next().unwrap().clone();
    fixture.engine.state().execs_hang = true;
    let command = ExecCommand { command: vec!["cat".to_owned()], ..Default::default() };
    let started = fixture.runtime.exec(&own, command).await.map(drop);
    assert!(matches!(started, Err(crate::engine::EngineError::Timeout { .. })), "{started:?}");
}

/// Starts a replica and returns its container ID.
async fn own_container(fixture: &Fixture) -> String {
    fixture.want("image", 1);
    fixture.running().await;
    fixture.engine.state().containers.keys().next().unwrap().clone()
}

async fn start(fixture: &Fixture, container: &str, program: &str, inputs: Vec<Input>) -> Result<Events, UserError> {
    let command = ExecCommand { command: vec![program.to_owned()], ..Default::default() };
    start_command(&fixture.runtime, container, command, stream::iter(inputs).boxed()).await
}

async fn all(events: Events) -> Vec<Result<Event, String>> {
    events.map(|event| event.map_err(|error| error.message)).collect().await
}

#[tokio::test(start_paused = true)]
async fn a_command_gets_the_callers_input_and_sizes_and_ends_with_its_exit_code() {
    let fixture = Fixture::new();
    let own = own_container(&fixture).await;
    let inputs = vec![Input::Size(TerminalSize { columns: 100, rows: 30 }), Input::Bytes(b"hello".to_vec())];
    let events = all(start(&fixture, &own, "cat", inputs).await.unwrap()).await;
    assert_eq!(events, [Ok(Event::Stdout(b"hello".to_vec())), Ok(Event::ExitCode(0))]);
    assert!(fixture.engine.state().calls.iter().any(|call| call.starts_with("resize ") && call.ends_with(" 100x30")));
    let events = all(start(&fixture, &own, "nope", Vec::new()).await.unwrap()).await;
    assert_eq!(events, [Ok(Event::Stderr(b"nope: not found\n".to_vec())), Ok(Event::ExitCode(127))]);
}

#[tokio::test(start_paused = true)]
async fn only_a_start_that_hangs_warns_that_the_command_may_still_run() {
    let fixture = Fixture::new();
    let own = own_container(&fixture).await;
    let rejected = start(&fixture, "nowhere", "cat", Vec::new()).await.map(drop).unwrap_err();
    assert_eq!(rejected.message, "this node has no container nowhere that belongs to this cluster");
    fixture.engine.state().execs_hang = true;
    let hung = start(&fixture, &own, "cat", Vec::new()).await.map(drop).unwrap_err();
    let ending = "timed out after 20 s; the command may still start or be running";
    assert!(hung.message.ends_with(ending), "{}", hung.message);
    assert_eq!([rejected.code, hung.code], [ErrorCode::DockerError; 2]);
}

#[tokio::test(start_paused = true)]
async fn an_action_that_fails_ends_with_its_error_and_without_an_exit_code() {
    let fixture = Fixture::new();
    let action = Action::CopyFrom { container: own_container(&fixture).await, path: "/etc".to_owned() };
    let events = all(start_action(Arc::clone(&fixture.runtime), action, stream::empty().boxed())).await;
    assert_eq!(events, [Err("the fake engine has no files".to_owned())]);
}
