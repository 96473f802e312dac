use super::super::facts::{Addresses, Installation};
use super::super::report::Report;
use super::*;
use crate::printer::Printable;

fn engine(api: &str, live_restore: LiveRestore) -> Engine {
    Engine::Responding { version: "20.10.24".into(), api: api.into(), live_restore }
}

fn healthy() -> Facts {
    Facts {
        config: Config { path: "/etc/jaco/jacod.yaml".into(), file: FileState::Present },
        engine: engine("1.41", LiveRestore::On),
        apparmor: AppArmor { in_kernel: false, has_parser: false },
        cgroup: Cgroup::V2,
        missing_controllers: Vec::new(),
        ports: [
            (Listener::Http, 80),
            (Listener::Https, 443),
            (Listener::Api, 7000),
            (Listener::Cluster, 7001),
            (Listener::Metrics, 7002),
        ]
        .map(|(listener, number)| Port { listener, number, user: PortUser::Free })
        .to_vec(),
        addresses: Addresses { pool: "10.244.0.0/16".parse().ok(), used_networks: Vec::new() },
        sync: Ok(SyncLatency {
            directory: "/var/lib".into(),
            median: Duration::from_micros(800),
            worst: Duration::from_millis(3),
        }),
        clock: Clock { synchronized: Some(true), before_build: false },
        space: Ok(DiskSpace { directory: "/var/lib".into(), available: 50_000_000_000, total: 100_000_000_000 }),
        tun: true,
        nft: true,
        can_build: true,
        installation: Installation {
            has_daemon: true,
            has_systemd: true,
            missing_units: Vec::new(),
            has_user: true,
            is_enabled: false,
            is_member: false,
        },
    }
}

/// Changes the facts and returns the result of the check `name`. Every other check must stay OK.
fn severity_of(name: &str, change: impl FnOnce(&mut Facts)) -> Severity {
    let mut facts = healthy();
    change(&mut facts);
    let checks = evaluate(&facts);
    for check in &checks {
        assert!(check.name == name || check.result == Severity::Ok, "{check:?}");
        assert_eq!(check.result == Severity::Ok, check.fix.is_none(), "{check:?}");
    }
    checks.iter().find(|check| check.name == name).unwrap().result
}

#[test]
fn a_healthy_machine_is_all_ok() {
    let report = Report::new(evaluate(&healthy()));
    assert!(report.healthy && report.checks.iter().all(|check| check.result == Severity::Ok));
    assert_eq!(
        report.table().lines().take(2).collect::<Vec<_>>(),
        ["CHECK          RESULT   DETAILS", "config         OK       /etc/jaco/jacod.yaml"]
    );
    assert!(!report.table().contains("Suggested fixes"));
}

#[test]
fn binary_only_install_reports_the_missing_parts() {
    assert_eq!(severity_of("jacod", |facts| facts.installation.has_daemon = false), Severity::Warning);
    assert_eq!(severity_of("service", |facts| facts.installation.has_systemd = false), Severity::Warning);
    assert_eq!(severity_of("service", |facts| facts.installation.has_user = false), Severity::Warning);
    assert_eq!(severity_of("service", |facts| facts.installation.is_member = true), Severity::Warning);

    let mut facts = healthy();
    facts.installation.missing_units = vec!["jaco.service", "jaco.socket"];
    facts.installation.has_user = false;
    let fix = evaluate(&facts).pop().unwrap().fix.unwrap();
    assert!(fix.contains("lacks jaco.service, jaco.socket, the jaco user;") && fix.contains("make install"), "{fix}");
}

#[test]
fn missing_or_unsupported_docker_fails_the_check() {
    let engines = [
        Engine::NoSocket("/s".into()),
        Engine::Denied("/s".into()),
        Engine::Unresponsive("/s".into(), "timed out".into()),
        engine("1.40", LiveRestore::On),
        engine("x", LiveRestore::On),
    ];
    for engine in engines {
        assert_eq!(severity_of("engine", |facts| facts.engine = engine), Severity::Missing);
    }
    assert_eq!(severity_of("engine", |facts| facts.engine = engine("1.52", LiveRestore::On)), Severity::Ok);
}

#[test]
fn an_engine_whose_restart_stops_containers_is_a_warning() {
    let set = |found| move |facts: &mut Facts| facts.engine = engine("1.41", found);
    assert_eq!(severity_of("live-restore", set(LiveRestore::Off)), Severity::Warning);
    assert_eq!(
        severity_of("live-restore", set(LiveRestore::Swarm)),
        Severity::Ok,
        "the engine would not start with it"
    );
    let mut facts = healthy();
    set(LiveRestore::Unknown)(&mut facts);
    assert!(evaluate(&facts).iter().all(|check| check.name != "live-restore"));
}

#[test]
fn daemon_config_error_is_printed_in_full() {
    let mut facts = healthy();
    let reason = "listen_addr: no private address; add these two lines to the file:\nlisten_addr: 203.0.113.5:7000\n\
                  cluster_addr: 203.0.113.5:7001";
    facts.config.file = FileState::Rejected(reason.into());
    let text = Report::new(evaluate(&facts)).table();
    assert!(text.contains("\nlisten_addr: 203.0.113.5:7000\ncluster_addr: 203.0.113.5:7001\n"), "{text}");
}

#[test]
fn apparmor_needs_its_parser_only_where_the_kernel_has_it() {
    let set = |in_kernel, has_parser| move |facts: &mut Facts| facts.apparmor = AppArmor { in_kernel, has_parser };
    assert_eq!(severity_of("apparmor", set(true, false)), Severity::Missing);
    assert_eq!(severity_of("apparmor", set(true, true)), Severity::Ok);
}

#[test]
fn every_cgroup_version_is_accepted() {
    for cgroup in [Cgroup::V1, Cgroup::V2, Cgroup::Hybrid] {
        assert_eq!(severity_of("cgroup", |facts| facts.cgroup = cgroup), Severity::Ok);
    }
    assert_eq!(severity_of("cgroup", |facts| facts.cgroup = Cgroup::Absent), Severity::Missing);
    assert_eq!(severity_of("cgroup", |facts| facts.missing_controllers.push("memory")), Severity::Warning);
}

#[test]
fn ports_must_be_free_or_used_by_jacod() {
    let held = |index: usize, name: &str| {
        let holder = PortUser::Processes(name.split(' ').map(str::to_owned).collect());
        move |facts: &mut Facts| facts.ports[index].user = holder
    };
    assert_eq!(severity_of("port 80", held(0, "jacod")), Severity::Ok);
    assert_eq!(severity_of("port 80", held(0, "jacod systemd")), Severity::Ok, "systemd keeps it for the next start");
    assert_eq!(severity_of("port 80", held(0, "systemd")), Severity::Missing);
    assert_eq!(severity_of("port 80", held(0, "nginx")), Severity::Missing);
    assert_eq!(severity_of("port 443", held(1, "nginx")), Severity::Missing);
    assert_eq!(severity_of("port 7001", |facts| facts.ports[3].user = PortUser::Unknown), Severity::Warning);
}

#[test]
fn port_severity_depends_on_its_purpose_not_its_number() {
    let moved = |facts: &mut Facts| {
        facts.ports[0].number = 8080;
        facts.ports[0].user = PortUser::Processes(vec!["nginx".to_owned()]);
    };
    assert_eq!(severity_of("port 8080", moved), Severity::Missing);
    assert_eq!(severity_of("config", |facts| facts.config.file = FileState::Rejected("no".into())), Severity::Missing);
    assert_eq!(severity_of("config", |facts| facts.config.file = FileState::Absent), Severity::Ok);
}

#[test]
fn slow_or_small_disks_are_reported() {
    let slow =
        SyncLatency { directory: "/d".into(), median: Duration::from_millis(30), worst: Duration::from_millis(90) };
    assert_eq!(severity_of("fsync", |facts| facts.sync = Ok(slow)), Severity::Warning);
    assert_eq!(severity_of("fsync", |facts| facts.sync = Err("denied".into())), Severity::Warning);
    let space = |available| {
        move |facts: &mut Facts| facts.space = Ok(DiskSpace { directory: "/d".into(), available, total: 1 << 40 })
    };
    assert_eq!(severity_of("disk space", space(1 << 20)), Severity::Missing);
    assert_eq!(severity_of("disk space", space(1 << 30)), Severity::Warning);
}

#[test]
fn clock_tun_nft_and_buildx_are_warnings() {
    let clock =
        |synchronized, before_build| move |facts: &mut Facts| facts.clock = Clock { synchronized, before_build };
    assert_eq!(severity_of("clock", clock(Some(false), false)), Severity::Warning);
    assert_eq!(severity_of("clock", clock(None, false)), Severity::Warning);
    assert_eq!(severity_of("clock", clock(Some(true), true)), Severity::Warning);
    assert_eq!(severity_of("tun", |facts| facts.tun = false), Severity::Warning);
    assert_eq!(severity_of("nft", |facts| facts.nft = false), Severity::Warning);
    assert_eq!(severity_of("builds", |facts| facts.can_build = false), Severity::Warning);
}

#[test]
fn table_ends_with_the_suggested_fixes() {
    let mut facts = healthy();
    facts.nft = false;
    let report = Report::new(evaluate(&facts));
    assert!(report.healthy);
    assert!(report.table().ends_with("\nSuggested fixes:\n  nft: apt-get install nftables\n"), "{}", report.table());
}
