//! Detects alert targets whose deliveries are failing. Does no I/O.

use jaco_state::View;
use jaco_types::{AlertState, AlertTarget, CLUSTER_KEY};

use crate::problem::{Kind, Problem};

pub(crate) fn find(view: &View) -> Vec<Problem> {
    let problem = |target: &AlertTarget| {
        let name = &target.name;
        let failure = view.get::<AlertState>(CLUSTER_KEY)?.failures.get(&target.id())?;
        let what = format!("cannot deliver alerts to target {name}: {}", failure.reason);
        let advice =
            format!("run `jaco alert test {name}`; if the URL has changed, remove the target and add it again");
        Some(Problem { since_ms: Some(failure.since_ms), ..Problem::new(Kind::AlertTarget, name, &what, &advice) })
    };
    view.list::<AlertTarget>().filter_map(problem).collect()
}
