//! Reports when jobs and temporary containers (`jaco run`, standby replicas) have left many volumes or files behind,
//! which only an operator can delete. Does no I/O.

use jaco_state::View;
use jaco_types::{DataOwner, DeploymentSpec, VolumeCopy};

const MIN_REPORTED_LEFTOVERS: usize = 20;

/// Returns the `left_data` entry of a deployment's status, which tells the operator how to delete the leftovers.
pub(super) fn left_data_detail(view: &View, spec: &DeploymentSpec) -> Option<(String, String)> {
    let is_of_run = |owner: &&DataOwner| {
        owner.index.is_run() || spec.services.get(&owner.service).is_some_and(|service| service.job.is_some())
    };
    let written = view.list::<VolumeCopy>().filter(|copy| copy.deployment == spec.name && copy.is_written);
    let owners = Vec::from_iter(written.filter_map(|copy| copy.owner()).filter(is_of_run));
    if owners.len() < MIN_REPORTED_LEFTOVERS {
        return None;
    }
    let DataOwner { service, data, .. } = owners.first()?;
    let path = data.path();
    let text = format!(
        "jobs or temporary containers have left {} volumes or files behind, such as {path} of {service}; run `jaco \
         volume prune {}` to delete the volumes, and mount a tmpfs or a named volume at that path to prevent new \
         ones",
        owners.len(),
        spec.name
    );
    Some(("left_data".to_owned(), text))
}

#[cfg(test)]
mod tests {
    use jaco_state::Store;
    use jaco_testkit::{cluster_store, deployment_spec, service, service_name};
    use jaco_types::{NodeId, ReplicaIndex, ServiceSpec};

    use super::*;

    #[test]
    fn leftover_data_is_reported_only_after_many_job_runs() {
        let job = ServiceSpec { job: Some(Default::default()), ..service("dump:1", 0) };
        let cluster = cluster_store(&["a"]);
        let spec = deployment_spec("shop", [("db", service("db:1", 1)), ("dump", job)]);
        for number in 0..20 {
            assert_eq!(left_data_detail(&cluster.store.view(), &spec), None);
            for name in ["db", "dump"] {
                let service = service_name(name);
                let index = ReplicaIndex::Index(number);
                let owner = DataOwner::of_volume(service, index, "/data");
                let copy = VolumeCopy::unnamed(format!("{name}{number}"), NodeId(1), spec.name.clone(), owner);
                cluster.write(|transaction| _ = transaction.put(VolumeCopy { is_written: true, ..copy })).unwrap();
            }
        }
        let (_, text) = left_data_detail(&cluster.store.view(), &spec).unwrap();
        assert!(
            text.starts_with(
                "jobs or temporary containers have left 20 volumes or files behind, such as /data of dump;"
            ),
            "{text}"
        );
    }
}
