//! Tests builds and pulls that exhaust a real disk and real memory, using the scripts in `tests/builds`.
//!
//! The hosts are set up as in the `projects` suite, but each Docker daemon has its own small disk, and uses a Docker
//! Hub mirror on host 1.

use std::time::Duration;

use jaco_lab::{Case, Shared, cases};

use crate::projects::{self, builds::run};
use crate::support::cluster::options;
use crate::support::hosts::shell;

pub(crate) const CASES: &[Case<Fixture>] = cases![
    self::an_image_from_a_mirror_outlives_the_mirror,
    self::a_layer_that_unpacks_without_end_fills_no_disk,
    self::a_build_that_writes_without_end_fills_no_disk,
    self::a_build_that_eats_all_memory_is_stopped,
];

const MIRROR_PORT: u16 = 5005;

pub(crate) struct Fixture(projects::Fixture);

impl Shared for Fixture {
    fn start() -> anyhow::Result<Self> {
        let cluster = projects::Fixture::start()?;
        // The reserves are a fraction of the disk size, so the disk has a realistic size. The ballast file is allocated
        // but never written.
        let script = format!(
            r#"cd /var/lib/docker; truncate --size 10G disk; mkfs.ext4 -q -m 0 -E lazy_journal_init=1 disk
            mount -o loop,noinit_itable disk /var/lib/docker; cd /var/lib/docker
            fallocate --length $(($(df --output=avail --block-size=1M . | tail -n 1) - 1200))M ballast
            settings=$(cat /etc/docker/daemon.json || echo {{}})
            echo "$settings" | jq '."registry-mirrors" = ["http://{}:{MIRROR_PORT}"]' >/etc/docker/daemon.json"#,
            cluster.lab.host(1).address()
        );
        cluster.lab.each(|host| {
            host.stop_docker()?;
            shell(host, &script)?;
            host.start_docker()?;
            // Restart the daemon, because its sandbox does not see mounts that the host adds later.
            host.jacod().stop()?;
            host.start_jacod(&options())?;
            host.wait_for_docker(Duration::from_secs(60))
        })?;
        cluster.wait_ready()?;
        cluster.lab.build_web_image()?;
        Ok(Fixture(cluster))
    }

    fn diagnostics(&self) -> String {
        self.0.diagnostics()
    }

    fn clear(&mut self) -> anyhow::Result<()> {
        self.0.script(1, "all", "for name in $(jaco ls -q); do jaco delete $name --wait; done")
    }
}

impl Fixture {
    /// Starts the mirror, and returns its process and address.
    fn registry(&self) -> anyhow::Result<(impl Sized + use<>, String)> {
        let config = format!("{{version: 0.1, storage: {{inmemory: {{}}}}, http: {{addr: ':{MIRROR_PORT}'}}}}");
        self.0.script(1, "mirror", &format!("echo \"{config}\" >registry.yml"))?;
        let (host, config) = (self.0.lab.host(1), self.0.dir("mirror").join("registry.yml"));
        let server = host.spawn(&["docker-registry", "serve", &config.display().to_string()])?;
        Ok((server, format!("{}:{MIRROR_PORT}", host.address())))
    }
}

/// The lab cannot reach Docker Hub.
fn an_image_from_a_mirror_outlives_the_mirror(fixture: &mut Fixture) -> anyhow::Result<()> {
    let (server, registry) = fixture.registry()?;
    let script = format!(
        "made=$(docker run -d --network none --entrypoint sh jaco.test/web:1 -c 'echo mirrored >/which')
        docker wait $made
        image={registry}/library/mirrored:1
        docker commit -c 'ENTRYPOINT [\"sleep\", \"999\"]' -c 'CMD []' $made $image; docker rm $made
        soon docker push $image; docker rmi $image
        echo 'services: {{web: {{image: \"mirrored:1\", stop_signal: SIGKILL}}}}' >compose.yml
        apply
        has_copies() {{ jaco image list -o json | jq -e '.images[0].copies | length >= 2'; }}
        soon has_copies"
    );
    fixture.0.script(1, "mirrored", &script)?;
    drop(server);
    let script = "jaco scale mirrored/web=3 --wait --timeout 60s
        says 'host1 host2 host3' replicas web host
        for n in 0 1 2; do says mirrored jaco exec mirrored-web-$n cat /which; done";
    fixture.0.script(1, "mirrored", script)
}

fn a_layer_that_unpacks_without_end_fills_no_disk(fixture: &mut Fixture) -> anyhow::Result<()> {
    let (_server, registry) = fixture.registry()?;
    let script = format!("registry={registry}; . ./greedy.sh; endless_layer");
    (1..=3).try_for_each(|host| run(&fixture.0, host, &format!("layer{host}"), &script))
}

fn a_build_that_writes_without_end_fills_no_disk(fixture: &mut Fixture) -> anyhow::Result<()> {
    (1..=3).try_for_each(|host| run(&fixture.0, host, &format!("disk{host}"), ". ./greedy.sh; endless_file"))
}

/// The hosts share the machine's memory, so this case runs alone.
fn a_build_that_eats_all_memory_is_stopped(fixture: &mut Fixture) -> anyhow::Result<()> {
    (1..=3).try_for_each(|host| run(&fixture.0, host, &format!("memory{host}"), ". ./greedy.sh; all_memory"))
}
