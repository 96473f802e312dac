//! Tests the build contexts and secrets of small projects on disk.

use jaco_manifest::model::Options;
use jaco_manifest::{Disk, ProjectRequest, check};
use jaco_types::{ADDED_DOCKERFILE, ContextContent, ErrorCode};

use super::*;

/// Calls `inspect` with the project that `script` creates in the directory `p`. The project's service `a` has the given
/// keys.
fn with_project<T>(script: &str, keys: &str, inspect: impl FnOnce(Project<'_>) -> T) -> T {
    let dir = tempfile::tempdir().unwrap();
    let script = format!(
        "mkdir p; cd p; echo 'deployment: p' >jaco.yaml; echo 'services: {{a: {{{keys}}}}}' >compose.yml; \
         echo 'FROM scratch' >Dockerfile; printf '*.y*ml\\n.dockerignore\\n' >.dockerignore; {script}"
    );
    assert!(std::process::Command::new("sh").args(["-ec", &script]).current_dir(&dir).status().unwrap().success());
    let jaco_path = Some(format!("{}/p/jaco.yaml", dir.path().display()));
    let checked = check(&Disk::new("."), &ProjectRequest { jaco_path, ..Default::default() }, &Options::default());
    let (read, spec) = (checked.project.unwrap(), checked.resolution.spec.unwrap());
    inspect(Project {
        spec: &spec,
        directory: Path::new(&read.directory),
        variables: &read.variables,
        withheld: None,
        branch: None,
        checkout: None,
    })
}

fn context(script: &str, build: &str) -> Result<Arc<Context>, UserError> {
    let all = with_project(script, &format!("build: {build}"), |project| contexts(project, &BuildOptions::default()));
    Ok(all?.remove("a").unwrap().context.unwrap())
}

#[test]
fn a_context_has_the_files_that_docker_would_send_except_secrets() {
    let secret = "touch key; echo 'secrets: {key: {file: key}}' >>compose.yml";
    for (script, build, expected) in [
        ("mkdir -p a/b; touch a/b/c a.txt; ln -s /etc l; mkfifo pipe", ".", "Dockerfile a a/b a/b/c a.txt l"),
        ("mkdir -p a/b a/x; touch a/b/c a/b/d; printf 'a\\n!a/*/c' >>.dockerignore", ".", "Dockerfile a a/b a/b/c"),
        ("touch a; echo Dockerfile >>.dockerignore", ".", ".jaco.Dockerfile a"),
        ("touch a b; printf '*\\n!b' >Dockerfile.dockerignore", ".", ".jaco.Dockerfile b"),
        ("mkdir s; touch s/a s/.a", "{context: s, dockerfile: ../Dockerfile}", ".a .jaco.Dockerfile a"),
        ("mv Dockerfile dockerfile", ".", ".jaco.Dockerfile dockerfile"),
        ("rm Dockerfile", "{dockerfile_inline: FROM scratch}", ".jaco.Dockerfile"),
        (
            "mkdir ../.git; echo .git >../.dockerignore; rm .dockerignore",
            "{context: .., dockerfile: p/Dockerfile}",
            ".dockerignore p p/Dockerfile p/compose.yml p/jaco.yaml",
        ),
        (secret, "{secrets: [key]}", "Dockerfile"),
    ] {
        let context = context(script, build).unwrap();
        assert_eq!(Vec::from_iter(context.entries.iter().map(|entry| &*entry.path)).join(" "), expected, "{script}");
        if let Some(added) = context.entries.iter().find(|entry| entry.path == ADDED_DOCKERFILE) {
            assert!(std::io::read_to_string(context.open(added).unwrap()).unwrap().starts_with("FROM scratch"));
        }
    }
    assert_eq!(context("ln -s /etc l", ".").unwrap().entries[1].content, ContextContent::Link("/etc".into()));
}

#[test]
fn the_digest_depends_on_names_modes_and_contents_but_not_timestamps() {
    let digest = |script| context(script, ".").unwrap().digest.clone();
    assert_eq!(digest("echo 1 >a"), digest("echo 1 >a; touch -d 2001-01-01 a; touch ignored.yml"));
    let all = ["echo 1 >a", "echo 2 >a", "echo 1 >b", "echo 1 >a; chmod +x a", "ln -s 1 a", "mkdir a"].map(digest);
    assert_eq!(BTreeSet::from_iter(&all).len(), all.len());
}

#[test]
fn an_invalid_context_is_rejected_with_a_suggested_fix() {
    for (script, build, code, text) in [
        ("", "./missing", ErrorCode::ProjectFileInvalid, "no such file or directory; create it"),
        ("", "Dockerfile", ErrorCode::ProjectFileInvalid, "must be a directory"),
        ("rm Dockerfile", ".", ErrorCode::ProjectFileInvalid, "./Dockerfile: no such file or directory; create it"),
        ("", "..", ErrorCode::ProjectFileInvalid, "--allow-outside"),
        ("mv Dockerfile ..; ln -s ../Dockerfile", ".", ErrorCode::ProjectFileInvalid, "--allow-outside"),
        ("echo [ >>.dockerignore", ".", ErrorCode::ProjectFileInvalid, "line 3"),
        ("mkdir data; truncate -s 3G data/db", ".", ErrorCode::RequestTooLarge, "largest: data"),
    ] {
        let error = context(script, build).unwrap_err();
        assert!(error.code == code && error.message.contains(text), "{script} {build}: {error:?}");
    }
}

#[test]
fn a_service_with_an_image_is_built_only_on_request() {
    let count = |build: &str, all| {
        let choices = BuildOptions { all, ..Default::default() };
        with_project("", &format!("image: x, build: {build}"), |project| {
            contexts(project, &choices).map(|all| all.len())
        })
    };
    assert_eq!((count("./missing", false), count(".", true)), (Ok(0), Ok(1)));
    assert!(count("{ssh: [default]}", true).unwrap_err().message.contains("build.ssh"));
}

#[test]
fn build_secrets_may_total_exactly_the_limit() {
    for (second, is_allowed) in [(1, true), (2, false)] {
        let script = format!(
            "head -c {} /dev/zero >a; head -c {second} /dev/zero >b; echo 'secrets: {{a: {{file: a}}, b: {{file: b}}}}' \
             >>compose.yml",
            MAX_SECRET_BYTES - 1
        );
        let secrets = with_project(&script, "build: {secrets: [a, b]}", |project| {
            build_secrets(project, project.spec.services["a"].build.as_ref().unwrap(), &BuildOptions::default())
        });
        let error_code = secrets.err().map(|error| error.code);
        assert_eq!(error_code, (!is_allowed).then_some(jaco_types::ErrorCode::RequestTooLarge));
    }
}

#[test]
fn secrets_and_arguments_take_their_values_from_files_and_variables() {
    let secrets = |variables: &str| {
        let script = format!(
            "printf one >key; printf '{variables}' >.env; echo 'secrets: {{a: {{file: key}}, b: {{environment: B}}}}' \
             >>compose.yml"
        );
        with_project(&script, "build: {secrets: [a, {source: b, target: id}], args: [C]}", |project| {
            let build = project.spec.services["a"].build.as_ref().unwrap();
            assert_eq!(build.args["C"].reveal(), "three");
            build_secrets(project, build, &BuildOptions::default())
        })
    };
    let expected = [("a".to_owned(), b"one".to_vec()), ("id".to_owned(), b"two".to_vec())];
    assert_eq!(secrets("B=two\\nC=three"), Ok(expected.into()));
    assert!(secrets("C=three").unwrap_err().message.contains("-e B"));
}

#[test]
fn an_additional_context_is_filtered_separately_and_affects_the_digest() {
    let files = |more: &str| {
        let script = format!(
            "mkdir app lib; mv Dockerfile app; touch lib/a lib/b lib/key; echo b >lib/.dockerignore; \
             echo 'secrets: {{key: {{file: lib/key}}}}' >>compose.yml; {more}"
        );
        let build = "build: {context: app, secrets: [key], additional_contexts: {lib: lib}}";
        with_project(&script, build, |project| contexts(project, &BuildOptions::default()))
            .unwrap()
            .remove("a")
            .unwrap()
    };
    assert!(files("").additional["lib"].entries.iter().map(|entry| &entry.path).eq([".dockerignore", "a"]));
    assert_eq!(files("").digest(), files("echo ignored >lib/b").digest());
    assert_ne!(files("").digest(), files("echo changed >lib/a").digest());
}

#[test]
fn a_preview_finds_the_images_of_other_services_under_the_originals_names() {
    let script = "echo 'deployment: p--pr-1' >jaco.yaml; \
        printf 'FROM p-c\\nCOPY --from=p-a /a /\\nCOPY --from=p-b /b /\\n' >Dockerfile; \
        echo 'services: {a: {build: .}, b: {image: base, build: .}, c: {build: {dockerfile_inline: FROM x}}}' >compose.yml";
    let all = with_project(script, "", |project| contexts(project, &BuildOptions::default())).unwrap();
    let found = all["a"].base_image_services.iter().map(|(name, service)| format!("{name}={service}"));
    assert_eq!(Vec::from_iter(found), ["p-c=c"]);
}

#[test]
fn the_images_of_other_services_are_found_wherever_the_target_names_them() {
    for (dockerfile, build, expected) in [
        ("FROM base", "{}", "base=b"),
        ("FROM docker.io/library/base:latest", "{}", "docker.io/library/base:latest=b"),
        ("FROM x\nCOPY --from=p-c /a /\nRUN --mount=type=bind,from=base,target=/b true", "{}", "base=b p-c=c"),
        ("ARG A=ba\nARG B=\"${A}se\"\nFROM --platform=$BUILDPLATFORM ${B}", "{}", "base=b"),
        ("ARG A=x\nFROM $A", "{args: {A: base}}", "base=b"),
        ("ARG R\nFROM ${R}base", "{}", "base=b"),
        ("FROM base AS on-amd64\nFROM on-$TARGETARCH", "{}", "base=b"),
        ("FROM base\nFROM x\nCOPY --from=0 /a /", "{}", "base=b"),
        ("FROM other", "{additional_contexts: {other: 'docker-image://base'}}", "other=b"),
        ("FROM base", "{additional_contexts: {base: 'docker-image://other'}}", ""),
        ("FROM x AS one\nFROM base", "{target: one}", ""),
        ("FROM x AS Base\nFROM base", "{}", ""),
        ("FROM x\nRUN <<END\nfrom base import a\nEND", "{}", ""),
        ("FROM base:2\nCOPY --from=p-a /a /\nCOPY --from=pulled /a /", "{}", ""),
    ] {
        let script = format!(
            "printf '%s\\n' '{dockerfile}' >Dockerfile; echo \"services: {{a: {{build: {build}}}, \
             b: {{image: base, build: .}}, c: {{build: .}}, d: {{image: pulled}}}}\" >compose.yml"
        );
        let all = with_project(&script, "", |project| contexts(project, &BuildOptions::default())).unwrap();
        let found =
            Vec::from_iter(all["a"].base_image_services.iter().map(|(name, service)| format!("{name}={service}")));
        assert_eq!(found.join(" "), expected, "{dockerfile}");
    }
}
