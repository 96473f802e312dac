//! Tests against third-party software: Debian's Docker registry, and a public Git repository.

use jaco_lab::skip;

use super::fixture::Fixture;

/// The standard and URL-safe base64 encodings of this password differ.
const PASSWORD: &str = "what?~>ä~?x";
/// The htpasswd entry for the user `ci` with that password.
const HTPASSWD: &str = "ci:$2b$04$r6FWMNQ/K4MMbUAgAUA.2ONvHmu5tmpSvMaaCW3Va8YEKI4rSdj2S";
/// `JACO_REAL_PROJECT` may name a mirror of this repository.
const REPOSITORY: &str = "https://github.com/vegasbrianc/prometheus";

/// Starts a registry on host 1 that requires credentials and that all Docker daemons trust. Its files are in the
/// project directory.
fn start_registry(fixture: &Fixture, project: &str, port: u16) -> anyhow::Result<impl Sized + use<>> {
    let (address, dir) = (fixture.lab.host(1).address(), fixture.dir(project).display().to_string());
    fixture.script(
        1,
        project,
        &format!(
            "
        openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=registry -addext subjectAltName=IP:{address} \
            -addext basicConstraints=CA:FALSE -keyout key -out ca.crt
        echo '{HTPASSWD}' >users"
        ),
    )?;
    let config = serde_json::json!({
        "version": "0.1",
        "storage": {"inmemory": {}},
        "auth": {"htpasswd": {"realm": "test", "path": format!("{dir}/users")}},
        "http": {
            "addr": format!(":{port}"),
            "tls": {"certificate": format!("{dir}/ca.crt"), "key": format!("{dir}/key")},
        },
    });
    std::fs::write(format!("{dir}/registry.yml"), config.to_string())?;
    let server = fixture.lab.host(1).spawn(&["docker-registry", "serve", &format!("{dir}/registry.yml")])?;
    (1..=3).try_for_each(|host| {
        fixture.script(host, project, &format!("install -D ca.crt /etc/docker/certs.d/{address}:{port}/ca.crt"))
    })?;
    Ok(server)
}

/// The oldest Docker version resolves the first image, and the newest resolves the second.
pub(crate) fn a_revision_keeps_its_image_when_the_tag_moves(fixture: &mut Fixture) -> anyhow::Result<()> {
    let registry = format!("{}:5001", fixture.lab.host(1).address());
    let functions = format!(
        r#"
        image={registry}/team/moving
        push() {{
            local made; made=$(docker create jaco.test/web:1)
            docker commit -c "ENV RELEASE=$1" $made $image; docker rm $made
            docker --config . push $image; docker rmi $image
        }}
        all_run() {{
            for n in 0 1 2; do says "release $1" jaco exec moving-web-$n sh -c 'echo release $RELEASE'; done
        }}
        "#
    );
    let server = start_registry(fixture, "moving", 5001)?;
    let script = |host, text: &str| fixture.script(host, "moving", &format!("{functions}{text}"));
    script(
        1,
        &format!(
            r#"
        soon docker --config . login -u ci -p '{PASSWORD}' {registry}
        echo '{PASSWORD}' | jaco registry login {registry} -u ci --password-stdin
        quick='stop_signal: SIGKILL, deploy: {{update_config: {{monitor: 1s, parallelism: 0}}}}'
        echo "services: {{web: {{image: '$image', $quick}}}}" >compose.yml
        push one; apply; push two
        says 'No changes' jaco apply --dry-run
        jaco scale moving/web=3 --wait; all_run one
        sed -i 's/deploy: {{/&replicas: 3, /' compose.yml"#
        ),
    )?;
    script(2, "says 'digest: sha256:* -> sha256:' jaco apply --pull --dry-run; apply --pull; all_run two")?;
    drop(server);
    script(
        1,
        &format!(
            "
        jaco rollback moving --wait; all_run one
        says 'stays on sha256:' jaco restart moving --wait; all_run one
        refuses 'nothing was applied' jaco apply --pull
        jaco delete moving; jaco registry logout {registry}"
        ),
    )
}

/// The daemons download `stored` themselves. They cannot read the CA certificate of the registry for `handed`, so
/// Docker pulls that image.
pub(crate) fn images_outlive_their_registry_and_go_with_their_revisions(fixture: &mut Fixture) -> anyhow::Result<()> {
    let address = fixture.lab.host(1).address();
    let servers = (start_registry(fixture, "stored", 5002)?, start_registry(fixture, "handed", 5003)?);
    let on_all = |text: &str| (1..=3).try_for_each(|host| fixture.script(host, "kept", text));
    on_all(&format!("chmod 700 /etc/docker/certs.d/{address}:5003"))?;
    fixture.script(
        1,
        "kept",
        &format!(
            r#"
        echo services: >compose.yml
        for pair in stored:5002 handed:5003; do
            service=${{pair%:*}} registry={address}:${{pair#*:}}
            soon docker --config . login -u ci -p '{PASSWORD}' $registry
            echo '{PASSWORD}' | jaco registry login $registry -u ci --password-stdin
            made=$(docker run -d --network none --entrypoint sh jaco.test/web:1 -c "echo $service >/which")
            docker wait $made
            docker commit -c 'ENTRYPOINT ["sleep", "999"]' -c 'CMD []' $made $registry/$service; docker rm $made
            docker --config . push $registry/$service; docker rmi $registry/$service
            echo "  $service: {{image: '$registry/$service', stop_signal: SIGKILL}}" >>compose.yml
        done
        apply
        fewest() {{ jaco image list -o json | jq -e '[.images[] | select(.users[0].deployment == "kept")
            | .copies | length] | length == 2 and min >= 2'; }}
        soon fewest"#
        ),
    )?;
    drop(servers);
    fixture.script(
        2,
        "kept",
        &format!(
            "
        jaco scale kept/stored=3 kept/handed=3 --wait --timeout 60s
        for service in stored handed; do
            says 'host1 host2 host3' replicas $service host
            for n in 0 1 2; do says $service jaco exec kept-$service-$n cat /which; done
        done
        says 'kept/stored' jaco image list
        jaco delete kept --wait; jaco registry logout {address}:5002; jaco registry logout {address}:5003
        is_empty() {{ jaco image prune && jaco image list -o json | jq -e 'all(.nodes[]; .stored_bytes == 0)'; }}
        soon is_empty"
        ),
    )?;
    on_all(
        "lacks stored docker images -a; lacks handed docker images -a; lacks 127.0.0.1 docker images -a
        says jaco.test/web docker images",
    )
}

pub(crate) fn every_node_pulls_with_the_stored_credentials(fixture: &mut Fixture) -> anyhow::Result<()> {
    let address = fixture.lab.host(1).address();
    let (registry, image) = (format!("{address}:5000"), format!("{address}:5000/team/web:1"));
    let _server = start_registry(fixture, "private", 5000)?;
    fixture.script(
        1,
        "private",
        &format!(
            "
        echo 'services: {{web: {{image: \"{image}\", deploy: {{mode: global}}}}}}' >compose.yml
        soon docker --config . login -u ci -p '{PASSWORD}' {registry}
        docker tag jaco.test/web:1 {image}; docker --config . push {image}; docker rmi {image}
        jaco apply; soon says 'no basic auth credentials' jaco status private -o json
        says 'jaco registry login {registry}' jaco status private -o json
        echo wrong | jaco registry login {registry} -u ci --password-stdin
        echo '{PASSWORD}' | says 'for {registry}/team (user ci)' jaco registry login https://{registry}/team/ \
            -u ci --password-stdin
        soon says 'running running running' replicas web state
        says Removed jaco registry logout {registry}; jaco registry logout unknown.test
        test \"$(jaco registry list -q)\" = {registry}/team
        jaco delete private"
        ),
    )
}

pub(crate) fn a_real_repository_starts_with_one_apply(fixture: &mut Fixture) -> anyhow::Result<()> {
    let source = std::env::var("JACO_REAL_PROJECT").unwrap_or(REPOSITORY.to_owned());
    let cloned = std::process::Command::new("timeout")
        .args(["120", "git", "clone", "--quiet", "--depth=1", &source])
        .arg(fixture.dir("real"))
        .status()?;
    if !cloned.success() {
        return Err(skip(format!("{source} cannot be cloned")));
    }
    // The project mounts `/`, which would be a shared mount under systemd.
    (1..=3).try_for_each(|host| fixture.script(host, "real", "mount --make-shared /"))?;
    // An override file replaces the images, so the repository's own files stay unchanged.
    fixture.script(
        1,
        "real",
        "
        echo services: >docker-compose.override.yml
        for service in prometheus node-exporter alertmanager cadvisor grafana; do
            echo \"  $service: {image: 'jaco.test/web:1', pull_policy: never, \
            entrypoint: start}\" >>docker-compose.override.yml
        done
        apply
        inside prometheus 'cat /etc/prometheus/prometheus.yml' | cmp - prometheus/prometheus.yml
        says 'hello from jaco' inside grafana 'wget -qO- prometheus:8080'
        jaco delete real",
    )
}
