//! Refuses the calls that carry data: the fake engine has no files. A test may play the helper containers on volumes.

use std::collections::BTreeSet;

use bytes::Bytes;
use futures_util::stream::BoxStream;

use super::FakeEngine;
use crate::engine::data::Call;
use crate::engine::{EngineData, EngineError, StartedExec, TerminalSize, Volume};

fn refused<'a, T>() -> Call<'a, T> {
    Box::pin(async { Err(EngineError::Refused { status: 501, message: "the fake engine has no files".to_owned() }) })
}

impl EngineData for FakeEngine {
    fn attach(&self, container: &str, _: bool) -> Call<'_, StartedExec> {
        let state = &mut *self.state();
        let mounts = |name: &String| {
            let found = state.containers.get(container);
            found.is_some_and(|found| found.sources.iter().chain(found.anonymous.values()).any(|own| own == name))
        };
        let volume = state.volumes.values_mut().find(|volume| mounts(&volume.name));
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
    fn remove_volume(&self, name: &str) -> Call<'_, ()> {
        self.state().volumes.remove(name);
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
