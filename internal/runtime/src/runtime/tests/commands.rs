//! Tests commands in containers.

use super::*;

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
    let command = |program: &str| crate::ExecCommand { command: vec![program.to_owned()], ..Default::default() };
    for container in [other.as_str(), "nowhere"] {
        let refused = fixture.runtime.exec(container, command("cat")).await.map(|_| ()).unwrap_err();
        assert!(refused.is_not_found(), "{container}: {refused}");
    }
    let mut running = fixture.runtime.exec(&own, command("cat")).await.unwrap();
    running.input.write_all(b"hello").await.unwrap();
    running.input.shutdown().await.unwrap();
    let output: Vec<_> = running.output.map(|piece| piece.unwrap().1).collect().await;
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
    let command = crate::ExecCommand { command: vec!["cat".to_owned()], ..Default::default() };
    let started = fixture.runtime.exec(&own, command).await.map(drop);
    assert!(matches!(started, Err(crate::engine::EngineError::Timeout { .. })), "{started:?}");
}
