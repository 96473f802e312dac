//! Tests route options, held requests, and ports 80 and 443, from the manifest to the client.

use anyhow::ensure;
use jaco_lab::Traffic;

use super::fixture::{Fixture, NODES, options};
use crate::support::cluster::expect_error;
use crate::support::hosts::{project, shell};
use crate::support::workload::apply;

/// The bcrypt hash of `secret`.
const HASH: &str = "$2y$04$abcdefghijklmnopqrstuu2r9OfJnfCsdneAXAGHnS4UpFFP8WIrW";

pub(crate) fn a_protected_route_survives_key_rotation_and_a_restart_without_quorum(
    fixture: &mut Fixture,
) -> anyhow::Result<()> {
    let [first, second, host] = fixture.nodes();
    let root = host.jaco(&["certificate", "authority", "--domains", "lan"])?.ok()?;
    fixture.outside(&format!("echo '{root}' >>/run/roots"))?;
    fixture.deploy(
        "wiki",
        &format!(
            "domain: wiki.lan, tls: internal, basic_auth: 'u:{HASH}', headers: {{request: {{set: {{k: hunter2}}}}}}"
        ),
    )?;
    fixture.deploy("wiki", "domain: wiki.lan, tls: internal")?;
    fixture.check_certificate(&NODES, "wiki.lan")?;
    let shown =
        fixture.jaco(&["rollback", "wiki"])?.to_string() + &fixture.jaco(&["get", "route", "wiki.lan"])?.to_string();
    ensure!(shown.contains(r#""basic_auth":"u""#) && !shown.contains(HASH) && !shown.contains("hunter2"), "{shown}");
    fixture.jaco(&["cluster", "rotate-key"])?;
    let is_protected = || {
        fixture.wait_for_response(host, "https://wiki.lan", "HTTP/2 401")?;
        fixture.wait_for_response(host, "-u u:secret https://wiki.lan", "hello from jaco")
    };
    is_protected()?;
    let plaintext_files = shell(
        host,
        &format!(
            "cd /var/lib/jaco; grep -rlF -e '{HASH}' -e hunter2 -e 'PRIVATE KEY' --exclude-dir node . || [ $? = 1 ]"
        ),
    )?;
    ensure!(plaintext_files.is_empty(), "{plaintext_files}");
    [host, first, second].iter().try_for_each(|host| host.jacod().stop().map(drop))?;
    host.spawn_jacod(&options())?;
    is_protected()
}

/// The volume makes the update stop-first, and the server only starts listening after a second.
pub(crate) fn the_only_replica_is_replaced_without_a_failed_request(fixture: &mut Fixture) -> anyhow::Result<()> {
    for hostname in ["host1", "host2"] {
        let domain = format!("{hostname}.test");
        let jaco = format!(
            "routes: [{{domain: {domain}, service: web, port: 8080, tls: off}}]\n\
             services: [{{name: web, placement: hosts, hosts: [{hostname}]}}]"
        );
        let deploy = |value: &str| {
            let web = format!(
                "$, command: sh -c 'sleep 1; exec start', environment: [VALUE={value}], volumes: ['data:/data']"
            );
            apply(
                fixture.lab.host(1),
                &project(hostname, &jaco, &format!("services: {{web: {{{web}}}}}\nvolumes: {{data: }}"))?,
            )?;
            fixture
                .nodes()
                .iter()
                .try_for_each(|host| fixture.wait_for_response(host, &format!("{domain}/cgi-bin/show"), value))
        };
        deploy("before")?;
        let clients = fixture
            .lab
            .network()
            .inside(|| fixture.nodes().map(|host| Traffic::start(2, (host.address(), 80).into(), &domain, "/")))?;
        let replaced = deploy("after");
        clients.map(Traffic::stop_and_check).into_iter().try_for_each(|requests| requests.map(drop))?;
        replaced?;
    }
    Ok(())
}

pub(crate) fn a_service_publishes_80_and_443_beside_the_routes(fixture: &mut Fixture) -> anyhow::Result<()> {
    let compose = "services: {proxy: {$, ports: ['80:8080', '443:8080'], environment: [VALUE=fallback]}}";
    let host = fixture.lab.host(1);
    apply(host, &project("rest", "services: [{name: proxy, keep_client_address: true}]", compose)?)?;
    expect_error(host, &["apply", &project("late", "", compose)?.jaco()], 7, &["port_conflict"])?;
    for host in fixture.nodes() {
        fixture.wait_for_response(host, "http://any.test/cgi-bin/show", "fallback")?;
        fixture.wait_for_response(host, "http://any.test:443/cgi-bin/show", "fallback")?;
    }
    fixture.check_certificate(&NODES, "shop.test")?;
    fixture.jaco(&["delete", "rest", "--wait"])?;
    fixture.wait_for_response(host, "http://any.test", " 404 ")
}
