//! Refuses the calls that carry data: the fake engine has no files. A test may play the helper containers on volumes.

use std::collections::BTreeSet;

use bytes::Bytes;
use futures_util::stream::BoxStream;

use super::FakeEngine;
use crate::engine::data::Call;
use crate::engine::{Container, EngineData, EngineError, StartedExec, TerminalSize, Volume};

fn refused<'a, T>() -> Call<'a, T> {
    Box::pin(async { Err(EngineError::Refused { status: 501, message: "the fake engine has no files".to_owned() }) })
}

fn mounts(container: &Container, volume: &str) -> bool {
    container.sources.iter().chain(container.anonymous.values()).any(|own| own == volume)
}

impl EngineData for FakeEngine {
    fn attach(&self, container: &str, _: bool) -> Call<'_, StartedExec> {
        let state = &mut *self.state();
        let found = state.containers.get(container);
        let volume = state.volumes.values_mut().find(|volume| found.is_some_and(|found| mounts(found, &volume.name)));
        if let Some(freezer) = state.freezer.take_if(|_| volume.is_none()) {
            return Box::pin(async { Ok(freezer) });
        }
        let Some((helper, volume)) = state.helper.as_ref().zip(volume) else { return refused() };
        let attached = helper(volume);
        Box::pin(async { Ok(attached) })
    }
    fn resize_container(&self, _: &str, _: TerminalSize) -> Call<'_, ()> {
        refused()
    }
    fn wait(&self, _: &str) -> Call<'_, i64> {
        refused()
    }
    fn import_empty_image(&self, name: &str) -> Call<'_, ()> {
        let mut state = self.state();
        if state.helper.is_none() {
            return refused();
        }
        state.images.push(name.to_owned());
        Box::pin(async { Ok(()) })
    }
    fn volumes(&self, label: &str, value: &str) -> Call<'_, Vec<Volume>> {
        let has_label = |volume: &&Volume| volume.labels.get(label).is_some_and(|found| found == value);
        let found = self.state().volumes.values().filter(has_label).cloned().collect();
        Box::pin(async { Ok(found) })
    }
    fn label_values(&self, label: &str) -> Call<'_, BTreeSet<String>> {
        let found = self.state().volumes.values().filter_map(|volume| volume.labels.get(label).cloned()).collect();
        Box::pin(async { Ok(found) })
    }
    fn containers_on(&self, volume: &str) -> Call<'_, Vec<String>> {
        let state = self.state();
        let mounting = state.containers.values().filter(|container| mounts(container, volume));
        let found = mounting.map(|container| container.id.clone()).collect();
        Box::pin(async { Ok(found) })
    }
    fn remove_volume(&self, name: &str) -> Call<'_, ()> {
        let mut state = self.state();
        // A real helper is removed when it ends.
        let mut others =
            state.containers.values().filter(|container| container.label(jaco_types::label::HELPER).is_empty());
        if others.any(|container| mounts(container, name)) {
            return Box::pin(async { Err(EngineError::Conflict { message: "volume is in use".to_owned() }) });
        }
        state.volumes.remove(name);
        Box::pin(async { Ok(()) })
    }
    fn is_directory(&self, _: &str, _: &str) -> Call<'_, bool> {
        refused()
    }
    fn download(&self, _: &str, _: &str) -> Call<'_, BoxStream<'_, Result<Bytes, EngineError>>> {
        refused()
    }
    fn upload(&self, _: &str, _: &str, _: BoxStream<'static, Bytes>) -> Call<'_, ()> {
        refused()
    }
}
