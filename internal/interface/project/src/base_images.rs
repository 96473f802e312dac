//! Finds the images in a Dockerfile that other services of the project build. Performs no I/O.

use std::collections::{BTreeMap, BTreeSet};

use jaco_manifest::interpolate::Template;
use jaco_manifest::model::image_name;
use jaco_types::{
    AdditionalContext, BuildSpec, DeploymentName, DeploymentSpec, PushedImage, ServiceName, split_preview_name,
};
use parse_dockerfile::{Dockerfile, Flag, Instruction, Stage};

/// An upper bound on the length of an image reference.
const MAX_REFERENCE_BYTES: usize = 1024;

/// Returns the services that build the base images of `service`, keyed by the image reference that its build uses. Only
/// references by tag count.
///
/// Returns no services for a Dockerfile that cannot be parsed: either it uses a custom frontend, or the builder will
/// report the error.
pub(crate) fn base_images(
    spec: &DeploymentSpec,
    service: &ServiceName,
    build: &BuildSpec,
    dockerfile: &str,
) -> BTreeMap<String, ServiceName> {
    let is_same = |a: &str, b: &str| PushedImage::prefix_of(a) == PushedImage::prefix_of(b);
    // The Dockerfiles of a preview are those of the original, so they use the original's default image names.
    let original = split_preview_name(spec.name.as_str()).and_then(|(name, _)| DeploymentName::new(name).ok());
    let is_image_of = |name: &ServiceName, image: &str| {
        let own = spec.services.get(name).map_or("", |service| &service.container.image);
        let original = original.as_ref().filter(|_| own == image_name(&spec.name, name));
        is_same(image, own) || original.is_some_and(|original| is_same(image, &image_name(original, name)))
    };
    let builder_of = |image: &str| {
        // A digest pins specific content, and a reference to the service's own tag means the image in the registry.
        if image.contains('@') || is_image_of(service, image) {
            return None;
        }
        let mut built = spec.services.iter().filter(|(_, other)| other.build.is_some());
        built.find(|(name, _)| is_image_of(name, image)).map(|(name, _)| name.clone())
    };
    let referenced_images =
        parse_dockerfile::parse(dockerfile).map(|parsed| images(&parsed, build)).unwrap_or_default();
    let is_declared = |image: &String| build.additional_contexts.keys().any(|name| is_same(name, image));
    let undeclared = referenced_images.iter().filter(|image| !is_declared(image)).map(|image| (image, image));
    let declared = build.additional_contexts.iter().filter_map(|(name, context)| match context {
        AdditionalContext::Image(image) => Some((name, image)),
        AdditionalContext::Files(_) | AdditionalContext::Service(_) => None,
    });
    undeclared.chain(declared).filter_map(|(name, image)| Some((name.clone(), builder_of(image)?))).collect()
}

/// Returns the images that the target stage needs. Services often share a Dockerfile, so unrelated stages must be
/// ignored.
fn images(dockerfile: &Dockerfile<'_>, build: &BuildSpec) -> BTreeSet<String> {
    let variables = variables(dockerfile, build);
    let stages = Vec::from_iter(dockerfile.stages());
    let stage_before = |end: usize, name: &str| {
        let has_name = |stage: &Stage<'_, '_>| {
            stage.from.as_.as_ref().is_some_and(|(_, own)| own.value.eq_ignore_ascii_case(name))
        };
        stages.iter().take(end).rposition(has_name).or_else(|| name.parse().ok())
    };
    let target = build.target.as_ref().map_or(stages.len().checked_sub(1), |name| stage_before(stages.len(), name));
    let mut required_stages = BTreeSet::from_iter(target);
    let mut images = BTreeSet::new();
    for (index, stage) in stages.iter().enumerate().rev() {
        if !required_stages.contains(&index) {
            continue;
        }
        for source in sources(stage) {
            match expand(source, &variables).map(|name| (stage_before(index, &name), name)) {
                Some((Some(earlier), _)) => _ = required_stages.insert(earlier),
                Some((None, image)) => _ = images.insert(image),
                // For example, `FROM base-$TARGETARCH` can select any of the earlier stages.
                None => required_stages.extend(0..index),
            }
        }
    }
    images
}

/// Returns the values of `FROM`, `COPY --from` and `RUN --mount=from=`.
fn sources<'a>(stage: &Stage<'_, 'a>) -> Vec<&'a str> {
    fn values<'a>(flags: &'a [Flag<'_>], name: &'a str) -> impl Iterator<Item = &'a str> {
        flags.iter().filter(move |flag| flag.name.value == name).filter_map(|flag| Some(&*flag.value.as_ref()?.value))
    }
    let mut sources = vec![&*stage.from.image.value];
    for instruction in stage.instructions {
        if let Instruction::Copy(copy) = instruction {
            sources.extend(values(&copy.options, "from"));
        } else if let Instruction::Run(run) = instruction {
            let settings = values(&run.options, "mount").flat_map(|mount| unquoted(mount).split(','));
            sources.extend(settings.filter_map(|setting| setting.strip_prefix("from=")));
        }
    }
    sources
}

/// Returns the build arguments that are declared before the first stage and have a value.
fn variables(dockerfile: &Dockerfile<'_>, build: &BuildSpec) -> BTreeMap<String, String> {
    let mut variables = BTreeMap::new();
    for declaration in dockerfile.global_args().flat_map(|line| line.arguments.value.split_whitespace()) {
        let (name, default) =
            declaration.split_once('=').map_or((declaration, None), |(name, text)| (name, Some(text)));
        let build_arg = build.args.get(name).map(|value| value.reveal().to_owned());
        let value = build_arg.or_else(|| expand(default?, &variables));
        variables.extend(value.map(|value| (name.to_owned(), value)));
    }
    variables
}

/// Expands build arguments. Returns `None` if the text uses a variable that the builder sets, such as `TARGETARCH`.
fn expand(text: &str, variables: &BTreeMap<String, String>) -> Option<String> {
    let template = Template::parse(unquoted(text)).ok()?;
    let expanded = template.expand(&|name| variables.get(name).cloned(), MAX_REFERENCE_BYTES).ok()?;
    let is_complete = expanded.unset.iter().all(|name| !name.starts_with("TARGET") && !name.starts_with("BUILD"));
    is_complete.then_some(expanded.text)
}

fn unquoted(text: &str) -> &str {
    text.trim_matches(['"', '\''])
}
