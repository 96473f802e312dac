//! Tests the removal of directories and helper containers that are no longer needed.

use std::fs;

use super::*;
use crate::Layout;

#[tokio::test(start_paused = true)]
async fn a_directory_with_a_corrupt_state_file_is_kept_and_cleanup_continues() {
    let dir = tempfile::tempdir().unwrap();
    let layout = Layout { files: dir.path().join("files"), secrets: dir.path().join("secrets") };
    // Secrets are checked first, so the error occurs before the other directories are reached.
    let directories = [layout.secrets.join("broken"), layout.files.join("unused"), layout.files.join("mounted")];
    for directory in &directories {
        fs::create_dir_all(directory).unwrap();
    }
    fs::write(layout.secrets.join("broken.json"), "no ledger").unwrap();
    let fixture = Fixture::with(|options| options.files.layout = layout);

    let error = fixture.runtime.shared.runner.files.remove_unused(|path| path.ends_with("mounted")).await.unwrap_err();
    assert_eq!(error.code, ErrorCode::CopyFailed);
    assert!(error.message.contains("broken.json"), "{error}");
    assert_eq!(directories.map(|directory| directory.exists()), [true, false, true]);
}

#[tokio::test(start_paused = true)]
async fn only_a_helper_of_this_node_that_has_not_run_for_five_minutes_is_abandoned() {
    let fixture = Fixture::new();
    let create = async |name: &str, node: NodeId| {
        let labels = [(label::HELPER.to_owned(), node.to_string())].into();
        let helper = NewContainer { image: "image".to_owned(), labels, ..Default::default() };
        fixture.engine.create_container(name, None, helper).await.unwrap()
    };
    let left = async || {
        fixture.runtime.remove_abandoned_helpers().await.unwrap();
        Vec::from_iter(fixture.engine.state().containers.values().map(|container| container.name.clone()))
    };
    create("abandoned", NODE).await;
    create("foreign", NodeId(8)).await;
    fixture.engine.start(&create("running", NODE).await).await.unwrap();
    tokio::time::sleep(Duration::from_secs(299)).await;
    assert_eq!(left().await, ["abandoned", "foreign", "running"]);
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(left().await, ["foreign", "running"]);
}
