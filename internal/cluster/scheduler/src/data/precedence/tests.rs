//! Compares the precedence order with the decisions of release 0.0.3, so that an upgrade reschedules no replica.

use std::collections::BTreeSet;

use jaco_state::Store;
use jaco_testkit::{cluster_store, deployed, deployment_name, deployment_spec, service_name};
use jaco_types::{CopyState, Mount, RevisionCounter, VolumeName, VolumeSpec};
use proptest::prelude::*;
use proptest::sample::select;

use super::*;
use crate::data::data_nodes::{is_recorded, service_entry_key};
use crate::tests::{hosts, property_config, service, with_volume};

/// The implementation from release 0.0.3.
fn reference(
    view: &View,
    spec: &DeploymentSpec,
    service: &ServiceName,
    mount: &DataMount<'_>,
) -> BTreeMap<u32, DataLocation> {
    let copies = mount.copies(view, spec);
    let mut found = Vec::new();
    for (copy, writer) in copies.iter().flat_map(|copy| copy.writers.iter().map(move |writer| (copy, writer))) {
        let whose = Ownership::of(view, spec, service, &mount.key, writer);
        let is_of_replica = |data: TrackedData<'_>| {
            !data.has_placeholders() || data.is_copy(view, spec, (service, writer.number), copy)
        };
        // A host path may move from another deployment together with its service. A reader follows only a current
        // writer; see below.
        let is_drawn = || {
            mount.is_written
                && writing_service(view, writer, copy).is_none_or(is_bound_by_paths)
                && spec.services.get(service).is_some_and(is_bound_by_paths)
        };
        let is_foreign_path = mount.path().is_some() && whose == Ownership::OtherDeployment;
        let counts = mount.tracked.is_none_or(is_of_replica) && (!is_foreign_path || is_drawn());
        if counts {
            found.push((whose, copy.generation, writer.number, copy.node));
        }
    }
    if let Some(counter) = view.get::<RevisionCounter>(spec.name.as_str())
        && !is_recorded(view, spec, mount)
    {
        for (whose, key) in
            [(Ownership::OtherService, &mount.key), (Ownership::Own, &service_entry_key(&mount.key, service))]
        {
            found.extend(
                counter.data_nodes.get(key).into_iter().flatten().map(|(number, node)| (whose, 0, *number, *node)),
            );
        }
    }
    if let ([], [only]) = (&found[..], &without_writers(view, spec, mount)[..]) {
        found.push((Ownership::Former, only.generation, 0, only.node));
    }
    // Without a writer, a reader uses the copy that an operator selected.
    if found.is_empty() && !mount.is_written && mount.is_plain_volume() {
        let chosen = copies.iter().filter(|copy| copy.is_written && !copy.is_superseded() && copy.was_chosen());
        found.extend(chosen.map(|copy| (Ownership::Former, copy.generation, 0, copy.node)));
    }
    let name = service;
    let service = spec.services.get(service);
    if let Some(path) = mount.path()
        && service.is_some_and(is_bound_by_paths)
    {
        let foreign = foreign_writers(view, spec, (name, path));
        found.extend(foreign.map(|(writer, node)| (Ownership::OtherDeployment, 0, writer.number, node)));
    }
    let is_listed = |node| service.is_none_or(|service| is_in_hosts(view, service, node));
    found.sort_unstable_by_key(|(whose, generation, _, node)| (*whose, is_listed(*node), *generation, *node));
    found.into_iter().map(|(whose, _, number, node)| (number, DataLocation { node, ownership: whose })).collect()
}

/// A source that starts with a slash is a host path. Any other source is the `name:` of a volume.
const SOURCES: [&str; 5] = ["data", "db-{{.Task.Slot}}", "db-{{.Node.Hostname}}", "/srv/db", "/srv/db-{{.Task.Slot}}"];

#[derive(Debug, Clone)]
struct User {
    read_only: bool,
    placement: Placement,
    reschedule: Reschedule,
}

impl User {
    fn service(&self, source: &str) -> ServiceSpec {
        let mut service = with_volume(service(2));
        let mount = &mut service.container.mounts[0];
        if source.starts_with('/') {
            let (source, target) = (source.to_owned(), "/data".to_owned());
            *mount =
                Mount::Bind { source, target, read_only: self.read_only, create_host_path: false, propagation: None };
        } else if let Mount::Volume { read_only, .. } = mount {
            *read_only = self.read_only;
        }
        ServiceSpec { placement: self.placement.clone(), reschedule: self.reschedule, ..service }
    }
}

fn user() -> impl Strategy<Value = User> {
    let placements = vec![Placement::Spread, Placement::Spread, hosts(&["a", "b"]), Placement::Global];
    let reschedule = select(vec![Reschedule::Auto, Reschedule::Auto, Reschedule::Always]);
    (prop::bool::weighted(0.3), select(placements), reschedule).prop_map(|(read_only, placement, reschedule)| User {
        read_only,
        placement,
        reschedule,
    })
}

fn spec(name: &str, source: &str, users: &[User]) -> DeploymentSpec {
    let mut spec =
        deployment_spec(name, ["db", "other"].into_iter().zip(users.iter().map(|user| user.service(source))));
    let volume = VolumeSpec { literal_name: Some(source.to_owned()), ..VolumeSpec::default() };
    spec.volumes.insert(VolumeName::new("data").unwrap(), volume);
    spec
}

#[derive(Debug, Clone)]
struct Record {
    node: NodeId,
    /// The index of the replica that the copy is named after.
    number: u32,
    state: CopyState,
    generation: u64,
    is_written: bool,
    writers: BTreeSet<Writer>,
}

/// The cluster has three nodes, so the fourth is a removed node.
fn node() -> impl Strategy<Value = NodeId> {
    (1..=4_u64).prop_map(NodeId)
}

fn record() -> impl Strategy<Value = Record> {
    let writer = (select(vec!["shop", "shop", "blog", "deleted"]), select(vec!["db", "other", "renamed"]), 0..2_u32);
    let writer = writer.prop_map(|(deployment, service, number)| Writer {
        deployment: deployment_name(deployment),
        service: service_name(service),
        number,
    });
    let state = select(vec![CopyState::Valid, CopyState::Valid, CopyState::Outdated, CopyState::AwaitsRestore]);
    (node(), 0..2_u32, state, 0..3_u64, prop::bool::weighted(0.8), prop::collection::btree_set(writer, 0..3)).prop_map(
        |(node, number, state, generation, is_written, writers)| Record {
            node,
            number,
            state,
            generation,
            is_written,
            writers,
        },
    )
}

proptest! {
    #![proptest_config(property_config(6000))]

    #[test]
    fn each_replica_gets_the_node_that_release_0_0_3_gave_it(
        source in select(&SOURCES[..]),
        users in prop::collection::vec(user(), 3),
        records in prop::collection::vec(record(), 0..4),
        entries in prop::collection::vec((any::<bool>(), 0..2_u32, node()), 0..3),
    ) {
        let cluster = cluster_store(&["a", "b", "c"]);
        let shop = spec("shop", source, &users[..2]);
        let name = service_name("db");
        let mount = data_mounts(&shop, &shop.services[&name]).next().unwrap();
        let mut own = deployed(shop.clone());
        for (is_own, number, node) in entries {
            let key = if is_own { service_entry_key(&mount.key, &name) } else { mount.key.clone() };
            own.counter.data_nodes.entry(key).or_default().insert(number, node);
        }
        cluster.write(|transaction| own.put_into(transaction)).unwrap();
        cluster.write(|transaction| deployed(spec("blog", source, &users[2..])).put_into(transaction)).unwrap();
        for Record { node, number, state, generation, is_written, writers } in records {
            let unused = mount.tracked.unwrap().unused_copy(&cluster.view(), &shop, (&name, number), node);
            let copy = VolumeCopy { state, generation, is_written, writers, ..unused };
            cluster.write(|transaction| _ = transaction.put(copy)).unwrap();
        }
        let view = cluster.view();
        prop_assert_eq!(stored_locations(&view, &shop, &name, &mount), reference(&view, &shop, &name, &mount));
    }
}
