//! Runs the image builds that an apply needs, and shows their progress.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read};
use std::path::PathBuf;
use std::time::Duration;

use jaco_client::{Client, Events};
use jaco_project::{BuildFiles, BuildOptions, Context, build_secrets, contexts};
use jaco_proto::v1::build_event::Event;
use jaco_proto::v1::build_request::Message;
use jaco_proto::v1::{
    ApplyRequest, BuildBase, BuildEvent, BuildInput, BuildRequest, BuildStart, BuildTicket, ContextListing,
    NeededBuild, PushStart, SecretValues,
};
use jaco_types::{AdditionalContext, ContextEntry, ErrorCode, UserError, size_text};
use tokio::sync::mpsc;

use super::local_build::{LocalBuild, LocalImage};
use super::manifest::Texts;
use super::push::push;
use crate::blocking::in_thread;
use crate::invocation::Invocation;
use crate::terminal::write_stderr_verbatim;
use crate::text::{keep_only_colors, one_line};

const CHUNK_BYTES: usize = 256 * 1024;
/// The number of build context entries per message. This many always fit, even with the longest paths and link targets.
const LISTING_BATCH_SIZE: usize = 100;
/// Timeout for starting a build. The node limits the duration of the build itself.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// Where images are built.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum BuildLocation {
    Node,
    Local,
}

/// The inputs of a project's builds.
pub struct Builds {
    texts: Texts,
    choices: BuildOptions,
    location: BuildLocation,
    /// Keyed by service name.
    contexts: BTreeMap<String, BuildFiles>,
}

/// An image that this apply built.
struct FinishedBuild {
    ticket: BuildTicket,
    /// With `--build=local`, the image's local tag, which later builds may need.
    local: Option<LocalImage>,
}

fn digest_cache(invocation: &Invocation<'_>) -> Option<PathBuf> {
    let variable = |name| invocation.environment()(name).map(PathBuf::from).filter(|path| path.is_absolute());
    Some(variable("XDG_CACHE_HOME").or_else(|| Some(variable("HOME")?.join(".cache")))?.join("jaco/contexts"))
}

/// Reads what an apply without flags would read for the project's builds.
pub fn check(texts: &Texts, invocation: &Invocation<'_>) -> Result<(), UserError> {
    let Some(project) = texts.project() else { return Ok(()) };
    let options = BuildOptions { cache: digest_cache(invocation), ..BuildOptions::default() };
    let built = contexts(project, &options)?;
    let mut builds = built.keys().filter_map(|name| project.spec.services.get(name)?.build.as_deref());
    builds.try_for_each(|build| jaco_project::build_secrets(project, build, &options).map(drop))
}

impl Builds {
    /// Reads the build contexts. If `--build` was passed, this includes services that also have an `image`.
    pub async fn read(
        texts: Texts,
        requested: Option<BuildLocation>,
        allow_outside: bool,
        invocation: &Invocation<'_>,
    ) -> Result<Self, UserError> {
        let choices = BuildOptions { all: requested.is_some(), allow_outside, cache: digest_cache(invocation) };
        let builds = in_thread(move || {
            let found = texts.project().map(|project| contexts(project, &choices)).transpose()?.unwrap_or_default();
            let contexts = found.into_iter().map(|(name, context)| (name.to_string(), context)).collect();
            Ok::<_, UserError>(Builds { texts, choices, location: requested.unwrap_or(BuildLocation::Node), contexts })
        })
        .await??;
        builds.contexts.values().flat_map(|files| &files.warning).for_each(|text| invocation.warn(&one_line(text)));
        Ok(builds)
    }

    /// Returns the description of each build for the apply request.
    pub fn inputs(&self) -> BTreeMap<String, BuildInput> {
        let input = |files: &BuildFiles| BuildInput {
            context_digest: files.digest(),
            bases: files
                .base_image_services
                .iter()
                .map(|(name, service)| (name.clone(), service.to_string()))
                .collect(),
            ticket: None,
        };
        self.contexts.iter().map(|(name, files)| (name.clone(), input(files))).collect()
    }

    /// Warns about each service whose base image comes from a service that this apply does not build.
    pub fn warn_of_unbuilt_bases(&self, invocation: &Invocation<'_>) {
        for (service, base) in self.bases_not_built() {
            invocation.warn(&one_line(&format!(
                "{service} is based on the image of {base}, which is not rebuilt, so changes to the files of {base} \
                 do not affect {service}; pass `--build`, or set `pull_policy: build` for {base}"
            )));
        }
    }

    /// Runs the builds of the plan and adds their tickets (opaque references to the built images) to the request. A dry
    /// run only lists them.
    pub async fn run(
        &self,
        client: &Client,
        builds: Vec<NeededBuild>,
        request: &mut ApplyRequest,
        invocation: &Invocation<'_>,
    ) -> Result<(), UserError> {
        let is_needed = |service: &String| builds.iter().any(|needed| needed.services.contains(service));
        for (service, _) in
            self.contexts.iter().filter(|(service, files)| files.context.is_none() && !is_needed(service))
        {
            invocation.note(&format!(
                "{service} keeps its current image; pass `--build` to fetch its remote build context again"
            ));
        }
        // Keyed by fingerprint, the hash of a build's inputs.
        let mut finished = BTreeMap::new();
        for needed in builds {
            let names = one_line(&needed.services.join(", "));
            self.warn_about_ignored_bases(&needed, invocation);
            if request.dry_run {
                invocation.note(&format!("Would build {names}"));
                continue;
            }
            let built = self.build(client, request, (&needed, &names, &finished), invocation).await;
            let built = built.map_err(|error| build_error(error, &names, invocation))?;
            for (_, input) in request.builds.iter_mut().filter(|(name, _)| needed.services.contains(name)) {
                input.ticket = Some(built.ticket.clone());
            }
            finished.insert(needed.fingerprint, built);
        }
        Ok(())
    }

    /// Returns the `(service, base)` pairs in which this apply builds the service but not the service that provides its
    /// base image, which is built only with `--build`.
    fn bases_not_built(&self) -> BTreeSet<(&str, &str)> {
        let mut pairs = BTreeSet::new();
        for (service, files) in &self.contexts {
            let build =
                self.texts.project().and_then(|project| project.spec.services.get(service.as_str())?.build.as_ref());
            let named = build.into_iter().flat_map(|build| build.additional_contexts.values()).filter_map(|context| {
                match context {
                    AdditionalContext::Service(base) => Some(base),
                    AdditionalContext::Files(_) | AdditionalContext::Image(_) => None,
                }
            });
            pairs.extend(files.base_image_services.values().chain(named).map(|base| (service.as_str(), base.as_str())));
        }
        pairs.retain(|(_, base)| !self.contexts.contains_key(*base));
        pairs
    }

    /// Warns if a base image that this apply builds is ignored. A cluster with an older node pulls every base image
    /// from its registry.
    fn warn_about_ignored_bases(&self, needed: &NeededBuild, invocation: &Invocation<'_>) {
        let Some((service, files)) = needed.services.first().and_then(|name| self.contexts.get_key_value(name)) else {
            return;
        };
        for (name, base) in &files.base_image_services {
            if self.contexts.contains_key(base.as_str()) && !needed.bases.contains_key(name) {
                invocation.warn(&one_line(&format!(
                    "{service} is built from {name} in the registry, not from the image built for {base}, because a \
                     node runs an older version; upgrade all nodes and apply again"
                )));
            }
        }
    }

    async fn build(
        &self,
        client: &Client,
        request: &ApplyRequest,
        (needed, names, finished): (&NeededBuild, &str, &BTreeMap<String, FinishedBuild>),
        invocation: &Invocation<'_>,
    ) -> Result<FinishedBuild, UserError> {
        let service = needed.services.first().map_or("", String::as_str);
        let unknown =
            || UserError::internal("the daemon requested a build that the compose files do not define", service);
        let project = self.texts.project().ok_or_else(unknown)?;
        let build =
            project.spec.services.get(service).and_then(|service| service.build.as_ref()).ok_or_else(unknown)?;
        let files = self.contexts.get(service).ok_or_else(unknown)?;
        let deployment = project.spec.name.to_string();
        let secrets = build_secrets(project, build, &self.choices)?;
        if self.location == BuildLocation::Local {
            invocation.note(&format!("Building {names} locally"));
            let architecture = needed.architecture.clone();
            let is_quiet = invocation.is_quiet();
            let tag = |fingerprint| Some(finished.get(fingerprint)?.local.as_ref()?.tag.clone());
            let bases = needed.bases.iter().map(|(name, fingerprint)| Some((name.clone(), tag(fingerprint)?)));
            let bases: BTreeMap<_, _> = bases.collect::<Option<_>>().ok_or_else(unknown)?;
            let (mut build, files, mut pull) = ((**build).clone(), files.clone(), request.pull);
            // Ignore `--pull` for a build with locally built base images. Docker would try to pull their local tags
            // from a registry too.
            if !bases.is_empty() && (pull || build.pull) {
                invocation.warn(&format!(
                    "{names} uses a locally built image, so its other base images are not pulled again"
                ));
                (pull, build.pull) = (false, false);
            }
            let local = LocalBuild { build, files, bases, secrets, architecture, pull, is_quiet };
            let built = in_thread(move || local.run()).await??;
            let start = PushStart { deployment, fingerprint: needed.fingerprint.clone(), ..Default::default() };
            let push_result = push(client, &built.tag, start, invocation).await?;
            invocation.note(&push_result.to_string());
            let ticket = push_result
                .pushed
                .ticket
                .ok_or_else(|| UserError::internal("the daemon returned no build ticket", service))?;
            return Ok(FinishedBuild { ticket, local: Some(built) });
        }
        let base = |fingerprint: &String| BuildBase {
            fingerprint: fingerprint.clone(),
            ticket: finished.get(fingerprint).map(|built| built.ticket.clone()),
        };
        let start = BuildStart {
            deployment,
            service: service.to_owned(),
            jaco_yaml: request.jaco_yaml.clone(),
            compose_yaml: request.compose_yaml.clone(),
            secrets: Some(SecretValues { values: secrets }),
            pull: request.pull,
            is_regular: !request.is_preview,
            bases: needed.bases.iter().map(|(name, fingerprint)| (name.clone(), base(fingerprint))).collect(),
        };
        let (input, events) = client.build(start, invocation.deadline(REQUEST_TIMEOUT)).await?;
        Ok(FinishedBuild { ticket: follow(events, (input, files), names, invocation).await?, local: None })
    }
}

/// Handles a build's events until it finishes. A separate thread sends the files, because a node whose build has failed
/// stops reading them.
async fn follow(
    mut events: Events<BuildEvent>,
    (input, all_files): (mpsc::Sender<BuildRequest>, &BuildFiles),
    names: &str,
    invocation: &Invocation<'_>,
) -> Result<BuildTicket, UserError> {
    let (error_sender, mut error_receiver) = mpsc::channel(1);
    let mut current = all_files.context.clone();
    loop {
        let event = tokio::select! {
            event = events.next() => event?,
            Some(error) = error_receiver.recv() => return Err(error),
        };
        let closed_error = || UserError::new(ErrorCode::Unreachable, "the node ended the build without a result");
        let (input, context) = (input.clone(), current.clone());
        match event.ok_or_else(closed_error)?.event {
            Some(Event::Waiting(host)) => {
                invocation.note(&one_line(&format!("Waiting for another build to finish on {host}")))
            }
            Some(Event::Ready(host)) => {
                invocation.note(&one_line(&format!("Building {names} on {host}")));
                drop(in_thread(move || context.map(|context| send_listing(&context, &input))));
            }
            Some(Event::AdditionalContext(name)) => {
                let unknown = || {
                    UserError::internal(
                        "the daemon requested a build context that the compose files do not define",
                        &name,
                    )
                };
                let context = current.insert(all_files.additional.get(&name).ok_or_else(unknown)?.clone()).clone();
                drop(in_thread(move || send_listing(&context, &input)));
            }
            Some(Event::Wanted(wanted)) => {
                let Some(context) = context else { continue };
                let files = wanted.entries.iter().filter_map(|index| context.entries.get(*index as usize).cloned());
                let files = Vec::from_iter(files);
                let error_sender = error_sender.clone();
                let bytes = size_text(files.iter().map(ContextEntry::bytes).sum());
                invocation.note(&format!("Changed files to send: {}, {bytes}", files.len()));
                drop(in_thread(move || {
                    send_files(&context, &files, &input).map_err(|error| error_sender.try_send(error))
                }));
            }
            Some(Event::Output(line)) if invocation.shows_notes() => write_stderr_verbatim(&keep_only_colors(&line)),
            Some(Event::Built(ticket)) => return Ok(ticket),
            Some(Event::Output(_)) | None => {}
        }
    }
}

/// Sends a message, blocking if necessary. If the node stops reading, its response explains why.
fn send(input: &mpsc::Sender<BuildRequest>, message: Message) -> bool {
    input.blocking_send(BuildRequest { message: Some(message) }).is_ok()
}

fn send_listing(context: &Context, input: &mpsc::Sender<BuildRequest>) -> bool {
    let part =
        |entries: &[ContextEntry]| ContextListing { entries: entries.iter().map(Into::into).collect(), is_last: false };
    let end = ContextListing { entries: Vec::new(), is_last: true };
    context.entries.chunks(LISTING_BATCH_SIZE).map(part).chain([end]).all(|part| send(input, Message::Listing(part)))
}

fn send_files(context: &Context, files: &[ContextEntry], input: &mpsc::Sender<BuildRequest>) -> Result<(), UserError> {
    let mut chunk = Vec::new();
    for entry in files {
        let unreadable = |error| UserError::new(ErrorCode::ProjectFileInvalid, format!("{}: {error}", entry.path));
        let mut file = context.open(entry).map_err(unreadable)?.take(entry.bytes());
        while file.limit() > 0 {
            let capacity = (CHUNK_BYTES - chunk.len()) as u64;
            if file.by_ref().take(capacity).read_to_end(&mut chunk).map_err(unreadable)? == 0 {
                return Err(unreadable(io::Error::other("the file changed while it was being read")));
            }
            if chunk.len() == CHUNK_BYTES && !send(input, Message::Data(std::mem::take(&mut chunk))) {
                return Ok(());
            }
        }
    }
    if !chunk.is_empty() {
        send(input, Message::Data(chunk));
    }
    Ok(())
}

/// Adds the service names to the error. With `--quiet`, also prints the last build output, which was not shown.
fn build_error(error: UserError, names: &str, invocation: &Invocation<'_>) -> UserError {
    if invocation.is_quiet()
        && invocation.is_text_output()
        && let Some(output) = error.details.get("output")
    {
        output.lines().for_each(|line| write_stderr_verbatim(&keep_only_colors(line)));
    }
    let location = error.details.get("host").map(|host| format!(" on {host}")).unwrap_or_default();
    let message = format!("cannot build {names}{location}, so nothing was applied: {}", error.message);
    UserError { message, ..error }.with("services", names)
}
