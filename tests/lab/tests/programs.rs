//! Runs the projects of `tests/programs`, which have real programs, on a cluster of three hosts. Host 2 has the newest engine.

use jaco_e2e::{Case, Shared, cases};

use crate::projects;

const SOURCES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../programs");

pub(crate) const CASES: &[Case<Fixture>] = cases![
    self::a_shop_keeps_its_orders,
    self::nginx_follows_the_replicas_behind_it_without_a_failed_request,
    self::a_probe_and_the_share_of_errors_judge_a_release,
    self::a_project_moves_in_from_compose_and_keeps_all_its_data,
    // It removes a node, so it comes last.
    self::a_database_never_starts_empty_by_surprise,
];

/// The cluster of the suite `projects`, with the images of `tests/images`.
pub(crate) struct Fixture(projects::Fixture);

impl Shared for Fixture {
    fn start() -> anyhow::Result<Self> {
        let cluster = projects::Fixture::start()?;
        cluster.lab.load_real_images()?;
        Ok(Fixture(cluster))
    }

    fn evidence(&self) -> String {
        let status = self.0.lab.host(1).jaco(&["status"]).map(|output| output.stdout).unwrap_or_default();
        status + &self.0.evidence()
    }

    fn clear(&mut self) -> anyhow::Result<()> {
        self.0.script(1, "all", "for name in $(jaco ls -q); do jaco delete $name --wait; done")
    }
}

impl Fixture {
    fn check(&self, project: &str) -> anyhow::Result<()> {
        self.0.script(1, project, &format!("cp -r '{SOURCES}/{project}/.' .; . ./check.sh"))
    }
}

fn a_shop_keeps_its_orders(fixture: &mut Fixture) -> anyhow::Result<()> {
    fixture.check("shop")
}

fn nginx_follows_the_replicas_behind_it_without_a_failed_request(fixture: &mut Fixture) -> anyhow::Result<()> {
    fixture.check("front")
}

fn a_probe_and_the_share_of_errors_judge_a_release(fixture: &mut Fixture) -> anyhow::Result<()> {
    fixture.check("probed")
}

fn a_database_never_starts_empty_by_surprise(fixture: &mut Fixture) -> anyhow::Result<()> {
    fixture.check("ledger")
}

fn a_project_moves_in_from_compose_and_keeps_all_its_data(fixture: &mut Fixture) -> anyhow::Result<()> {
    fixture.check("moving-in")
}
