//! Tests how long the content that a restore replaced is retained.

use super::*;
use crate::engine::Volume;
use crate::files::layout::Location;
use crate::files::state_file::{Phase, StateFile};

/// According to its name, this content was replaced in 1970.
const REPLACED: &str = "jaco-replaced-5000-3f9a1c3f9a1c";
const INTERRUPTED: &str = "jaco-replaced-6000-3f9a1c3f9a1c";
const SIMILAR: &str = "jaco-replaced-5000-data";

/// Returns a daemon that has just started on this directory.
async fn started(dir: &tempfile::TempDir, volumes: &[&str]) -> Fixture {
    let fixture = Fixture::with(|options| options.files.layout.files = dir.path().to_owned());
    for name in volumes.iter().map(|name| (*name).to_owned()) {
        let (options, labels) = Default::default();
        let volume = Volume { name: name.clone(), mountpoint: String::new(), options, labels };
        fixture.engine.state().volumes.insert(name, volume);
    }
    fixture.want("image", 1);
    fixture.running().await;
    fixture.runtime.maintain_idle_volumes().await.unwrap();
    fixture
}

/// Advances time by this many hours, and returns the remaining volumes.
async fn run_for(fixture: &Fixture, hours: u64) -> Vec<String> {
    for _ in 0..hours {
        tokio::time::advance(Duration::from_hours(1)).await;
        fixture.runtime.maintain_idle_volumes().await.unwrap();
    }
    fixture.engine.state().volumes.keys().cloned().collect()
}

#[tokio::test(start_paused = true)]
async fn replaced_content_is_kept_for_a_week_regardless_of_the_wall_clock() {
    let dir = tempfile::tempdir().unwrap();
    let layout = crate::files::Layout { files: dir.path().to_owned(), ..Default::default() };
    for (name, phase) in [(REPLACED, Phase::InUse), (SIMILAR, Phase::InUse), (INTERRUPTED, Phase::Receiving)] {
        StateFile::in_phase(phase).write(&layout, &Location::Volume(name.to_owned())).await.unwrap();
    }
    let before = started(&dir, &[REPLACED, SIMILAR, INTERRUPTED]).await;
    assert_eq!(run_for(&before, 24).await, [REPLACED, SIMILAR]);
    drop(before);

    let restarted = started(&dir, &[REPLACED, SIMILAR]).await;
    assert_eq!(run_for(&restarted, 6 * 24).await, [REPLACED, SIMILAR]);
    assert_eq!(run_for(&restarted, 1).await, [SIMILAR]);
}
