//! Tests project files, secrets and volume data while disks fill up and hosts fail.

use std::process::Command;

use anyhow::{Context, ensure};
use jaco_lab::{Host, repeats};

use super::fixture::Fixture;
use crate::support::cluster::{erase, options};

/// Enough free space for the log, but not for the project.
const NEARLY_FULL: u64 = 20 << 20;

pub(crate) fn files_need_a_quorum_of_disks_and_missing_copies_are_repaired(
    fixture: &mut Fixture,
) -> anyhow::Result<()> {
    fixture.write_project("full", "volumes: [./large.bin:/large:ro], deploy: {replicas: 0}", "")?;
    let [second, third] = [2, 3].map(|number| fixture.lab.host(number));
    second.fill_disk(NEARLY_FULL)?;
    third.fill_disk(NEARLY_FULL)?;
    let rejected =
        fixture.script(2, "full", "head -c 12M /dev/urandom >large.bin; refuses disk_full apply").and_then(|()| {
            fixture.script(
                1,
                "full",
                "refuses 'to the required 2 nodes*not enough disk space' apply; \
                 refuses deployment_not_found jaco history full",
            )
        });
    second.free_disk()?;
    let applied = fixture.script(1, "full", "apply");
    third.free_disk()?;
    rejected.and(applied)?;
    let large = "find /var/lib/jaco/blobs -size 13M ! -name '*.part'";
    fixture.script(3, "full", &format!("soon says blobs {large}; echo rot | dd conv=notrunc seek=9 of=$({large})"))?;
    fixture.write_project("full", "volumes: [./large.bin:/large:ro], deploy: {mode: global}", "")?;
    fixture.script(
        3,
        "full",
        "apply; jaco exec full-web-host3 cat /large | cmp - large.bin; \
         jaco delete full --wait; soon exits 1 '' compgen -G '/var/lib/jaco/files/full@*'",
    )
}

pub(crate) fn a_node_loses_power_during_an_upload_and_a_move(fixture: &mut Fixture) -> anyhow::Result<()> {
    fixture.write_project("upload", "volumes: [./large.bin:/large:ro]", "")?;
    fixture.write_project(
        "moving",
        "volumes: [./data:/data], \
         deploy: {placement: {constraints: ['node.hostname != ${NOT}', node.hostname != host2]}}",
        "",
    )?;
    fixture.write_project("free", "volumes: [./compose.yml:/file], deploy: {replicas: 3}", "")?;
    fixture.script(1, "free", "apply; says host3 replicas web host")?;
    let megabytes = repeats(50, 400);
    let fill = format!("head -c {megabytes}000000 /dev/urandom >/data/file; md5sum /data/file >/data/sum");
    fixture.script(1, "moving", &format!("apply -e NOT=host3; apply -e NOT=none; inside web '{fill}'"))?;
    // Kill the client as soon as part of its upload has arrived. The file name ends with the size, which distinguishes
    // it from other partial uploads.
    fixture.script(
        3,
        "upload",
        "head -c 60M /dev/urandom >large.bin; \
         jaco apply >/dev/null 2>&1 & \
         until [ -s /var/lib/jaco/blobs/*-629?????.part ]; do kill -0 $!; done; kill -9 $!",
    )?;
    let moving = fixture.lab.host(1).spawn(&["jaco", "volume", "move", "moving/data", "host3"])?;
    // Suspend the receiver as soon as it has some data, so that the move cannot finish before the power failure.
    fixture.script(
        3,
        "moving",
        "until [ -s /var/lib/docker/volumes/jaco_moving_*/_data/file ]; do ((SECONDS < 60)); sleep 0.01; done; \
         pkill -STOP -x jacod",
    )?;
    fixture.lab.host(3).kill()?;

    let running_elsewhere =
        "soon lacks host3 replicas web host; soon says 'running running running' replicas web state";
    let survived = fixture
        .script(1, "free", &format!("{running_elsewhere}; refuses deployment_not_found jaco history upload"))
        .and_then(|()| fixture.script(1, "moving", "says host1 replicas web host; inside web 'md5sum -c /data/sum'"));
    fixture.boot(3)?;
    survived?;
    ensure!(moving.output().contains("nothing was moved"), "{}", moving.output());
    fixture.wait_ready()?;
    fixture.script(
        3,
        "upload",
        "apply; says \"$(md5sum <large.bin)\" inside web 'md5sum </large'; \
         jaco delete upload; jaco delete moving; jaco delete free",
    )?;
    fixture.script(3, "moving", "soon exits 1 '' compgen -G '/var/lib/docker/volumes/jaco_moving_*/_data/file'")?;
    fixture.script(1, "", "for check in */.has-data.sh; do name=${check%/*}; . $check; done")
}

pub(crate) fn secrets_are_on_no_disk_and_come_back_without_a_leader(fixture: &mut Fixture) -> anyhow::Result<()> {
    fixture.write_project(
        "vault",
        "secrets: [key], volumes: ['.:/project:ro'], deploy: {mode: global}",
        "secrets: {key: {file: key}}",
    )?;
    fixture.script(
        1,
        "vault",
        "echo classified >key; apply; jaco backup --file ../vault.tar.gz; \
         exits 1 '' zgrep -a -e classified -e Y2xhc3NpZmll ../vault.tar.gz",
    )?;
    // No file may disappear during the search, because grep treats that as an error.
    fixture.lab.each(Host::freeze)?;
    let searched = fixture.lab.each(check_no_secret);
    fixture.lab.each(Host::kill)?;
    fixture.boot(2)?;
    let alone = fixture.script(2, "vault", "soon says classified docker exec vault-web-host2 cat /run/secrets/key");
    fixture.boot(1)?;
    fixture.boot(3)?;
    searched.and(alone).and(fixture.wait_ready())
}

/// Checks from outside that the disk and the log of a frozen host contain no secret.
fn check_no_secret(host: &Host) -> anyhow::Result<()> {
    let found = Command::new("grep")
        .args(["-rlD", "skip", "-e", "classified", "-e", "Y2xhc3NpZmll"])
        .args(["jaco", "docker/containers", "docker/volumes"])
        .current_dir(host.path("/var/lib")?)
        .output()?;
    // Only exit code 1 means that every file was read and none matched.
    ensure!(found.status.code() == Some(1), "a secret may be on the disk: {found:?}");
    ensure!(!host.jacod().logs().contains("classified"), "a secret is in the log");
    Ok(())
}

/// The base image exists only on the builder node, which is down when the other nodes need the built images.
pub(crate) fn a_built_image_outlives_its_builder(fixture: &mut Fixture) -> anyhow::Result<()> {
    fixture.script(
        3,
        "orphan",
        r#"
        docker tag jaco.test/web:1 jaco.test/base:1
        jaco node label host3 builder=true
        release() {
            echo "services: {web: {
                build: {dockerfile_inline: \"FROM jaco.test/base:1\\nRUN echo $1 >/release\"}, stop_signal: SIGKILL,
                deploy: {replicas: 0, update_config: {monitor: 10ms}}}}" >compose.yml
            apply
        }
        release one; release two"#,
    )?;
    // The directory is the build context, so no extra file may remain in it.
    let endless = r#"sed -i.two 's/echo two/echo begun $$((6 * 7)); sleep 600; &/' compose.yml
        (set +e; jaco apply; echo "ended with $?") >../orphan.log 2>&1 &
        soon says 'begun 42' cat ../orphan.log; mv compose.yml.two compose.yml; jaco node label host3 builder-"#;
    fixture.script(1, "orphan", endless)?;
    fixture.lab.host(3).kill()?;
    let result = fixture.script(
        1,
        "orphan",
        "soon says DOWN jaco node list; soon says 'ended with' cat ../orphan.log
        says 'host3*nothing was applied' cat ../orphan.log; lacks Building apply
        jaco scale orphan/web=1 --wait; says two inside web 'cat /release'
        jaco rollback orphan --to 1 --wait; says one jaco run orphan cat /release
        jaco delete orphan",
    );
    fixture.boot(3)?;
    result.and(fixture.wait_ready())
}

pub(crate) fn a_restored_cluster_has_the_files_and_the_images(fixture: &mut Fixture) -> anyhow::Result<()> {
    let build = r#"build: {dockerfile_inline: "FROM jaco.test/web:1\nRUN echo built >/built"}"#;
    fixture.write_project("saved", &format!("{build}, volumes: [./note.txt:/note:ro], deploy: {{replicas: 0}}"), "")?;
    std::fs::write(fixture.dir("saved/key"), fixture.init_output["recovery_key"].as_str().context("no recovery key")?)?;
    fixture.script(
        1,
        "saved",
        "for old in $(jaco ls -q); do jaco delete $old --wait & done; wait; \
         echo remembered >note.txt; apply --build; sed -i 's/echo built/echo built again/' compose.yml; \
         apply --build; says 'the backup omits image' jaco backup --file all.gz; \
         exits 1 '' zgrep -a remembered all.gz; \
         jaco backup --dir sets --no-volumes; says Image: jaco backup verify sets",
    )?;
    fixture.lab.each(erase)?;
    fixture.script(1, "saved", "jaco restore --input sets --name host1 --recovery-key-file key --old-nodes-are-off")?;
    fixture.lab.host(1).start_jacod(&options())?;
    fixture.script(
        1,
        "saved",
        "docker rmi $(docker images --format '{{.Repository}}:{{.Tag}}' 'jaco.internal/*') || true
        soon says ready jaco node list -o json; says 'remembered*built again' jaco run saved cat /note /built
        refuses 'no reachable node has the image' jaco rollback saved --to 1",
    )
}
