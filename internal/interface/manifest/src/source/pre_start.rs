//! Turns each `pre_start` step into a service that runs once, and that the next step or its own service depends on.

use jaco_types::{ErrorCode, label};

use super::documents::{ProjectReader, with_field};
use crate::diagnostic::{Diagnostic, INFORMATIONAL, Severity};
use crate::merge::{BareValue, key_value, merge};
use crate::yaml::{Node, Position, quote};

/// The keys that describe the long-running container, which a step does not inherit. With its labels, a proxy such as
/// Traefik would send requests to the step.
const NOT_INHERITED: [&str; 11] = [
    "command",
    "container_name",
    "expose",
    "healthcheck",
    "hostname",
    "label_file",
    "labels",
    "ports",
    "post_start",
    "pre_stop",
    "scale",
];
const NOT_INHERITED_DEPLOY: [&str; 6] =
    ["labels", "mode", "replicas", "restart_policy", "rollback_config", "update_config"];
const NOT_INHERITED_NETWORK: [&str; 3] = ["aliases", "ipv4_address", "ipv6_address"];

pub(super) fn add_services(reader: &mut ProjectReader<'_>, document: &mut Node, jaco: Option<&Node>) {
    let Some(services) = document.get_mut("services") else { return };
    let with_steps = services.entries().iter().filter(|entry| entry.value.get("pre_start").is_some());
    for mut service in Vec::from_iter(with_steps.cloned()) {
        let Some(steps) = service.value.remove("pre_start").map(|entry| entry.value) else { continue };
        let field = format!("services.{}.pre_start", service.key);
        if !steps.is_null() && !steps.as_list().is_some_and(|steps| steps.iter().all(|step| step.as_map().is_some())) {
            reader.error(&steps.at, &field, "expected a list of steps, such as `- command: migrate`".to_owned());
        }
        let entries = jaco.and_then(|jaco| jaco.get("services")?.as_list()).unwrap_or_default();
        let overrides = entries.iter().find(|entry| entry.get("name").and_then(Node::as_str) == Some(&service.key));
        let steps = steps.as_list().filter(|_| !is_scaled_to_zero(&service.value, overrides)).unwrap_or_default();
        if let Some(first) = steps.first() {
            reader.diagnostics.push(with_field(unshared_volumes(&service.value, overrides, first), &field));
        }
        for (number, mut step) in (1..).zip(steps.iter().filter(|step| step.as_map().is_some()).cloned()) {
            let (name, at) = (format!("{}-pre-start-{number}", service.key), step.at.clone());
            if step.remove("per_replica").is_some_and(|entry| entry.value.as_bool() == Some(true)) {
                reader.error(&at, &field, "a step runs once for all replicas; remove `per_replica`".to_owned());
            }
            if services.get(&name).is_some() {
                reader.error(&at, &field, format!("this step runs as service {}; rename that service", quote(&name)));
                continue;
            }
            let mut path = vec!["services".to_owned(), name.clone()];
            let base = inherited(&service.value, overrides, &step);
            services.set(&name, &at, merge(base, step, &mut path, &mut reader.diagnostics));
            let condition = Node::string("service_completed_successfully", &at);
            let dependency = nested(&["depends_on", &name, "condition"], condition, &at);
            service.value = merge(service.value, dependency, &mut path, &mut reader.diagnostics);
        }
        services.set(&service.key, &service.at, service.value);
    }
}

fn is_scaled_to_zero(service: &Node, overrides: Option<&Node>) -> bool {
    let overridden = overrides.and_then(|entry| entry.get("autoscale").or(entry.get("replicas")));
    let replicas = overridden.or(service.get("scale")).or_else(|| service.get("deploy")?.get("replicas"));
    replicas.and_then(Node::as_i64) == Some(0) && !is_global(service, overrides)
}

fn is_global(service: &Node, overrides: Option<&Node>) -> bool {
    let placement = overrides.and_then(|entry| entry.get("placement")).or_else(|| service.get("deploy")?.get("mode"));
    placement.and_then(Node::as_str) == Some("global")
}

/// Names the volumes that a step does not share with its service. The image's own volumes are unknown until it is pulled.
fn unshared_volumes(service: &Node, overrides: Option<&Node>, step: &Node) -> Diagnostic {
    let (severity, volume, at) = match volume_per_replica(service, overrides) {
        Some(mount) => (Severity::Warning, "this volume for each replica", &mount.at),
        None => (Severity::Note, "a `VOLUME` of the image that has no mount", &step.at),
    };
    let text = format!(
        "a step runs once, in its own container, so it cannot prepare {volume}; use a named volume, or the service's \
         entrypoint"
    );
    let mut diagnostic = Diagnostic::new(severity, ErrorCode::ValidationFailed, text).at(at);
    if severity == Severity::Note {
        diagnostic.details.insert(INFORMATIONAL.to_owned(), "pre_start".to_owned());
    }
    diagnostic
}

/// Returns a mount of which each replica has its own copy.
fn volume_per_replica<'a>(service: &'a Node, overrides: Option<&Node>) -> Option<&'a Node> {
    service.get("volumes")?.as_list()?.iter().find(|mount| {
        let source = match mount.as_str() {
            Some(short) => short.split_once(':').map(|(source, _)| source),
            None => mount.get("source").and_then(Node::as_str),
        };
        let is_tmpfs = mount.get("type").and_then(Node::as_str) == Some("tmpfs");
        !is_tmpfs && (source.is_none_or(|source| source.contains("{{")) || is_global(service, overrides))
    })
}

fn inherited(service: &Node, overrides: Option<&Node>, step: &Node) -> Node {
    fn remove(node: Option<&mut Node>, keys: &[&str]) {
        node.into_iter().for_each(|node| keys.iter().for_each(|key| drop(node.remove(key))));
    }
    let (mut base, at) = (service.clone(), &step.at);
    remove(Some(&mut base), &NOT_INHERITED);
    remove(base.get_mut("deploy"), &NOT_INHERITED_DEPLOY);
    for network in service.get("networks").map(Node::entries).unwrap_or_default() {
        remove(base.get_mut("networks").and_then(|networks| networks.get_mut(&network.key)), &NOT_INHERITED_NETWORK);
    }
    if let Some(networks) = overrides.and_then(|entry| entry.get("networks")) {
        base.set("networks", at, networks.clone());
    }
    let labels = service.get("labels").and_then(|labels| key_value(labels.clone(), BareValue::Empty).ok());
    if let Some(consent) = labels.and_then(|mut labels| labels.remove(label::ALLOW_PRIVILEGED)) {
        base.set("labels", at, Node::map(vec![consent], at));
    }
    if step.get("image").is_some() {
        remove(Some(&mut base), &["build", "pull_policy"]);
    }
    base.set("restart", at, Node::string("no", at));
    base.set("healthcheck", at, nested(&["disable"], Node::string("true", at), at));
    base
}

fn nested(keys: &[&str], value: Node, at: &Position) -> Node {
    keys.iter().rev().fold(value, |inner, key| {
        let mut outer = Node::map(Vec::new(), at);
        outer.set(key, at, inner);
        outer
    })
}

#[cfg(test)]
mod tests {
    use jaco_types::{DeploymentSpec, RestartMode};

    use crate::{MapFiles, ProjectRequest, SourceNames, check, resolve};

    fn spec(web: &str) -> Result<DeploymentSpec, String> {
        spec_with("", web)
    }

    /// Returns the spec that the daemon builds from the client's documents, or the client's first error or warning.
    fn spec_with(overrides: &str, web: &str) -> Result<DeploymentSpec, String> {
        let compose = format!(
            "services:\n  db: {{image: db}}\n  web: {{image: web, {web}}}\nnetworks: {{back: }}\nvolumes: {{data: }}"
        );
        let jaco = format!("deployment: shop\nservices: [{{name: web, {overrides}}}]");
        let files = MapFiles::new([("jaco.yaml", jaco), ("compose.yaml", compose)]);
        let request = ProjectRequest { jaco_path: Some("jaco.yaml".into()), ..Default::default() };
        let checked = check(&files, &request, &Default::default());
        if let Some(first) = checked.resolution.diagnostics.iter().find(|one| one.severity != crate::Severity::Note) {
            return Err(first.to_string());
        }
        let project = checked.project.unwrap();
        let resolved = resolve(&project.jaco_yaml, &project.compose_yaml, &SourceNames::default(), &Default::default());
        Ok(resolved.spec.unwrap())
    }

    #[test]
    fn steps_run_once_in_order_with_the_settings_of_their_service() {
        let spec = spec(
            "command: serve, user: app, environment: [A=1, B=1], ports: ['8080:80'], restart: always, \
             depends_on: [db], deploy: {replicas: 3}, networks: {default: {aliases: [www]}}, \
             pre_start: [{command: migrate, environment: {B: 2}}, {image: tools, user: root}]",
        )
        .unwrap();
        let dependencies = |name: &str| Vec::from_iter(spec.services[name].depends_on.keys().map(|name| name.as_str()));
        assert_eq!(dependencies("web-pre-start-1"), ["db"]);
        assert_eq!(dependencies("web-pre-start-2"), ["db", "web-pre-start-1"]);
        assert_eq!(dependencies("web"), ["db", "web-pre-start-1", "web-pre-start-2"]);

        let [first, second] = ["web-pre-start-1", "web-pre-start-2"].map(|name| &spec.services[name]);
        assert_eq!((first.replicas, first.ports.len(), first.restart), (1, 0, RestartMode::No));
        assert!(first.container.networks.values().all(|network| network.aliases.is_empty()));
        let settings = |step: &jaco_types::ServiceSpec| {
            let container = &step.container;
            format!("{} {:?} {:?} {:?}", container.image, container.command, container.user, container.environment)
        };
        assert_eq!(settings(first), r#"web Some(["migrate"]) Some("app") {"A": "1", "B": "2"}"#);
        assert_eq!(settings(second), r#"tools None Some("root") {"A": "1", "B": "1"}"#);
    }

    #[test]
    fn steps_follow_the_replicas_and_networks_in_jaco_yaml() {
        let step = |overrides, scale| {
            let spec = spec_with(overrides, &format!("scale: {scale}, pre_start: [{{command: migrate}}]")).unwrap();
            spec.services.get("web-pre-start-1").map(|step| step.container.networks.keys().next().unwrap().to_string())
        };
        assert_eq!([step("", 0), step("replicas: 0", 1)], [None, None]);
        assert_eq!(step("replicas: 2, networks: [back]", 0).as_deref(), Some("back"));
    }

    #[test]
    fn a_step_inherits_no_label_but_the_consent_to_privileges() {
        let web = "privileged: true, labels: [team=shop, jaco.io/allow-privileged=true], pre_start: [{command: a}]";
        let labels = spec(web).unwrap().services["web-pre-start-1"].container.labels.clone();
        assert_eq!(Vec::from_iter(labels.keys()), ["jaco.io/allow-privileged"]);
    }

    #[test]
    fn a_volume_that_a_step_cannot_share_gets_a_warning() {
        for (overrides, mount, is_shared) in [
            ("", "'data:/data'", true),
            ("", "{type: tmpfs, target: /data}", true),
            ("", "/data", false),
            ("", "{type: volume, target: /data}", false),
            ("placement: global", "'data:/data'", false),
        ] {
            let warning = spec_with(overrides, &format!("volumes: [{mount}], pre_start: [{{command: a}}]")).err();
            assert_eq!(warning.is_some_and(|text| text.contains("cannot prepare")), !is_shared, "{overrides} {mount}");
        }
    }

    #[test]
    fn the_volumes_of_the_image_get_a_note() {
        let notes = |steps| {
            let compose = format!("name: shop\nservices: {{web: {{image: web, pre_start: {steps}}}}}");
            let checked = check(&MapFiles::new([("compose.yaml", compose)]), &Default::default(), &Default::default());
            checked.resolution.diagnostics.iter().filter(|one| one.to_string().contains("`VOLUME`")).count()
        };
        assert_eq!(["[]", "[{command: a}, {command: b}]"].map(notes), [0, 1]);
    }

    #[test]
    fn errors_point_to_the_step() {
        for (steps, words) in [
            ("migrate", "a list of steps"),
            ("[migrate]", "a list of steps"),
            ("[{command: a, per_replica: true}]", "remove `per_replica`"),
            ("[{comand: a}]", "`command`"),
        ] {
            let error = spec(&format!("pre_start: {steps}")).unwrap_err();
            assert!(error.contains("compose.yaml:3") && error.contains(words), "{error}");
        }
    }
}
