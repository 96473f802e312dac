//! Tests rollouts, jobs, drains and autoscaling on a cluster of three hosts with the daemon's default timings. Host 2
//! has the newest Docker version.

mod changes;
mod engines;
mod fixture;

use jaco_lab::{Case, cases};

pub(crate) const CASES: &[Case<fixture::Fixture>] = cases![
    changes::releases_jobs_autoscaling_and_placeholders,
    changes::placement_explains_itself_and_a_drain_names_what_stays,
    changes::no_request_fails_during_changes,
    changes::concurrent_applies_converge_during_a_drain_and_a_leader_change,
    changes::a_power_failure_starts_a_standby_and_keeps_the_start_order,
    engines::a_stalled_or_restarted_engine_causes_no_false_success,
    changes::packet_loss_does_not_cause_repeated_rescheduling,
];
