//! Tests the real agent, and how the daemon handles a malicious one.

use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use jaco_proto::v1;
use jaco_proto::v1::exec_response::Event;
use jaco_sandbox_agent::{Change, Exit, Failure, Reply, Request, Selector, Start, Watch, wire};
use jaco_testkit::eventually;
use jaco_types::{ErrorCode, SandboxTemplate};
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};

use super::rig::{Rig, owner};
use crate::{Agent, AgentError};

async fn sandbox() -> (Rig, String) {
    let rig = Rig::new(SandboxTemplate { pool: 0, ..SandboxTemplate::default() });
    let id = rig.create("ann").await.unwrap();
    (rig, id)
}

fn shell(script: &str) -> Start {
    Start { command: ["sh", "-c", script].map(str::to_owned).into(), ..Start::default() }
}

async fn run(rig: &Rig, id: &str, start: Start) -> (String, Exit) {
    let (mut agent, mut printed) = (rig.agent(id).await.unwrap(), Vec::new());
    agent.call(&Request::Start(start)).await.unwrap();
    loop {
        match tokio::time::timeout(Duration::from_secs(20), agent.reply()).await.unwrap().unwrap() {
            Reply::Output(_, bytes) => printed.extend(bytes),
            Reply::Ended(exit) => return (String::from_utf8(printed).unwrap(), exit),
            other => panic!("{other:?}"),
        }
    }
}

fn failure(result: Result<Reply, AgentError>) -> Failure {
    match result {
        Err(AgentError::Failed(failure)) => failure,
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn a_command_exits_with_all_its_output_while_its_child_keeps_running() {
    let (rig, id) = sandbox().await;
    let script =
        "(until [ -e go ] || [ ! -d $HOME ]; do sleep 0.05; done; echo unread; touch lived) & seq 100000; exit 3";
    let (printed, exit) = run(&rig, &id, shell(script)).await;
    assert_eq!((printed.lines().count(), exit), (100_000, Exit::Code(3)));
    let home = rig.machine.containers()[&id].home.path().to_owned();
    std::fs::write(home.join("go"), "").unwrap();
    eventually("the child has printed and lived", async || home.join("lived").exists()).await;
    assert_eq!(run(&rig, &id, Start { timeout_ms: Some(1), ..shell("exec sleep 60") }).await.1, Exit::Signal(9));
}

#[tokio::test]
async fn a_failed_start_is_an_error_and_the_agent_keeps_working() {
    let (rig, id) = sandbox().await;
    let mut agent = rig.agent(&id).await.unwrap();
    for _ in 0..50 {
        let missing = Start { command: vec!["no-such-program".into()], ..Start::default() };
        assert_eq!(
            failure(agent.call(&Request::Start(missing)).await).text(),
            "executable no-such-program not found in the image"
        );
    }
    assert!(matches!(failure(agent.call(&Request::Signal(Selector::Pid(1), 9)).await), Failure::Missing(_)));
    assert_eq!(run(&rig, &id, shell("echo alive")).await.0, "alive\n");
}

#[tokio::test]
async fn a_session_forwards_input_and_sends_sighup_when_it_closes() {
    let (rig, id) = sandbox().await;
    let start = |script: &str| v1::ExecStart {
        target: id.clone(),
        command: shell(script).command,
        stdin: true,
        ..Default::default()
    };
    let input = v1::ExecRequest { message: Some(v1::exec_request::Message::Input(vec![b'x'; 1 << 20])) };
    let responses = rig.sandboxes.exec(start("wc -c"), stream::iter([input]).boxed(), &owner("ann")).await.unwrap();
    let events: Vec<_> = responses.map_ok(|response| response.event.unwrap()).try_collect().await.unwrap();
    assert_eq!(events, [Event::Stdout(b"1048576\n".into()), Event::ExitCode(0)]);

    let mut responses =
        rig.sandboxes.exec(start("echo up; sleep 60"), stream::pending().boxed(), &owner("ann")).await.unwrap();
    responses.next().await.unwrap().unwrap();
    drop(responses);
    eventually("no command runs", async || {
        rig.agent(&id).await.unwrap().call(&Request::ListProcesses).await.unwrap() == Reply::Done
    })
    .await;
}

#[tokio::test]
async fn a_partial_file_is_removed_and_a_watch_reports_all_earlier_changes() {
    let (rig, id) = sandbox().await;
    let (mut watcher, mut writer) = (rig.agent(&id).await.unwrap(), rig.agent(&id).await.unwrap());
    let Ok(Reply::Watching(watch)) =
        watcher.call(&Request::Watch(Watch { is_recursive: true, ..Watch::default() })).await
    else {
        panic!()
    };
    writer.call(&Request::Write("a/b/../half".into(), [].into())).await.unwrap();
    let mut changes = vec![watcher.call(&Request::Changes(watch, 0)).await.unwrap()];
    while changes.last() != Some(&Reply::Done) {
        changes.push(watcher.reply().await.unwrap());
    }
    assert!(changes.contains(&Reply::Changed(Change::Created, "a/half".into(), None)), "{changes:?}");

    writer.send(&Request::Data(b"half".into())).await.unwrap();
    drop(writer);
    eventually("the file is gone", async || watcher.call(&Request::Stat("a/half".into())).await.is_err()).await;
    assert!(matches!(failure(watcher.call(&Request::Read("/dev/zero".into())).await), Failure::Invalid(_)));
}

#[tokio::test]
async fn an_upload_replaces_a_file_only_when_it_is_complete() {
    let (rig, id) = sandbox().await;
    let path = rig.machine.containers()[&id].home.path().join("file");
    let begin = async |content: &[u8]| {
        let mut writer = rig.agent(&id).await.unwrap();
        writer.call(&Request::Write("file".into(), [].into())).await.unwrap();
        for chunk in content.chunks(wire::CHUNK_BYTES) {
            writer.send(&Request::Data(chunk.into())).await.unwrap();
        }
        writer
    };
    let long = Vec::from_iter((0..200_001_u32).map(|number| (number % 251) as u8));
    for content in [&b"first"[..], &long, b"short", b"", b"kept"] {
        begin(content).await.call(&Request::End).await.unwrap();
        assert!(std::fs::read(&path).unwrap() == content, "{} bytes", content.len());
    }

    let mut watcher = rig.agent(&id).await.unwrap();
    let Ok(Reply::Watching(watch)) = watcher.call(&Request::Watch(Watch::default())).await else { panic!() };
    std::fs::set_permissions(&path, std::os::unix::fs::PermissionsExt::from_mode(0o755)).unwrap();
    begin(b"kept").await.call(&Request::End).await.unwrap();
    let changes = [watcher.call(&Request::Changes(watch, 0)).await, watcher.reply().await, watcher.reply().await];
    let of_file = |change| Reply::Changed(change, "file".into(), None);
    assert_eq!(changes.map(Result::unwrap), [of_file(Change::Attributes), of_file(Change::Written), Reply::Done]);
    assert_eq!(std::os::unix::fs::MetadataExt::mode(&std::fs::metadata(&path).unwrap()) & 0o777, 0o755);

    let mut broken = begin(&long).await;
    assert_eq!(std::fs::read(&path).unwrap(), b"kept");
    assert!(broken.call(&Request::ListProcesses).await.is_err());
    assert_eq!(std::fs::read(&path).unwrap(), b"kept");

    let upload = async |byte| begin(&[byte; 100_000]).await.call(&Request::End).await.unwrap();
    futures_util::future::join_all((1..=8).map(upload)).await;
    let last = std::fs::read(&path).unwrap();
    assert!(last == [last[0]; 100_000], "uploads at the same moment have mixed");
    let mut names = std::fs::read_dir(path.parent().unwrap()).unwrap().map(|entry| entry.unwrap().file_name());
    assert!(!names.any(|name| name.to_string_lossy().contains("upload")), "a draft is left");
}

#[tokio::test]
async fn a_copy_into_a_sandbox_replaces_files_only_when_it_is_complete() {
    let (rig, id) = sandbox().await;
    let home = rig.machine.containers()[&id].home.path().to_owned();
    let make =
        "mkdir -p sent/app/new work/app; seq 100000 >sent/app/file; touch sent/app/new/file; chmod 555 sent/app/new
        echo before >work/app/file; touch work/app/other; tar -cf sent.tar -C sent app";
    assert_eq!(run(&rig, &id, shell(make)).await.1, Exit::Code(0));
    let archive = std::fs::read(home.join("sent.tar")).unwrap();
    let copy = async |bytes: &[u8]| {
        let action = Some(v1::exec_start::Action::CopyTo("work".into()));
        let start = v1::ExecStart { target: id.clone(), action, ..Default::default() };
        let input = v1::ExecRequest { message: Some(v1::exec_request::Message::Input(bytes.to_vec())) };
        let responses = rig.sandboxes.exec(start, stream::iter([input]).boxed(), &owner("ann")).await.unwrap();
        let result = responses.try_collect::<Vec<_>>().await;
        eventually("the draft is gone", async || std::fs::read_dir(home.join("work")).unwrap().count() == 1).await;
        result.map(drop).map_err(|error| error.code)
    };
    assert_eq!(copy(&archive[..archive.len() / 2]).await, Err(ErrorCode::CopyFailed));
    assert_eq!(run(&rig, &id, shell("cd work/app; cat file; ls")).await.0, "before\nfile\nother\n");
    assert_eq!(copy(&archive).await, Ok(()));
    let after = run(&rig, &id, shell("cd work/app; tail -n 1 file; ls other new/*; stat -c %a new")).await.0;
    assert_eq!(after, "100000\nnew/file\nother\n555\n");
}

#[tokio::test]
async fn port_clients_cannot_exhaust_the_owners_connections() {
    let (rig, id) = sandbox().await;
    let application = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let connect_client = async || {
        let mut agent = rig.agent(&id).await.unwrap();
        agent.call(&Request::Connect(application.local_addr().unwrap().port())).await.map(|_| agent)
    };
    let mut clients = Vec::new();
    for _ in 0..64 {
        clients.push((connect_client().await.unwrap(), application.accept().await.unwrap()));
    }
    assert!(matches!(connect_client().await, Err(AgentError::Failed(Failure::Busy(_)))));
    assert_eq!(run(&rig, &id, shell("echo mine")).await.0, "mine\n");
    clients.pop();
    eventually("a visitor is let in", async || connect_client().await.is_ok()).await;
}

#[tokio::test]
async fn a_sandbox_has_a_limited_number_of_connections() {
    let (rig, id) = sandbox().await;
    let mut open = futures_util::future::try_join_all((0..128).map(|_| rig.agent(&id))).await.unwrap();
    assert_eq!(rig.agent(&id).await.unwrap_err().code, ErrorCode::RequestTooLarge);
    open.pop();
    rig.agent(&id).await.unwrap();
}

#[tokio::test]
async fn a_malicious_agent_cannot_exhaust_memory_or_inject_terminal_escapes() {
    let reply_to = async |bytes: &[u8]| {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut agent = Agent::new(TcpStream::connect(listener.local_addr().unwrap()).await.unwrap(), None);
        let (mut malicious_agent, _) = listener.accept().await.unwrap();
        malicious_agent.write_all(bytes).await.unwrap();
        tokio::time::timeout(Duration::from_secs(20), agent.reply()).await.unwrap()
    };
    // A 4 GiB frame, a frame whose list claims as many items, an unknown message, and an empty frame.
    for bytes in [&[255; 4][..], &[0, 0, 0, 9, 6, 0, 0, 0, 1, 255, 255, 255, 255], &[0, 0, 0, 1, 99], &[0; 4]] {
        assert!(matches!(reply_to(bytes).await, Err(AgentError::Broken(_))), "{bytes:?}");
    }
    let loud = wire::encode(&Reply::Failed(Failure::Other("\x1b[2J\n".repeat(10_000)))).unwrap();
    let text = failure(reply_to(&loud).await).text().to_owned();
    assert!(text.len() == 500 && !text.contains(char::is_control), "{text:?}");
}

/// The code in a sandbox can replace its agent, so the daemon may receive any reply.
#[test]
fn fuzz_agent_messages() {
    fn round_trip<T: wire::Wire>(body: &[u8]) {
        let again = |body: &[u8]| wire::encode(&wire::decode::<T>(body)?);
        if let Ok(frame) = again(body) {
            assert_eq!(again(&frame[4..]).unwrap(), frame);
        }
    }
    let replies = [Reply::Started(7), Reply::Data(b"data".to_vec()), Reply::Failed(Failure::Other("text".into()))];
    jaco_fuzz::fuzz(replies.map(|reply| wire::encode(&reply).unwrap().split_off(4)), |body| {
        round_trip::<Reply>(body);
        round_trip::<jaco_sandbox_agent::Request>(body);
    });
}
