//! Tests the data that outlives a container: its anonymous volumes, its last output, and its network's range.

use std::collections::BTreeMap;

use super::*;

/// The anonymous volumes of every container, by its name.
fn volumes(fixture: &Fixture) -> BTreeMap<String, BTreeMap<String, String>> {
    let state = fixture.engine.state();
    state.containers.values().map(|container| (container.name.clone(), container.anonymous.clone())).collect()
}

#[tokio::test(start_paused = true)]
async fn volumes_that_an_image_declares_stay_with_the_replica_and_never_have_two_users() {
    let fixture = Fixture::new();
    for image in ["image", "two", "three", "four"] {
        let mut state = fixture.engine.state();
        state.images.push(image.to_owned());
        state.image_volumes.insert(image.to_owned(), vec!["/data".to_owned()]);
    }
    fixture.want("image", 1);
    fixture.running().await;
    let first = volumes(&fixture);
    assert_eq!(first["shop-web-0"].keys().collect::<Vec<_>>(), ["/data"]);

    // The order is start-first, because the scheduler does not know volumes that an image declares.
    fixture.engine.state().calls.clear();
    fixture.want("two", 2);
    fixture.until(|seen| seen.generation == 2 && seen.state == ReplicaState::Running).await;
    let calls = fixture.engine.state().calls.clone();
    let at = |wanted: &str| calls.iter().position(|call| call.starts_with(wanted)).unwrap();
    assert!(at("create shop-web-0") < at("remove shop-web-0.old"), "somebody always has the volume: {calls:?}");
    assert!(at("stop shop-web-0.old") < at("start shop-web-0"), "{calls:?}");
    assert_eq!(volumes(&fixture), first);

    // The volumes also survive when the old container is down, and when its network is rebuilt.
    fixture.engine.exit("shop-web-0", 1);
    fixture.want("three", 3);
    fixture.until(|seen| seen.generation == 3 && seen.state == ReplicaState::Running).await;
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(volumes(&fixture), first);
    let before = fixture.bench.observed("shop-web-0").unwrap().container_id;
    fixture.engine.state().networks.values_mut().for_each(|network| network.subnet = "10.9.9.0/24".to_owned());
    tokio::time::sleep(Duration::from_secs(31)).await;
    fixture.until(|seen| seen.container_id != before && seen.state == ReplicaState::Running).await;
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(volumes(&fixture), first);
}

#[tokio::test(start_paused = true)]
async fn a_failure_comes_with_the_last_output_in_the_same_write() {
    let fixture = Fixture::new();
    fixture.want("image", 1);
    fixture.running().await;
    tokio::time::sleep(Duration::from_secs(15)).await;
    let container = fixture.bench.observed("shop-web-0").unwrap().container_id.unwrap();
    let before = fixture.bench.store.view().index();
    fixture.engine.exit("shop-web-0", 3);
    fixture.until(|seen| seen.state == ReplicaState::Failed).await;
    // The fake engine writes each container's id into its log.
    let details = fixture.bench.observed("shop-web-0").unwrap().details;
    assert_eq!((details["last_log"].as_str(), details["exit_code"].as_str()), (container.as_str(), "3"));
    assert_eq!(fixture.bench.store.view().index(), before + 1);
}

#[tokio::test(start_paused = true)]
async fn many_failures_at_once_fit_into_the_store() {
    let bench = Bench::new(TokioClock::start(), "c1", "10.244.0.0/16");
    let desired = testing::desired("shop", "web", &testing::service("image"));
    let observed = (0..400).map(|number| {
        let mut now = observation(&desired, NODE, ReplicaState::Failed);
        now.id = jaco_types::ReplicaId::new(format!("shop-web-{number}")).unwrap();
        // Each of these characters needs two in the stored form.
        now.details.insert("last_log".to_owned(), "\"".repeat(crate::last_output::LOG_BYTES));
        now.details.insert("health_output".to_owned(), "\"".repeat(crate::last_output::HEALTH_BYTES));
        (now.id.clone(), Some(now))
    });
    let observed = observed.collect();
    while let change = report::difference(&bench.store.view(), &observed)
        && !change.is_empty()
    {
        bench.store.commit(change).unwrap();
    }
    assert_eq!(bench.store.view().count::<jaco_types::ReplicaObserved>(), 400);
}

#[tokio::test(start_paused = true)]
async fn a_network_takes_the_next_range_that_is_free_on_cluster_and_engine() {
    let fixture = Fixture::new();
    let foreign = |name: &str, subnet: &str| crate::engine::Network {
        id: name.to_owned(),
        name: name.to_owned(),
        labels: Default::default(),
        subnet: subnet.to_owned(),
    };
    let lan = foreign("lan", "10.244.0.0/25");
    fixture.engine.state().networks.insert(lan.name.clone(), lan);
    // The engine refuses the next range, although none of its networks has it.
    fixture.engine.state().refused_ranges.push("10.244.0.128/26".to_owned());
    fixture.want("image", 1);
    fixture.running().await;
    let network = || fixture.engine.state().networks["jaco_shop__default"].subnet.clone();
    assert_eq!(network(), "10.244.0.192/26");
    let recorded: Vec<String> = fixture.bench.store.view().list::<Subnet>().map(|s| s.cidr.to_string()).collect();
    assert_eq!(recorded, ["10.244.0.192/26"]);
    assert_eq!(fixture.bench.store.view().count::<jaco_types::Claim>(), 1);

    // When no range is free, the error names the foreign networks in the way.
    let all = foreign("everything", "10.0.0.0/8");
    fixture.engine.state().networks.insert(all.name.clone(), all);
    let service = testing::service("image");
    let desired = testing::desired("blog", "web", &service);
    fixture.bench.want(testing::deployment("blog", [("web", service)]), 1, vec![desired]);
    fixture
        .bench
        .until("blog-web-0", SOON, |seen| {
            let message = seen.and_then(|seen| seen.message.as_deref()).unwrap_or_default();
            seen.is_some_and(|seen| seen.code == Some(ErrorCode::SubnetPoolExhausted))
                && message.contains("everything, lan")
        })
        .await;
}
