//! Detects nodes that need a reboot, and a rolling reboot that has failed. Does no I/O.

use jaco_state::View;
use jaco_types::{CLUSTER_KEY, Reboot, RebootStep};

use crate::DetectionInputs;
use crate::problem::{Kind, Problem};

pub(crate) fn find(view: &View, inputs: &DetectionInputs) -> Vec<Problem> {
    let pending = inputs.vitals.iter().filter(|(_, vitals)| !vitals.reboot_reason.is_empty());
    let required = pending.filter_map(|(node, vitals)| {
        let host = view.hostname(*node)?;
        let what = format!("{host} needs a reboot: {}", vitals.reboot_reason);
        let advice = format!("run `jaco node reboot {host}`, or `jaco node reboot --all`");
        Some(Problem {
            reporter: Some(host.clone()),
            ..Problem::new(Kind::RebootRequired, host.as_str(), &what, &advice)
        })
    });
    let failed =
        view.get::<Reboot>(CLUSTER_KEY).filter(|reboot| reboot.step == RebootStep::Failed).and_then(|reboot| {
            let host = reboot.current()?;
            let what = format!("the reboot stopped at {host}: {}", reboot.message);
            let advice =
                "fix the cause and run `jaco node reboot` again, or dismiss this with `jaco node reboot --cancel`";
            Some(Problem::new(Kind::RebootFailed, host.as_str(), &what, advice))
        });
    required.chain(failed).collect()
}
