//! Checks how rollout settings, jobs, autoscaling and placeholders are parsed, and which invalid settings are rejected.

use std::time::Duration;

use jaco_manifest::{Resolution, SourceNames, resolve};
use jaco_types::{FailureAction, ReplaceOrder, RolloutPolicy};

fn read(jaco: &str, web: &str) -> Resolution {
    let compose = format!("services: {{other: {{image: i}}, web: {{image: i, {web}}}}}");
    resolve(&format!("deployment: shop\n{jaco}"), &compose, &SourceNames::default(), &Default::default())
}

#[test]
fn every_rollout_key_is_parsed_and_a_job_omits_the_ports() {
    let keys =
        "{parallelism: 2, delay: 1s, monitor: 2s, order: stop-first, failure_action: pause, max_failure_ratio: 0.25}";
    let web = format!("ports: ['81:80'], deploy: {{update_config: {keys}, rollback_config: {keys}}}");
    let spec =
        read("jobs: [{name: leap, service: web, command: 'go -{{ .Replica.ID }} x', schedule: 0 0 29 2 *}]", &web)
            .spec
            .unwrap();
    let expected = RolloutPolicy {
        parallelism: Some(2),
        delay: Some(Duration::from_secs(1)),
        monitor: Some(Duration::from_secs(2)),
        order: Some(ReplaceOrder::StopFirst),
        failure_action: FailureAction::Pause,
        max_failure_permille: 250,
    };
    assert_eq!([spec.services["web"].update_config, spec.services["web"].rollback_config], [expected; 2]);
    assert_eq!(spec.services["leap"].container.command.clone().unwrap(), ["go", "-{{ .Replica.ID }}", "x"]);
    assert_eq!((spec.services["leap"].replicas, spec.services["leap"].ports.len()), (0, 0));
}

#[test]
fn invalid_settings_are_rejected_with_a_reason() {
    let many_jobs = format!("jobs: [{}]", "{name: web},".repeat(65));
    let many_placeholders = format!("command: '{}'", "{{.Replica.Peers}}".repeat(129));
    for (jaco, web, expected) in [
        ("jobs: [{name: web, schedule: 0 0 30 2 *}]", "", "never fires"),
        ("jobs: [{name: web, schedule: '* * * * * *'}]", "", "once a minute at most"),
        ("jobs: [{name: web, schedule: '@daily', time_zone: ../../etc/passwd}]", "", "time zone"),
        ("jobs: [{name: web, history: 21}]", "", "between 1 and 20"),
        ("jobs: [{name: nothing}]", "", "service `nothing` is not defined"),
        ("jobs: [{name: other, service: web, command: go}]", "", "already uses this name"),
        ("jobs: [{name: other}]", "depends_on: [other]", "can refer to a job only if"),
        ("jobs: [{name: web}]", "ports: ['81:80']", "cannot have routes or published ports"),
        (&many_jobs, "", "64"),
        ("services: [{name: web, autoscale: {min: 3, max: 2, cpu: 50}}]", "", "must not be greater than `max`"),
        ("services: [{name: web, autoscale: {max: 2}}]", "", "a scaling target is required"),
        ("services: [{name: web, autoscale: {max: 2, memory: 50%}}]", "", "reservation or limit"),
        ("services: [{name: web, autoscale: {min: 0, max: 1}}]", "", "HTTP route"),
        ("services: [{name: web, autoscale: {max: 99999, cpu: 1}}]", "", "replicas"),
        ("", "deploy: {update_config: {max_failure_ratio: NaN}}", "from 0 to 1"),
        ("", "volumes: ['/srv/.{{.Replica.Peers}}.:/data']", "cannot be used in a path"),
        ("", &many_placeholders, "128 placeholders"),
    ] {
        let Resolution { spec, diagnostics } = read(jaco, web);
        assert!(
            spec.is_none() && diagnostics.iter().any(|problem| problem.to_string().contains(expected)),
            "{expected}: {diagnostics:?}"
        );
    }
}
