//! Simulates images for the fake engine, as a mapping from references to IDs.

use std::collections::BTreeSet;

use futures_util::FutureExt;

use super::{FakeEngine, PullBehavior, State, missing, ready, unsupported};
use crate::engine::{Call, EngineError, EngineImages, Image, ProgressSink, PullProgress, Registries, RegistryAuth};

impl State {
    /// Returns the ID of the image with this reference.
    pub fn image_id(&self, reference: &str) -> Option<String> {
        let was_pulled_as = |name: &&String| *name == reference || reference.strip_suffix(":latest") == Some(name);
        self.tags.get(reference).or(self.images.iter().find(was_pulled_as)).cloned()
    }
}

impl EngineImages for FakeEngine {
    fn pull<'a>(
        &'a self,
        reference: &'a str,
        _platform: Option<&'a str>,
        _auth: Option<RegistryAuth>,
        progress: ProgressSink,
    ) -> Call<'a, ()> {
        let plain = reference.strip_suffix(":latest").unwrap_or(reference).to_owned();
        let behavior = self.respond(|state, _| {
            state.pulled.push(plain.clone());
            Ok(state.pulls.get(&plain).cloned())
        });
        async move {
            match behavior? {
                Some(PullBehavior::Succeeds) => {
                    progress(PullProgress { bytes_done: 1, bytes_total: 1, layers_done: 1, layers_total: 1 });
                    self.state().images.push(plain);
                    Ok(())
                }
                Some(PullBehavior::Fails(message)) => Err(EngineError::Rejected { status: 500, message }),
                Some(PullBehavior::Hangs) => std::future::pending().await,
                None => Err(missing("image", &plain)),
            }
        }
        .boxed()
    }

    fn look_up<'a>(&'a self, reference: &'a str, _auth: Option<RegistryAuth>) -> Call<'a, jaco_types::ImageInfo> {
        ready(Err(missing("image", reference)))
    }

    fn tag<'a>(&'a self, image: &'a str, tag: &'a str) -> Call<'a, ()> {
        ready(self.respond(|state, _| {
            let id = state.image_id(image).ok_or_else(|| missing("image", image))?;
            state.tags.insert(tag.to_owned(), id);
            Ok(())
        }))
    }

    fn image<'a>(&'a self, reference: &'a str) -> Call<'a, Option<Image>> {
        ready(self.respond(|state, _| {
            Ok(state.image_id(reference).as_ref().map(|image| Image {
                id: image.clone(),
                tags: state.tags.iter().filter(|(_, id)| *id == image).map(|(tag, _)| tag.clone()).collect(),
                digests: Vec::from_iter(image.contains('@').then(|| image.clone())),
                created_at_ms: state.images_created_ms.get(image).copied(),
                entrypoint: Vec::new(),
                volumes: state.image_volumes.get(image).cloned().unwrap_or_default(),
            }))
        }))
    }

    fn push<'a>(&'a self, _: &'a str, _: RegistryAuth) -> Call<'a, ()> {
        ready(Err(EngineError::Rejected { status: 501, message: "the fake engine has no files".to_owned() }))
    }

    fn import_empty_image(&self, name: &str) -> Call<'_, ()> {
        let mut state = self.state();
        if state.helper.is_none() {
            return unsupported();
        }
        state.images.push(name.to_owned());
        Box::pin(async { Ok(()) })
    }

    fn remove_image<'a>(&'a self, reference: &'a str) -> Call<'a, ()> {
        ready(self.respond(|state, _| {
            state.tags.remove(reference);
            state.images.retain(|name| name != reference && reference.strip_suffix(":latest") != Some(name));
            Ok(())
        }))
    }

    fn images_in_use(&self) -> Call<'_, BTreeSet<String>> {
        ready(self.respond(|state, _| {
            Ok(state.containers.values().filter_map(|container| state.image_id(&container.image)).collect())
        }))
    }

    fn registries(&self) -> Call<'_, Registries> {
        ready(self.respond(|_, _| Ok(Registries::default())))
    }
}
