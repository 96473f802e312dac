use super::*;
use crate::model::Options;
use crate::{SourceNames, resolve};

fn blob() -> BlobId {
    BlobId::of([1; 32], 1)
}

fn bound(
    mounts: [&str; 2],
    found: &[(&str, PathContent)],
    existing: &ExistingVolumes<'_>,
) -> Result<DeploymentSpec, ErrorCode> {
    let compose =
        format!("services: {{a: {{image: x, volumes: [{}]}}, b: {{image: x, volumes: [{}]}}}}", mounts[0], mounts[1]);
    let mut spec = resolve("deployment: shop", &compose, &SourceNames::default(), &Options::default()).spec.unwrap();
    let found = found.iter().map(|(path, found)| ((*path).to_owned(), found.clone())).collect();
    bind(&mut spec, &found, existing).map(|()| spec).map_err(|error| error.code)
}

#[test]
fn services_share_a_directory_through_equivalent_and_nested_paths() {
    let (mounts, found) = (
        ["./x/../data/:/d:ro", "./data/up:/u"],
        [("./data", PathContent::Seed(blob())), ("./data/up", PathContent::Empty)],
    );
    let spec = bound(mounts, &found, &ExistingVolumes::default()).unwrap();
    let [a, b] = ["a", "b"].map(|name| &spec.services[name].container);
    assert!(a.mounts.iter().map(Mount::target).eq(["/d", "/d/up"]));
    assert_eq!(a.volumes().last(), b.volumes().last());
    assert_eq!(a.volumes().next().unwrap().as_str(), "data-c2bbd0");
    let outer_has_data = ExistingVolumes { started: ["./data"].into(), ..ExistingVolumes::default() };
    assert_eq!(bound(mounts, &found, &outer_has_data), Err(ErrorCode::DataChoiceNeeded));
}

#[test]
fn copied_data_stays_in_the_spec_until_a_container_has_run_on_it() {
    let with = |found, existing: &ExistingVolumes<'_>| bound(["./db:/db", ""], &[("./db", found)], existing);
    let live = || PathContent::LiveData(String::new());
    assert_eq!(with(live(), &ExistingVolumes::default()), Err(ErrorCode::DataChoiceNeeded));
    let first = with(PathContent::CopiedData(blob()), &ExistingVolumes::default()).unwrap();
    let mut existing = ExistingVolumes {
        volumes: [("./db", first.volumes.values().next().unwrap().project.as_ref().unwrap())].into(),
        ..ExistingVolumes::default()
    };
    assert_eq!(with(live(), &existing).as_ref(), Ok(&first));
    existing.started.insert("./db");
    for found in [live(), PathContent::Empty, PathContent::Seed(blob())] {
        let later = with(found, &existing).unwrap();
        assert!(later.blobs().is_empty() && later.services == first.services);
    }
    assert_eq!(with(PathContent::CopiedData(blob()), &existing), Err(ErrorCode::Conflict));
}
