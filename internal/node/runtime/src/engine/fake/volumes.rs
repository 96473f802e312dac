//! Simulates volumes for the fake engine. They contain no files.

use std::collections::BTreeSet;

use super::{FakeEngine, mounts, ready};
use crate::engine::{Call, EngineError, EngineVolumes, NewVolume, Volume};

impl EngineVolumes for FakeEngine {
    fn volume<'a>(&'a self, name: &'a str) -> Call<'a, Option<Volume>> {
        ready(self.respond(|state, _| Ok(state.volumes.get(name).cloned())))
    }

    fn volumes(&self, label: &str, value: &str) -> Call<'_, Vec<Volume>> {
        let has_label = |volume: &&Volume| volume.labels.get(label).is_some_and(|found| found == value);
        let found = self.state().volumes.values().filter(has_label).cloned().collect();
        Box::pin(async { Ok(found) })
    }

    fn create_volume(&self, volume: NewVolume) -> Call<'_, ()> {
        ready(self.respond(|state, _| {
            let NewVolume { name, labels, options } = volume;
            state.next_id += 1;
            let mountpoint = state.volume_root.as_ref().map(|root| root.join(state.next_id.to_string()));
            let mountpoint = mountpoint.unwrap_or_default().display().to_string();
            let options = options.unwrap_or_default();
            state.volumes.entry(name.clone()).or_insert(Volume { name, labels, mountpoint, options });
            Ok(())
        }))
    }

    fn remove_volume(&self, name: &str) -> Call<'_, ()> {
        ready(self.respond(|state, _| {
            // Ignore helper containers, because a real one is removed when it exits.
            let mut non_helpers =
                state.containers.values().filter(|container| container.label(jaco_types::label::HELPER).is_empty());
            if non_helpers.any(|container| mounts(container, name)) {
                return Err(EngineError::Conflict { message: "volume is in use".to_owned() });
            }
            state.volumes.remove(name);
            Ok(())
        }))
    }

    fn containers_mounting(&self, volume: &str) -> Call<'_, Vec<String>> {
        ready(self.respond(|state, _| {
            let mounting = state.containers.values().filter(|container| mounts(container, volume));
            Ok(mounting.map(|container| container.id.clone()).collect())
        }))
    }

    fn label_values(&self, label: &str) -> Call<'_, BTreeSet<String>> {
        ready(self.respond(|state, _| {
            Ok(state.volumes.values().filter_map(|volume| volume.labels.get(label).cloned()).collect())
        }))
    }
}
