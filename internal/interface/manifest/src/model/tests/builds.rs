//! Tests a service's `build` block.

use jaco_types::{AdditionalContext, BuildContext, BuildNetwork, BuildSpec, Dockerfile, SecretSource, ServiceName};

use super::{build_with, compose, lines, tags, web};
use crate::model::Options;
use crate::reading::keys::{BUILD, SupportStatus};

const SECRETS: &str = "secrets: {npm: {file: ./npmrc}, pip: {environment: PIP}, vault: {external: true}}";

fn text(build: &str) -> String {
    let secrets = if build.contains("secrets") { SECRETS } else { "" };
    format!("services: {{web: {{build: {build}}}}}\n{secrets}")
}

fn read(build: &str) -> BuildSpec {
    let (spec, diagnostics) = compose(&text(build));
    assert!(diagnostics.is_empty(), "{build}: {}", lines(&diagnostics));
    let spec = spec.unwrap();
    assert!(spec.secrets.is_empty(), "the secrets of a build are not stored");
    *spec.services["web"].build.clone().unwrap()
}

#[test]
fn every_supported_key_is_read() {
    let plain = BuildSpec::default;
    let sources = [("npm", SecretSource::File("./npmrc".into())), ("id", SecretSource::Environment("PIP".into()))];
    let contexts = [
        ("a", AdditionalContext::Files(BuildContext::Directory("../a".into()))),
        ("b", AdditionalContext::Files(BuildContext::Url("git://git.test/b".into()))),
        ("c:1", AdditionalContext::Image("c:2".into())),
        ("d", AdditionalContext::Service(ServiceName::new("base").unwrap())),
    ];
    let table = [
        (
            "additional_contexts",
            "[a=../a, 'b=git://git.test/b', 'c:1=docker-image://c:2', 'd=service:base']",
            BuildSpec { additional_contexts: contexts.map(|(name, value)| (name.to_owned(), value)).into(), ..plain() },
        ),
        ("context", "../a/./b/", BuildSpec { context: BuildContext::Directory("../a/b".into()), ..plain() }),
        ("dockerfile", "./a/../b/File", BuildSpec { dockerfile: Dockerfile::Path("b/File".into()), ..plain() }),
        (
            "dockerfile_inline",
            "FROM a",
            BuildSpec { dockerfile: Dockerfile::Inline("FROM a".to_owned().into()), ..plain() },
        ),
        ("target", "prod", BuildSpec { target: Some("prod".into()), ..plain() }),
        ("args", "[A=1, B]", BuildSpec { args: [("A".to_owned(), "1".to_owned().into())].into(), ..plain() }),
        ("labels", "{a: }", BuildSpec { labels: [("a".to_owned(), String::new())].into(), ..plain() }),
        ("network", "host", BuildSpec { network: BuildNetwork::Host, ..plain() }),
        ("pull", "true", BuildSpec { pull: true, ..plain() }),
        ("no_cache", "true", BuildSpec { no_cache: true, ..plain() }),
        (
            "secrets",
            "[npm, {source: pip, target: id}]",
            BuildSpec { secrets: sources.map(|(id, source)| (id.to_owned(), source)).into(), ..plain() },
        ),
    ];
    assert_eq!(table.len(), BUILD.keys.iter().filter(|key| key.status == SupportStatus::Supported).count());
    for (key, value, expected) in table {
        assert_eq!(read(&format!("{{{key}: {value}}}")), expected, "{key}");
    }
    assert_eq!((read("."), read("{}")), (plain(), plain()));
    let url = read("'github.com/a/b#v1:docker'").context;
    assert_eq!(url, BuildContext::Url("https://github.com/a/b.git#v1:docker".into()));
}

#[test]
fn unsupported_build_settings_are_rejected_by_name() {
    for (build, tag) in [
        ("{ssh: [default]}", "refused:build.ssh"),
        ("{privileged: true}", "refused:build.privileged"),
        ("{entitlements: [network.host]}", "refused:build.entitlements"),
        ("{privileged: true}", "refused:build.privileged"),
        ("{additional_contexts: {a: 'oci-layout:///etc'}}", "refused:build.context.scheme"),
        ("{additional_contexts: {'a=/etc': ../a}}", "validation_failed"),
        ("{additional_contexts: [a]}", "validation_failed"),
        ("{cache_from: [a]}", "note:build.cache_from"),
        ("{network: backend}", "refused:build.network.named"),
        ("'git@git.test:a/b.git'", "refused:build.context.scheme"),
        ("'file:///etc'", "refused:build.context.scheme"),
        ("'https://me:secret@git.test/a.git'", "refused:build.context.login"),
        ("{context: 'git://git.test/a', dockerfile: /etc/passwd}", "refused:build.dockerfile.with_url"),
        ("{context: 'git://git.test/a', dockerfile_inline: FROM a}", "refused:build.dockerfile.with_url"),
        ("{args: {BUILDKIT_CACHE_MOUNT_NS: other}}", "refused:build.args.cache_namespace"),
        ("{args: {'BUILDKIT_CACHE_MOUNT_NS=other': ''}}", "validation_failed"),
        ("{dockerfile: a, dockerfile_inline: FROM a}", "validation_failed"),
        ("{secrets: [npm, vault]}", "refused:build.secrets.external"),
        ("{secrets: [npm, missing]}", "validation_failed"),
        ("{secrets: [{source: npm, target: 'a,src=/etc/passwd'}]}", "validation_failed"),
    ] {
        assert_eq!(tags(&compose(&text(build)).1), [tag.to_owned()].into(), "{build}");
    }
}

#[test]
fn a_build_with_an_image_is_optional_and_defers_its_errors() {
    let optional = web("build: {ssh: [default]}");
    let build = optional.build.unwrap();
    assert!(build.is_optional && build.deferred_error.as_ref().unwrap().contains("build.ssh"), "{build:?}");
    let requested = web("build: .\npull_policy: build");
    assert_eq!((requested.container.image.as_str(), *requested.build.unwrap()), ("nginx", BuildSpec::default()));
}

#[test]
fn a_built_service_and_its_job_use_the_compose_image_name() {
    let jaco = "deployment: shop\njobs: [{name: migrate, service: My_Web, command: m, pre_deploy: true}]";
    let (spec, diagnostics) = build_with(jaco, "services: {My_Web: {build: .}}", &Options::default());
    for service in spec.unwrap_or_else(|| panic!("{}", lines(&diagnostics))).services.values() {
        assert_eq!((service.container.image.as_str(), service.build.is_some()), ("shop-my-web", true));
    }
}
