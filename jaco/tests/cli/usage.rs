//! Tests command-line usage errors, and commands that users know from Docker Compose and kubectl.

use jaco_proto::v1::{Deployment, DeploymentStatus, ReplicaState};

use crate::fake::{Fake, state};
use crate::run::{CommandResult, jaco, jaco_at, run};

const COMPOSE: &str = "services:\n  web:\n    image: web:1\n";

/// Creates a directory named `My Shop` with these files, inside its own temporary directory.
fn project_dir(files: &[(&str, &str)]) -> (tempfile::TempDir, std::path::PathBuf) {
    let parent = tempfile::tempdir().unwrap();
    let project_dir = parent.path().join("My Shop");
    std::fs::create_dir(&project_dir).unwrap();
    for (name, text) in files {
        let path = project_dir.join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    }
    (parent, project_dir)
}

/// Invalid command lines, each with its exit code and parts of its error message.
///
/// The directory contains `compose.yml`, `blog/compose.yml`, `blog/jaco.yaml`, `empty/`, `pod.yml`, `wrong/jaco.yaml`
/// (a compose file), `twice/jaco.yaml` with a duplicate key, `named.yml` with an invalid name, and `broken.yml`. The
/// deployment `shop` is running with the service `web`.
const INVALID_COMMANDS: &[(&str, i32, &[&str])] = &[
    ("", 2, &["missing command", "jaco help"]),
    ("frobnicate", 2, &["unknown command `jaco frobnicate`", "jaco help"]),
    ("aply", 2, &["did you mean `jaco apply`?"]),
    ("lgos shop", 2, &["did you mean `jaco logs`?"]),
    ("node lsit", 2, &["did you mean `jaco node list`?"]),
    ("node remov n1", 2, &["unknown command `jaco node remov`", "jaco node --help"]),
    ("stack deploy -c compose.yml shop", 2, &["`jaco apply` to deploy a compose file"]),
    ("create -f compose.yml", 2, &["`jaco apply`"]),
    ("rm shop", 2, &["`jaco delete <deployment>`", "volumes are kept"]),
    ("describe shop", 2, &["`jaco get deployment <deployment>`"]),
    ("config", 2, &["`jaco validate`"]),
    ("build", 2, &["`jaco apply --build`"]),
    ("rollout undo shop", 2, &["`jaco rollback <deployment>`"]),
    ("get nodes", 2, &["`jaco node list`"]),
    ("get svc", 2, &["`jaco get replicas`"]),
    ("apply --wiat", 2, &["unknown option --wiat", "did you mean --wait?"]),
    ("apply --frob", 2, &["unknown option --frob", "`jaco apply --help`"]),
    ("restart shop --build", 2, &["only `jaco apply` builds"]),
    ("apply -n prod", 2, &["no namespaces"]),
    ("backup configure --time-zone UTC", 2, &["requires one of --every <DURATION>, --at <HH:MM>"]),
    ("apply --exit-code", 2, &["requires --dry-run"]),
    ("apply compose.yml pod.yml", 2, &["\"pod.yml\"", "`-f`"]),
    ("apply --timeout 5", 2, &["\"5\" is not a duration", "30s"]),
    ("status -o xml", 2, &["xml", "json"]),
    ("logs", 2, &["requires <DEPLOYMENT", "`jaco logs myshop`"]),
    ("down", 2, &["project in this directory (myshop)", "`jaco delete myshop`"]),
    ("logs shop web", 2, &["`jaco logs shop/web`"]),
    ("logs purge shop hunter2", 2, &["never from an argument"]),
    ("status shop web", 2, &["`jaco status shop/web`"]),
    ("logs shop/", 2, &["deployment/service"]),
    ("get replica", 2, &["requires <REPLICA>", "`jaco get replicas`"]),
    ("node drain", 2, &["requires <HOSTNAME>", "`jaco node list`"]),
    ("logs web", 4, &["no deployment or replica named web", "`jaco logs shop/web`"]),
    ("logs shopp", 4, &["named shopp", "`jaco get deployments`", "--source"]),
    ("up web", 3, &["no such file or directory: `web`", "as a whole"]),
    ("apply compose.yaml", 3, &["no such file or directory: `compose.yaml`"]),
    ("apply empty", 3, &["nothing to deploy in `empty`", "docker-compose.yml"]),
    ("validate empty/", 3, &["nothing to deploy in `empty/`"]),
    ("apply pod.yml", 3, &["`pod.yml` is a Kubernetes manifest", "compose files"]),
    ("apply wrong", 3, &["`wrong/jaco.yaml` looks like a compose file", "rename it"]),
    ("apply -f blog -f blog/jaco.yaml -f wrong/other.yaml", 3, &["separate deployments"]),
    ("apply -f -", 3, &["standard input is not supported"]),
    ("apply -f https://example.org/compose.yml", 3, &["download it first"]),
    ("apply broken.yml", 3, &["broken.yml:3"]),
    ("apply compose.yml --compose nope.yml", 3, &["nope.yml"]),
    ("apply twice", 3, &["jaco.yaml:2:1", "duplicate key"]),
    ("apply twice -p second", 3, &["jaco.yaml:2:1", "duplicate key"]),
    ("apply named.yml", 3, &["named.yml:1:7", "`name` is not a valid deployment name"]),
];

#[test]
fn each_invalid_command_gets_a_one_line_error_with_a_hint() {
    let (_parent, project_dir) = project_dir(&[
        ("compose.yml", COMPOSE),
        ("blog/compose.yml", COMPOSE),
        ("blog/jaco.yaml", "deployment: blog\n"),
        ("empty/readme", ""),
        ("pod.yml", "apiVersion: v1\nkind: Pod\n---\napiVersion: v1\nkind: Pod\n"),
        ("wrong/jaco.yaml", COMPOSE),
        ("wrong/other.yaml", "deployment: other\n"),
        ("twice/jaco.yaml", "deployment: twice\ndeployment: twice\n"),
        ("broken.yml", "services:\n  web: [\n"),
        ("named.yml", "name: a b\nservices: {web: {image: web:1}}\n"),
    ]);
    let fake = Fake::start();
    fake.script.change(state(DeploymentStatus::Active, ReplicaState::Running));
    for (line, code, parts) in INVALID_COMMANDS {
        let words: Vec<&str> = line.split_whitespace().collect();
        let end = run(jaco_at(&fake.socket(), &words).current_dir(&project_dir));
        assert_eq!((end.code, end.stdout.as_str()), (*code, ""), "jaco {line}: {end:?}");
        // Without arguments, `jaco` also prints its help.
        let errors: Vec<&str> =
            end.stderr.lines().filter(|line| !words.is_empty() || line.starts_with("Error")).collect();
        let [error] = errors.as_slice() else { panic!("jaco {line}: {end:?}") };
        assert!(error.starts_with("Error: "), "jaco {line}: {error}");
        for part in *parts {
            assert!(error.contains(part), "jaco {line}: {part:?} in {error}");
        }
    }
    assert!(fake.script.applied.lock().unwrap().is_none(), "nothing of this was applied");
}

fn apply(fake: &Fake, project_dir: &std::path::Path, arguments: &[&str]) -> CommandResult {
    run(jaco_at(&fake.socket(), &[&["apply"], arguments].concat()).current_dir(project_dir))
}

fn sent(fake: &Fake) -> (String, String) {
    let request = fake.script.applied.lock().unwrap().take().unwrap();
    (request.jaco_yaml, request.compose_yaml)
}

#[test]
fn lone_compose_file_is_deployed_under_its_name_or_its_directory_name() {
    let fake = Fake::start();
    for name in ["compose.yml", "compose.yaml", "docker-compose.yml", "docker-compose.yaml"] {
        let (_parent, project_dir) = project_dir(&[(name, COMPOSE)]);
        let end = apply(&fake, &project_dir, &[]);
        assert_eq!((end.code, end.stderr.lines().count()), (0, 1), "{end:?}");
        assert!(end.stderr.contains("named myshop after its directory"), "{end:?}");
        assert_eq!(
            sent(&fake),
            ("deployment: \"myshop\"\n".to_owned(), format!("{COMPOSE}# x-jaco-reading: compose\n")),
            "{name}"
        );
    }
    let named = format!("name: ${{PROJECT:-blog}}\n{COMPOSE}");
    let (parent, project_dir) = project_dir(&[("stack.yml", &named), (".env", "PROJECT=news\n")]);
    for (directory, arguments) in [
        (project_dir.as_path(), &["stack.yml"][..]),
        (project_dir.as_path(), &["-f", "./stack.yml"]),
        (parent.path(), &["My Shop/stack.yml"]),
        (project_dir.as_path(), &["--compose", "stack.yml"]),
    ] {
        let end = apply(&fake, directory, arguments);
        let notes = ["is named", "using the deployment name", "no effect"];
        assert!(end.code == 0 && !notes.iter().any(|note| end.stderr.contains(note)), "{end:?}");
        let (jaco, compose) = sent(&fake);
        assert_eq!(jaco, "deployment: \"news\"\n", "{arguments:?}");
        assert!(compose.contains("name: news"), "{compose}");
    }
    let end = run(jaco(&["validate", "stack.yml"]).current_dir(&project_dir));
    assert_eq!((end.code, end.stdout.as_str()), (0, ""), "{end:?}");
}

#[test]
fn directory_is_applied_with_its_jaco_yaml_override_and_extra_files() {
    let fake = Fake::start();
    let jaco = "deployment: blog\n";
    let (parent, project_dir) = project_dir(&[
        ("jaco.yaml", jaco),
        ("compose.yml", COMPOSE),
        ("compose.override.yml", "services: {web: {hostname: over}}\n"),
        ("prod.yml", "services: {web: {hostname: prod}}\n"),
    ]);
    for (directory, arguments, hostname) in [
        (project_dir.as_path(), &[][..], Some("over")),
        (project_dir.as_path(), &["."], Some("over")),
        (project_dir.as_path(), &["jaco.yaml"], Some("over")),
        (parent.path(), &["My Shop/"], Some("over")),
        (project_dir.as_path(), &["-f", "compose.yml", "-f", "prod.yml"], Some("prod")),
        // As in Docker Compose, naming a file disables the override file. The routes in jaco.yaml still apply.
        (project_dir.as_path(), &["compose.yml"], None),
    ] {
        let end = apply(&fake, directory, arguments);
        assert_eq!(end.code, 0, "{arguments:?}: {end:?}");
        let (sent_jaco, compose) = sent(&fake);
        assert_eq!(sent_jaco, jaco, "{arguments:?}");
        for name in ["over", "prod"] {
            assert_eq!(compose.contains(name), hostname == Some(name), "{arguments:?}: {compose}");
        }
    }
    // `--strict` applies to the content of the files, not to which files are selected.
    assert_eq!(apply(&fake, &project_dir, &["compose.yml", "--strict"]).code, 0);
}

#[test]
fn commands_of_compose_and_kubectl_work_as_well() {
    let fake = Fake::start();
    let mut status = state(DeploymentStatus::Active, ReplicaState::Running);
    status.deployments.push(Deployment { name: "blog".into(), ..status.deployments[0].clone() });
    fake.script.change(status);
    let (_parent, project_dir) = project_dir(&[("compose.yml", COMPOSE)]);
    let out = |line: &str| {
        let words: Vec<&str> = line.split_whitespace().collect();
        let end = run(jaco_at(&fake.socket(), &words).current_dir(&project_dir));
        assert_eq!(end.code, 0, "{line}: {end:?}");
        end.stdout
    };
    for (alias, command) in [
        ("up -d --remove-orphans", "apply"),
        ("down shop", "delete shop"),
        ("ls", "get deployments"),
        ("ps", "get replicas"),
        ("ps shop", "get replicas --deployment shop"),
        ("get pods -o json", "get replicas -o json"),
        ("help up", "apply -h"),
    ] {
        assert_eq!(out(alias), out(command), "{alias}");
    }
}

#[test]
fn a_shell_completes_commands_options_and_names() {
    let fake = Fake::start();
    let mut status = state(DeploymentStatus::Active, ReplicaState::Running);
    status.deployments[0].services = vec!["web".into(), "db".into()];
    fake.script.change(status);
    let complete = |line: &str, socket: &std::path::Path| {
        let words: Vec<&str> = line.split(' ').collect();
        let mut command = jaco_at(socket, &[&["--"], words.as_slice()].concat());
        let index = (words.len() - 1).to_string();
        let end = run(command.env("JACO_COMPLETE", "bash").env("_CLAP_COMPLETE_INDEX", index).env("_CLAP_IFS", "\n"));
        assert_eq!((end.code, end.stderr.as_str()), (0, ""), "{line}: {end:?}");
        end.stdout.lines().map(str::to_owned).collect::<Vec<_>>()
    };
    let socket = fake.socket();
    assert_eq!(complete("jaco rollb", &socket), ["rollback"]);
    assert_eq!(complete("jaco apply --dry", &socket), ["--dry-run"]);
    assert_eq!(complete("jaco delete ", &socket), ["shop"]);
    assert_eq!(complete("jaco logs shop", &socket), ["shop", "shop/web", "shop/db", "shop-web-0"]);
    assert_eq!(complete("jaco get replica s", &socket), ["shop-web-0"]);
    assert_eq!(complete("jaco node drain n", &socket), ["n1"]);
    let none = std::path::Path::new("/nonexistent/jaco.sock");
    assert_eq!(complete("jaco delete s", none), [""; 0]);
    let meant = format!("jaco --socket {} delete s", socket.display());
    assert_eq!(complete(&meant, none), ["shop"], "the cluster that the line names");
    *fake.script.hangs.lock().unwrap() = true;
    assert_eq!(complete("jaco logs", &socket), ["logs"], "nobody is asked for a command");
}

#[test]
fn down_with_the_compose_volume_flag_notes_that_volumes_are_kept() {
    let fake = Fake::start();
    let end = run(&mut jaco_at(&fake.socket(), &["down", "-v", "shop"]));
    assert!(end.code == 0 && end.stderr.contains("Named volumes are kept"), "{end:?}");
}
