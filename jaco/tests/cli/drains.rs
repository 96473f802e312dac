//! Tests what `node drain` reports about the node's data.

use jaco_proto::v1::{ListVolumesResponse, NodeInfo, NodeProgressResponse, NodeState, Volume};
use jaco_types::{ErrorCode, UserError};
use serde_json::json;
use tonic::Status;

use crate::fake::{Fake, member};
use crate::fake_volumes::volume;
use crate::run::{CommandResult, jaco_at, run};

fn drained() -> NodeProgressResponse {
    NodeProgressResponse { hostname: "n2".into(), member: true, under_way: true, ..Default::default() }
}

fn drain(lists: Vec<Result<ListVolumesResponse, Status>>, flags: &[&str]) -> CommandResult {
    let fake = Fake::start();
    *fake.script.progress.lock().unwrap() = [drained()].into();
    *fake.script.volumes.lists.lock().unwrap() = lists.into();
    run(jaco_at(&fake.socket(), &["node", "drain", "n2"]).args(flags))
}

fn list(volumes: Vec<Volume>) -> ListVolumesResponse {
    ListVolumesResponse { volumes, ..Default::default() }
}

#[test]
fn forced_drain_names_each_abandoned_volume() {
    let elsewhere = Volume { host: "n1".into(), ..volume("cache", &["web"]) };
    let before = ListVolumesResponse {
        missing: vec![volume("lost", &["queue"])],
        paths: vec![volume("/srv/media", &["web"])],
        ..list(vec![volume("data", &["db", "dump"]), volume("unused", &[]), elsewhere.clone()])
    };
    let lists = vec![Ok(before), Ok(list(vec![volume("data", &[]), volume("unused", &[]), elsewhere]))];
    for flags in [&["--force"][..], &["--force", "--no-wait"]] {
        let end = drain(lists.clone(), flags);
        let warnings = Vec::from_iter(end.stderr.lines().map(|line| line.split(" on n2; ").next().unwrap()));
        let expected = [
            "Warning: db, dump will continue without shop/data",
            "Warning: queue will continue without shop/lost",
            "Warning: web will continue without /srv/media",
        ];
        assert!(end.code == 0 && warnings == expected, "{end:?}");
        assert!(end.stderr.contains("`jaco node uncordon n2` and `jaco volume use shop/data --node n2`"), "{end:?}");
    }
    assert_eq!(drain(lists, &["--force", "-o", "json"]).json()["kept_volumes"], json!(["shop/data", "shop/unused"]));
}

#[test]
fn drain_warns_when_it_cannot_list_the_volumes() {
    let failed = || Err(jaco_proto::to_status(&UserError::new(ErrorCode::Internal, "no list")));
    let used = || Ok(list(vec![volume("data", &["db"])]));
    let unresponsive =
        ListVolumesResponse { unanswered: [("n2".into(), "no list".into())].into(), ..Default::default() };
    for lists in [vec![failed(), used()], vec![used(), failed()], vec![Ok(unresponsive), used()]] {
        for flags in [&["--force"][..], &[]] {
            let end = drain(lists.clone(), flags);
            assert!(end.code == 0 && end.stdout.starts_with("Drained node n2\n"), "{lists:?}: {end:?}");
            assert!(end.stderr.contains("Warning: cannot list the volumes on n2: no list"), "{lists:?}: {end:?}");
        }
    }
}

#[test]
fn drain_suggests_a_move_for_a_live_node_and_a_restore_for_a_down_node() {
    let fake = Fake::start();
    let staying = [("shop-db-0".to_owned(), "its data is on this node".to_owned())].into();
    let progress = NodeProgressResponse { remaining: vec!["shop-db-0".into()], staying, ..drained() };
    *fake.script.progress.lock().unwrap() = [progress].into();
    for (state, is_down) in [(NodeState::Draining, false), (NodeState::Down, true)] {
        let node = NodeInfo { hostname: "n2".into(), status: state.into(), ..member() };
        *fake.script.members.lock().unwrap() = vec![member(), node];
        let end = run(&mut jaco_at(&fake.socket(), &["node", "drain", "n2"]));
        assert!(end.code == 7 && end.stderr.contains("still runs shop-db-0"), "{end:?}");
        let advice = ["`jaco volume restore --node`", "`jaco volume move`"].map(|command| end.stderr.contains(command));
        assert_eq!(advice, [is_down, !is_down], "{end:?}");
    }
}
