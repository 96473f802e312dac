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
    changes::two_applies_meet_a_drain_and_a_new_leader,
    changes::a_power_cut_brings_a_spare_and_keeps_the_start_order,
    engines::a_stalled_or_restarted_engine_makes_no_success,
    changes::packet_loss_moves_nothing_back_and_forth,
];
