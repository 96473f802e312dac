//! Tests builds end to end, with a fake `docker` script that runs each Dockerfile in a shell.

use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::StreamExt;
use jaco_proto::v1::build_request::Message;
use jaco_types::{
    AdditionalContext, BuildContext, BuildSpec, ContextContent, ContextEntry, ErrorCode, SecretSource, context_digest,
    files_digest,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::*;
use crate::Login;

const DEADLINE: Duration = Duration::from_secs(30);
const POLICY: RequiredFeatures = RequiredFeatures { source_policy: true, named_contexts: false };
/// A step that never finishes and has a child process, like the buildx plugin.
const ENDLESS: &str = "sleep 600 & echo pid $!; wait";

struct Node {
    builder: Builder,
    dir: tempfile::TempDir,
}

/// What the client observed during a build.
#[derive(Debug)]
struct Seen {
    has_waited: bool,
    wanted: Vec<String>,
    output: Vec<String>,
    result: Result<String, UserError>,
}

fn name(text: &str) -> DeploymentName {
    DeploymentName::new(text).unwrap()
}

fn job(deployment: &str) -> Job {
    Job {
        deployment: name(deployment),
        build: BuildSpec::default(),
        architecture: "amd64".into(),
        bases: Default::default(),
        base_references: Default::default(),
        secrets: Default::default(),
        logins: Vec::new(),
        pull: false,
        denied_repositories: Default::default(),
    }
}

/// A text that starts with `->` is a link target, and `/` is a directory.
fn entry(&(path, text): &(&str, &str)) -> ContextEntry {
    let content = match text.strip_prefix("->") {
        Some(target) => ContextContent::Link(target.into()),
        None if text == "/" => ContextContent::Directory,
        None => ContextContent::File { bytes: text.len() as u64, digest: Sha256::digest(text).into() },
    };
    ContextEntry { path: path.into(), mode: 0o750, content }
}

impl Node {
    fn new(change: impl FnOnce(&mut Options)) -> Node {
        let dir = tempfile::tempdir().unwrap();
        let [directory, private, socket] = ["builds", "private", "docker.sock"].map(|name| dir.path().join(name));
        let mut options = Options::new(Hostname::new("node-a").unwrap(), directory, private, socket);
        options.search_path = concat!(env!("CARGO_MANIFEST_DIR"), "/testdata:/usr/bin:/bin").into();
        change(&mut options);
        Node { builder: Builder::new(options), dir }
    }

    async fn build(&self, job: Job, files: &[(&str, &str)]) -> Seen {
        self.build_with(job, files, |data| Some(data.to_vec()), |_| true).await
    }

    /// `sent` may alter or withhold the data. The client disconnects when `stays` returns false for an output line.
    async fn build_with(
        &self,
        job: Job,
        files: &[(&str, &str)],
        sent: fn(&[u8]) -> Option<Vec<u8>>,
        stays: impl Fn(&str) -> bool,
    ) -> Seen {
        let ((input, mut messages), (events, mut responses)) = (mpsc::unbounded_channel(), mpsc::channel(4));
        let messages = futures_util::stream::poll_fn(move |context| messages.poll_recv(context)).boxed();
        let building = async move {
            let store = |tag| async { Ok(ImageInfo { digest: tag, architectures: ["amd64".to_owned()].into() }) };
            self.builder.build(job, (messages, &events), store).await
        };
        let client = async move {
            let send = |message| drop(input.send(v1::BuildRequest { message: Some(message) }));
            let (mut has_waited, mut wanted, mut output) = (false, Vec::new(), Vec::new());
            while let Some(event) = responses.recv().await {
                match event.unwrap().event.unwrap() {
                    Event::Waiting(_) => has_waited = true,
                    Event::Ready(_) | Event::AdditionalContext(_) => {
                        let entries = files.iter().map(|file| (&entry(file)).into()).collect();
                        send(Message::Listing(v1::ContextListing { entries, is_last: true }));
                    }
                    Event::Wanted(list) => {
                        let files = list.entries.iter().map(|index| files[*index as usize]);
                        wanted = files.clone().map(|(path, _)| path.to_owned()).collect();
                        let data = String::from_iter(files.map(|(_, text)| text));
                        data.as_bytes().chunks(1000).filter_map(sent).map(Message::Data).for_each(send);
                    }
                    Event::Output(line) => {
                        output.push(line);
                        if !stays(output.last().unwrap()) {
                            break;
                        }
                    }
                    Event::Built(_) => panic!("the caller sends the ticket"),
                }
            }
            (has_waited, wanted, output)
        };
        let both = tokio::time::timeout(DEADLINE, async { tokio::join!(building, client) });
        let (result, (has_waited, wanted, output)) = both.await.unwrap();
        Seen { has_waited, wanted, output, result }
    }

    fn calls(&self) -> String {
        fs::read_to_string(self.dir.path().join("calls")).unwrap()
    }

    fn count(&self, dir: &str) -> usize {
        fs::read_dir(self.dir.path().join(dir)).unwrap().count()
    }
}

/// Waits for the process whose ID [`ENDLESS`] printed to exit.
async fn assert_killed(seen: &Seen) {
    let stat = format!("/proc/{}/stat", seen.output[0].strip_prefix("pid ").unwrap());
    let gone = async {
        while fs::read_to_string(&stat).is_ok_and(|stat| !stat.contains(") Z ")) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(DEADLINE, gone).await.expect("the step still runs");
}

#[tokio::test]
async fn the_builder_gets_the_context_and_the_ticket_gives_the_image_to_its_deployment_only() {
    let (node, long) = (Node::new(|_| {}), format!("a/{}", "n".repeat(200)));
    let files = [
        ("Dockerfile", "cat a/n*; echo; stat -c '%a %s' empty; readlink link"),
        ("a", "/"),
        (&long, "text"),
        ("empty", ""),
        ("link", "->/nowhere"),
    ];
    let seen = node.build(job("shop"), &files).await;
    assert_eq!(seen.output, ["text", "750 0", "/nowhere"]);
    let ticket = seen.result.unwrap();
    let result = node.builder.result(&name("shop"), &ticket);
    let listed = context_digest(&Vec::from_iter(files.iter().map(entry)));
    assert_eq!(result.fingerprint, BuildSpec::default().fingerprint(&listed, "amd64", &Default::default()));
    assert!(node.calls().ends_with(&format!("image rm {}\n", result.digest)), "{}", node.calls());
    assert_eq!(node.builder.result(&name("blog"), &ticket), Default::default());
}

#[tokio::test]
async fn only_changed_files_are_uploaded_and_each_deployment_has_its_own_caches() {
    let (node, large) = (Node::new(|_| {}), "x".repeat(2500));
    let files = |text| [("Dockerfile", "cat b"), ("a", &*large), ("b", text), ("copy", &*large)];
    assert_eq!(node.build(job("shop"), &files("one")).await.wanted, ["Dockerfile", "a", "b"]);
    let second = node.build(job("shop"), &files("two")).await;
    assert_eq!((second.wanted, second.output), (vec!["b".to_owned()], vec!["two".to_owned()]));
    assert_eq!(node.builder.status(&name("blog"), RequiredFeatures::default()).await.last_build_ms, 0);
    assert_eq!(node.build(job("blog"), &files("two")).await.wanted, ["Dockerfile", "a", "b"]);
    assert!(node.builder.status(&name("blog"), RequiredFeatures::default()).await.last_build_ms > 0);
    let calls = node.calls();
    let namespaces = Vec::from_iter(calls.split(' ').filter(|word| word.contains(BuildSpec::CACHE_NAMESPACE)));
    assert!(namespaces[0] == namespaces[1] && namespaces[1] != namespaces[2], "{namespaces:?}");
}

#[tokio::test]
async fn cached_files_stay_within_the_quota() {
    let node = Node::new(|options| options.quota_bytes = 4 * 4096);
    let wanted =
        async |deployment, text| node.build(job(deployment), &[("Dockerfile", "true"), ("a", text)]).await.wanted.len();
    assert_eq!([wanted("a", "1").await, wanted("b", "1").await, wanted("a", "2").await], [2, 2, 1]);
    assert_eq!(wanted("a", "1").await, 1, "a file goes when its context no longer has it");
    assert_eq!([wanted("c", "1").await, wanted("a", "1").await, wanted("b", "1").await], [2, 0, 2]);
    assert_eq!(node.count("builds/contexts"), 2);
}

#[tokio::test]
async fn secrets_and_credentials_are_in_files_only_while_the_build_runs() {
    let (node, mut job) = (Node::new(|_| {}), job("shop"));
    job.build.secrets.insert("npm".into(), SecretSource::Environment("NPM".into()));
    job.secrets.insert("npm".into(), b"hidden".to_vec());
    job.logins.push(Login { registry: "r.test".into(), username: "ci".into(), password: "word".to_owned().into() });
    let script = "cd $DOCKER_CONFIG; cat secret-0; echo; grep -c r.test config.json; stat -c %a .; env | grep -c CARGO";
    let seen = node.build(job, &[("Dockerfile", script)]).await;
    assert_eq!(seen.output, ["hidden", "1", "700", "0"]);
    assert!(!node.calls().contains("hidden"));
    assert_eq!(node.count("private"), 0);
}

#[tokio::test]
async fn a_failed_step_gives_its_reason_and_last_lines() {
    let script = "seq 100; echo 'ERROR: failed to solve: exit code: 3' >&2; echo; exit 1";
    let error = Node::new(|_| {}).build(job("shop"), &[("Dockerfile", script)]).await.result.unwrap_err();
    assert_eq!((error.code, &*error.message), (ErrorCode::BuildFailed, "failed to solve: exit code: 3"));
    assert!(error.details["output"].starts_with("63\n64\n"), "{error:?}");
}

#[tokio::test]
async fn wrong_missing_and_damaged_files_are_never_built() {
    let node = Node::new(|options| options.client_idle_timeout = Duration::from_millis(200));
    let files = [("Dockerfile", "echo built")];
    let idle = node.build_with(job("shop"), &files, |_| None, |_| true).await.result.unwrap_err();
    assert!(idle.message.contains("the client sent nothing"), "{idle:?}");
    let wrong = node.build_with(job("shop"), &files, |data| Some(data.to_ascii_uppercase()), |_| true).await;
    assert_eq!(wrong.result.unwrap_err().code, ErrorCode::DigestMismatch);
    assert!(node.build(job("shop"), &[("other", "x")]).await.result.unwrap_err().message.contains("no file"));
    assert!(!node.calls().contains("\nbuild "));

    node.build(job("shop"), &files).await.result.unwrap();
    let kept = fs::read_dir(node.dir.path().join("builds/contexts")).unwrap().next().unwrap().unwrap().path();
    fs::write(kept.join(hex::encode(Sha256::digest("echo built"))), "echo wrong").unwrap();
    let restarted = Node::new(|options| options.directory = node.dir.path().join("builds"));
    let seen = restarted.build(job("shop"), &files).await;
    assert_eq!((seen.wanted, seen.output), (vec!["Dockerfile".to_owned()], vec!["built".to_owned()]));
}

#[tokio::test]
async fn build_is_killed_when_its_client_disconnects_and_the_next_one_starts() {
    let node = Node::new(|_| {});
    let (first, second) = tokio::join!(
        biased;
        node.build_with(job("shop"), &[("Dockerfile", ENDLESS)], |data| Some(data.to_vec()), |_| false),
        node.build(job("blog"), &[("Dockerfile", "true")]),
    );
    assert_killed(&first).await;
    assert!(first.result.is_err() && second.has_waited && second.result.is_ok(), "{first:?} {second:?}");
    assert_eq!((node.count("private"), node.count("builds/tags")), (0, 0));
}

#[tokio::test]
async fn a_build_is_killed_when_memory_runs_short() {
    static IS_SHORT: AtomicBool = AtomicBool::new(false);
    let node = Node::new(|options| {
        options.memory = || {
            let available_bytes = if IS_SHORT.load(Ordering::Relaxed) { 100 << 20 } else { 1 << 30 };
            Some(Memory { total_bytes: 4 << 30, available_bytes })
        };
    });
    let eat = |_: &str| !IS_SHORT.swap(true, Ordering::Relaxed);
    let seen = node.build_with(job("shop"), &[("Dockerfile", ENDLESS)], |data| Some(data.to_vec()), eat).await;
    assert_killed(&seen).await;
    assert_eq!(seen.result.unwrap_err().details["limit"], "memory");
}

#[tokio::test]
async fn a_build_that_never_ends_is_stopped() {
    let node = Node::new(|options| options.build_timeout = Duration::from_millis(200));
    let seen = node.build(job("shop"), &[("Dockerfile", ENDLESS)]).await;
    assert_eq!(seen.result.unwrap_err().details["limit"], "time");
}

#[tokio::test]
async fn node_reports_why_it_cannot_build() {
    let node = Node::new(|options| options.search_path = options.directory.clone().into());
    assert!(
        node.builder.status(&name("shop"), RequiredFeatures::default()).await.problem.contains("install docker-cli")
    );
    assert_eq!(
        UserError::from(crate::reserve::check_disk(node.dir.path(), u64::MAX).unwrap_err()).code,
        ErrorCode::DiskFull
    );
}

#[tokio::test]
async fn docker_that_would_ignore_the_source_policy_builds_nothing() {
    let (node, closed_repositories) = (Node::new(|_| ()), ["r.test/blog".to_owned()].into());
    assert!(node.builder.status(&name("shop"), POLICY).await.problem.contains("Docker 25"));
    let seen = node
        .build(Job { denied_repositories: closed_repositories, ..job("shop") }, &[("Dockerfile", "echo built")])
        .await;
    assert_eq!((seen.result.unwrap_err().code, seen.output.len()), (ErrorCode::BuildFailed, 0));
}

#[tokio::test]
async fn additional_context_has_its_own_directory_and_needs_docker_23() {
    let job = || {
        let mut job = job("shop");
        let directory = AdditionalContext::Files(BuildContext::Directory(".".into()));
        job.build.additional_contexts.insert("lib".into(), directory);
        job
    };
    let script = r#"cat "$(grep -o 'context=lib=[^ ]*' ../calls | tail -n 1 | cut -d = -f 3)/a""#;
    let files = [("Dockerfile", script), ("a", "text")];
    let old = Node::new(|_| ()).build(job(), &files).await.result.unwrap_err();
    assert!(old.message.contains("Docker 23"), "{old:?}");

    let (node, _engine) = node_with_engine("23.0.0", "1.42");
    let seen = node.build(job(), &files).await;
    assert_eq!(seen.output, ["text"]);
    let listed = context_digest(&files.each_ref().map(entry));
    let expected = job().fingerprint(&files_digest(&listed, [&*listed]));
    assert_eq!(node.builder.result(&name("shop"), &seen.result.unwrap()).fingerprint, expected);
    let link = node.build(job(), &[("Dockerfile", "echo built"), ("etc", "->/etc")]).await;
    assert_eq!((link.result.unwrap_err().code, link.output.len()), (ErrorCode::ProjectFileInvalid, 0));
}

/// Returns a node with this Docker CLI version, whose fake daemon reports the API version in the file `api`.
fn node_with_engine(program: &str, api: &str) -> (Node, JoinSet<()>) {
    let node = Node::new(|options| {
        options.search_path = format!("{}:/usr/bin:/bin", options.docker_socket.with_file_name("bin").display()).into();
    });
    let api_file = node.dir.path().join("api");
    fs::write(&api_file, api).unwrap();
    install_cli(&node, program);
    let listener = tokio::net::UnixListener::bind(node.dir.path().join("docker.sock")).unwrap();
    let mut engine = JoinSet::new();
    engine.spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let api = fs::read_to_string(&api_file).unwrap();
            assert!(stream.read(&mut [0; 1024]).await.unwrap() > 0);
            let response = format!("HTTP/1.1 200 OK\r\napi-version: {api}\r\ncontent-length: 2\r\n\r\nOK");
            stream.write_all(response.as_bytes()).await.unwrap();
        }
    });
    (node, engine)
}

/// Copies the script in a child process. A file that this process writes may still be open in another test's child, and
/// could then not be executed.
fn install_cli(node: &Node, version: &str) {
    let script = r#"mkdir -p bin; sed "s/20.10.24/$1/" "$2" >new; chmod +x new; mv new bin/docker"#;
    let mut shell = std::process::Command::new("sh");
    shell.args(["-ec", script, "sh", version, concat!(env!("CARGO_MANIFEST_DIR"), "/testdata/docker")]);
    assert!(shell.current_dir(node.dir.path()).status().unwrap().success());
}

/// On a busy node, starting the CLI can take longer than the requesting node waits.
#[tokio::test]
async fn status_for_a_scoped_token_uses_the_cached_cli_lookup() {
    let (node, _engine) = node_with_engine("28.5.1", "1.51");
    assert_eq!(node.builder.status(&name("shop"), RequiredFeatures::default()).await.problem, "");
    let calls = node.calls();
    assert_eq!((node.builder.status(&name("shop"), POLICY).await.problem, node.calls()), (String::new(), calls));
}

#[tokio::test]
async fn docker_daemon_or_cli_downgrade_is_detected() {
    let (node, _engine) = node_with_engine("25.0.0", "1.44");
    let problem = async || node.builder.status(&name("shop"), POLICY).await.problem;
    assert_eq!(problem().await, "");
    fs::write(node.dir.path().join("api"), "1.43").unwrap();
    assert!(problem().await.contains("Docker 25"));
    fs::write(node.dir.path().join("api"), "1.100").unwrap();
    assert_eq!(problem().await, "");
    install_cli(&node, "24.0.9");
    assert!(problem().await.contains("Docker 25"));
}

#[tokio::test]
async fn denied_base_image_and_missing_git_come_with_advice() {
    let node = Node::new(|_| ());
    for (message, ending) in [
        ("unexpected status: 401 Unauthorized", "`jaco registry login`"),
        (r#"exec: "git": executable file not found"#, "install git on that node"),
        ("exit code: 1", "exit code: 1"),
    ] {
        let step = format!("echo 'ERROR: {message}'; exit 1");
        let error = node.build(job("shop"), &[("Dockerfile", &step)]).await.result.unwrap_err();
        assert!(error.message.ends_with(ending), "{error}");
    }
}

#[tokio::test]
async fn context_is_a_directory_in_which_each_content_has_its_own_timestamp() {
    let node = Node::new(|_| ());
    let step = "stat -c '%h %a' a copy empty d; readlink link; stat -c %y a b copy";
    let files =
        [("Dockerfile", step), ("a", "1"), ("b", "2"), ("copy", "1"), ("d", "/"), ("empty", ""), ("link", "->d")];
    let first = node.build(job("shop"), &files).await.output;
    assert_eq!(first[..5], ["1 750", "1 750", "1 750", "2 750", "d"]);
    assert!(first[5] != first[6] && first[5] == first[7], "{first:?}");
    assert_eq!(node.build(job("shop"), &files).await.output, first);
    assert!(!node.calls().contains("-- -\n") && !node.dir.path().join("builds/tree").exists());
}

#[test]
fn escaping_links_and_unsupported_modes_require_an_archive() {
    let suits = |text, mode| tree::can_materialize(&[ContextEntry { mode, ..entry(&("a", text)) }]);
    assert!(suits("x", 0o444) && suits("/", 0o755) && suits("->b/c", 0o777));
    for (text, mode) in [("->/etc", 0o777), ("->b/../..", 0o777), ("x", 0o4755), ("x", 0o044), ("/", 0o555)] {
        assert!(!suits(text, mode), "{text} {mode:o}");
    }
}

#[tokio::test]
async fn only_a_build_whose_layer_docker_lost_is_retried() {
    for (message, runs) in [("failed to prepare extraction snapshot", 2), ("exit code: 1", 1)] {
        let (node, step) =
            (Node::new(|_| ()), format!("test -e ../tried || {{ touch ../tried; echo 'ERROR: {message}'; exit 1; }}"));
        let seen = node.build(job("shop"), &[("Dockerfile", &step)]).await;
        assert_eq!((seen.result.is_ok(), node.calls().matches("\nbuild ").count()), (runs == 2, runs));
    }
}

#[tokio::test]
async fn cli_lookup_is_repeated_only_after_a_failure_or_without_a_daemon() {
    let (node, mut engine) = node_with_engine("20.10.24", "1.41");
    let searches = async |step| {
        node.build(job("shop"), &[("Dockerfile", step)]).await;
        node.calls().matches("info --format").count()
    };
    assert_eq!([searches("true").await, searches("false").await, searches("true").await], [1, 1, 2]);
    engine.shutdown().await;
    assert_eq!(searches("true").await, 3);
}
