//! Tests that the cluster obtains exactly one certificate per domain, despite failures of its nodes and of the CA.

use anyhow::{Context, ensure};

use super::fixture::{Fixture, NODES};
use crate::support::cluster::expect_error;
use crate::support::hosts::{shell, within};

const ORDER: &str = "Added order";
const AUTHORIZATION_READ: &str = "POST /authZ/";
const VALIDATED: &str = "set VALID";

pub(crate) fn every_node_serves_one_certificate_and_resumes_the_sessions_of_the_others(
    fixture: &mut Fixture,
) -> anyhow::Result<()> {
    fixture.check_certificate(&NODES, "shop.test")?;
    ensure!(fixture.count_in_ca_log(ORDER) == 1 && fixture.count_in_ca_log("Attempting to validate") == 3);
    let [first, second, third] = fixture.nodes();
    fixture.wait_for_response(first, "--http1.1 https://shop.test", "HTTP/1.1 200")?;
    fixture.wait_for_response(second, "--http2 https://shop.test", "HTTP/2 200")?;
    fixture.wait_for_response(third, "http://shop.test/a?b", "location: https://shop.test/a?b")?;
    fixture.handshake(first, "shop.test", "-sess_out /run/session")?;
    ensure!(fixture.handshake(third, "shop.test", "-sess_in /run/session")?.contains("Reused, TLSv1.3"));
    ensure!(fixture.result(third, "shop.test", "issued")?["issuer"].to_string().contains("Pebble"));
    ensure!(fixture.jaco(&["audit"])?.to_string().contains("certificate_issued"));
    let metrics = shell(third, "curl -fs --noproxy '*' 127.0.0.1:7002/metrics")?;
    for line in
        [r#"certificate_days_left{domain="shop.test"}"#, r#"route_requests_total{route="shop.test",class="3xx"} 1"#]
    {
        ensure!(metrics.contains(line), "{metrics}");
    }
    Ok(())
}

pub(crate) fn the_next_leader_finishes_the_order_of_a_killed_one(fixture: &mut Fixture) -> anyhow::Result<()> {
    fixture.check_certificate(&NODES, "shop.test")?;
    let (leader, before) = (fixture.cluster().leader(&NODES)?, fixture.count_in_ca_log(ORDER));
    let others: Vec<_> = NODES.into_iter().filter(|node| *node != leader).collect();
    fixture.route_ca_to(&[])?;
    fixture.jaco(&["apply", &Fixture::site("killed", "domain: killed.test")?.jaco()])?;
    within(30, "the CA validates", || {
        (fixture.count_in_ca_log("http://killed.test") > 0).then_some(()).context("not yet")
    })?;
    // The next leader reads the pending challenge, and waits for the unresponsive node. Meanwhile, the CA finishes its
    // validation.
    let (reads, validations) = (fixture.count_in_ca_log(AUTHORIZATION_READ), fixture.count_in_ca_log(VALIDATED));
    fixture.lab.host(leader).jacod().pause()?;
    let logs_more =
        |text, count| within(30, text, || (fixture.count_in_ca_log(text) > count).then_some(()).context("not logged"));
    let validated = logs_more(AUTHORIZATION_READ, reads)
        .and_then(|()| fixture.route_ca_to(&others))
        .and_then(|()| logs_more(VALIDATED, validations));
    fixture.lab.host(leader).jacod().kill9()?;
    validated?;
    fixture.check_certificate(&others, "killed.test")?;
    ensure!(fixture.count_in_ca_log(ORDER) == before + 1, "there was a second order");
    Ok(())
}

pub(crate) fn without_acme_no_packet_reaches_the_ca(fixture: &mut Fixture) -> anyhow::Result<()> {
    let host = fixture.lab.host(3);
    host.jaco_json(&["cluster", "set", "acme_enabled=false"])?;
    fixture.wait_for_response(host, "http://shop.test", "hello from jaco")?;
    fixture.outside(
        "nft 'add chain ca in { type filter hook input priority 0; }; add rule ca in tcp dport 14000 counter'",
    )?;
    let is_silent = || anyhow::Ok(fixture.outside("nft list chain ca in")?.contains("packets 0 "));
    fixture.deploy("quiet", "domain: quiet.test")?;
    fixture.result(host, "quiet.test", "acme_disabled")?;
    fixture.wait_for_response(host, "http://quiet.test", "hello from jaco")?;
    ensure!(is_silent()? && shell(host, "jacod config")?.contains("acme_enabled: false"));
    host.jaco_json(&["cluster", "set", "acme_enabled=true"])?;
    fixture.check_certificate(&NODES, "quiet.test")?;
    ensure!(!is_silent()?, "the counter counts nothing");
    fixture.deploy("quiet", "domain: missing.test")?;
    fixture.result(host, "missing.test", "name_not_found").map(drop)
}

pub(crate) fn a_deleted_deployment_loses_the_certificate_that_no_other_uses(
    fixture: &mut Fixture,
) -> anyhow::Result<()> {
    let host = fixture.lab.host(2);
    fixture.deploy("first", "domain: gone.test, path: /first")?;
    let serial = fixture.result(host, "gone.test", "issued")?["serial"].take();
    for keys in ["domain: gone.test, path: /first", "domain: gone.test, tls: off"] {
        expect_error(host, &["apply", &Fixture::site("second", keys)?.jaco()], 7, &["route_conflict"])?;
    }
    fixture.deploy("second", "domain: gone.test")?;
    fixture.jaco(&["delete", "first", "--wait"])?;
    ensure!(fixture.result(host, "gone.test", "issued")?["serial"] == serial);
    fixture.jaco(&["delete", "second", "--wait"])?;
    ensure!(fixture.handshake(host, "gone.test", "")?.contains("JACO has no certificate"));
    fixture.deploy("second", "domain: gone.test")?;
    ensure!(fixture.result(host, "gone.test", "issued")?["serial"] != serial);
    Ok(())
}

pub(crate) fn a_ca_that_was_away_for_an_hour_and_has_lost_its_accounts_issues_again(
    fixture: &mut Fixture,
) -> anyhow::Result<()> {
    fixture.check_certificate(&NODES, "shop.test")?;
    fixture.ca.take().context("no CA runs")?.kill()?;
    fixture.deploy("away", "domain: away.test")?;
    let shift =
        |fixture: &Fixture, minutes: i64| fixture.nodes().iter().try_for_each(|host| host.shift_clock(60 * minutes));
    for (minutes, failures) in [(0, 1), (15, 2), (45, 3), (60, 3)] {
        shift(fixture, minutes)?;
        within(30, "the next attempt fails", || {
            let found = fixture.jaco(&["audit"])?.to_string().matches("ca_unreachable").count();
            (found == failures).then_some(()).with_context(|| format!("{found} failures after {minutes} minutes"))
        })?;
    }
    fixture.start_ca()?;
    fixture.check_certificate(&NODES, "shop.test")?;
    ensure!(fixture.count_in_ca_log(ORDER) == 0, "the backoff is not over");
    shift(fixture, 105)?;
    fixture.check_certificate(&NODES, "away.test")
}

pub(crate) fn a_new_node_serves_the_certificate_without_an_order(fixture: &mut Fixture) -> anyhow::Result<()> {
    fixture.check_certificate(&NODES, "shop.test")?;
    let before = fixture.count_in_ca_log(ORDER);
    fixture.cluster().add(4, 1)?;
    fixture.check_certificate(&[1, 4], "shop.test")?;
    ensure!(fixture.count_in_ca_log(ORDER) == before);
    fixture.jaco(&["node", "remove", "host4"]).map(drop)
}
