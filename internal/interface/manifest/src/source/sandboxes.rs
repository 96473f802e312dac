//! Adds a service for each sandbox template to the compose tree, so that its image and build are handled like those of
//! any other service.

use super::documents::ProjectReader;
use crate::interpolate::Variables;
use crate::yaml::{Node, quote};

/// The template keys that are passed on to its compose service.
const SERVICE_KEYS: [&str; 4] = ["image", "build", "command", "environment"];

/// Returns the templates mapping in `jaco.yaml`.
pub(super) fn templates(jaco: Option<&Node>) -> Option<&Node> {
    jaco?.get("sandboxes")?.get("templates")
}

pub(super) fn add_services(reader: &mut ProjectReader<'_>, tree: &mut Node, templates: &Node, variables: &Variables) {
    let at = &templates.at;
    let mut services = tree.get("services").cloned().filter(|services| !services.is_null());
    let services = services.get_or_insert_with(|| Node::map(Vec::new(), at));
    for template in templates.entries() {
        if services.get(&template.key).is_some() {
            let text =
                format!("the compose file already has a service named {}; rename the template", quote(&template.key));
            reader.error(&template.at, &format!("sandboxes.templates.{}", template.key), text);
            continue;
        }
        let mut service = service_of(&template.value);
        reader.interpolator.apply(&mut service, variables, &mut reader.diagnostics);
        services.set(&template.key, &template.at, service);
    }
    tree.set("services", at, services.clone());
}

fn service_of(template: &Node) -> Node {
    let at = &template.at;
    let service_entries = template.entries().iter().filter(|entry| SERVICE_KEYS.contains(&entry.key.as_str()));
    let mut service = Node::map(service_entries.cloned().collect(), at);
    service.set("scale", at, Node::string("0", at));
    service.set("network_mode", at, Node::string("none", at));
    if let Some(constraints) = template.get("constraints") {
        let wrap_in_map = |key: &str, value: Node| {
            let mut outer = Node::map(Vec::new(), at);
            outer.set(key, at, value);
            outer
        };
        service.set("deploy", at, wrap_in_map("placement", wrap_in_map("constraints", constraints.clone())));
    }
    service
}

#[cfg(test)]
mod tests {
    use jaco_types::{DeploymentSpec, SandboxTemplate};

    use crate::{MapFiles, ProjectRequest, SourceNames, check, resolve};

    /// Returns the spec that the daemon builds from the client's documents, or the client's first error.
    fn spec(sandboxes: &str, compose: Option<&str>) -> Result<DeploymentSpec, String> {
        let files = [("jaco.yaml", format!("deployment: boxes\nsandboxes: {sandboxes}")), (".env", "TAG=3.13".into())];
        let files = MapFiles::new(files.into_iter().chain(compose.map(|text| ("compose.yaml", text.to_owned()))));
        let request = ProjectRequest { jaco_path: Some("jaco.yaml".into()), ..Default::default() };
        let checked = check(&files, &request, &Default::default());
        let Some(project) = checked.project.filter(|_| checked.resolution.spec.is_some()) else {
            let mut all = checked.resolution.diagnostics.iter();
            return Err(all.find(|one| one.severity == crate::Severity::Error).unwrap().to_string());
        };
        Ok(resolve(&project.jaco_yaml, &project.compose_yaml, &SourceNames::default(), &Default::default())
            .spec
            .unwrap())
    }

    #[test]
    fn a_template_needs_only_an_image_and_no_compose_file() {
        let spec = spec(
            "{domain: Boxes.test, templates: {base: {image: 'python:${TAG}'}, own: {build: ., memory: 1g}}}",
            None,
        )
        .unwrap();
        let [(_, base, default_settings), (_, service_entries, large)] = Vec::from_iter(spec.sandbox_templates())[..]
        else {
            panic!("{spec:?}")
        };
        assert_eq!(
            (base.container.image.as_str(), base.replicas, default_settings),
            ("python:3.13", 0, &SandboxTemplate::default())
        );
        assert!(service_entries.build.is_some() && large.home_bytes == 512 << 20 && spec.networks.is_empty());
        assert_eq!(spec.sandbox_route().unwrap().domain.as_str(), "*.boxes.test");
    }

    #[test]
    fn missing_templates_are_reported_instead_of_a_missing_compose_file() {
        let error = spec("{domain: boxes.test}", None).unwrap_err();
        assert!(error.contains("requires `templates`"), "{error}");
    }

    #[test]
    fn template_errors_point_to_their_position_in_jaco_yaml() {
        let web = Some("services: {web: {image: nginx, depends_on: [base]}}");
        for (template, compose, words) in [
            ("", None, "requires `templates`"),
            ("base: {image: a, cpus: 0.001}", None, "base.cpus"),
            ("base: {}", None, "requires `image` or `build`"),
            ("base: {image: a, privileged: true}", None, "privileged"),
            ("base: {image: a, egress: [none, internet]}", None, "`none` on its own"),
            ("base: {image: a, egress: example.org}", None, "an IPv4 range"),
            ("base: {image: a, egress: 169.254.169.254}", None, "link-local"),
            ("base: {image: a, home_size: 1g}", None, "count toward `memory`"),
            ("base: {image: a, ttl: 2d}", None, "at most `max_ttl`"),
            ("base: {image: a}", web, "no route, job, override or dependency"),
            ("web: {image: a}", web, "rename the template"),
        ] {
            let error = spec(&format!("{{templates: {{{template}}}}}"), compose).unwrap_err();
            assert!(error.contains("jaco.yaml:2") && error.contains(words), "{error}");
        }
    }
}
