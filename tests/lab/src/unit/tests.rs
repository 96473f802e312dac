use super::*;

/// The lease of exclusive containers. The restart delay and the startup itself must fit within it.
const LEASE_TTL: Duration = Duration::from_secs(6);

#[test]
fn the_unit_is_read_and_restarts_the_daemon_well_within_a_lease() {
    let unit = Unit::jacod().unwrap();
    assert_eq!(unit.capabilities, ["net_admin", "net_bind_service", "net_raw", "kill"]);
    assert_eq!((unit.user.as_str(), unit.umask), ("jaco", 0o077));
    assert_eq!(unit.directories, [("/var/lib/jaco".to_owned(), 0o750), ("/run/jaco".to_owned(), 0o750)]);
    assert!(unit.restart_delay <= LEASE_TTL / 6, "{:?}", unit.restart_delay);
    assert!(UNIT.contains("\nStartLimitIntervalSec=0\n"), "systemd gives up after some starts");
}

#[test]
fn an_unknown_unit_setting_is_rejected() {
    let error = Unit::parse(&UNIT.replace("UMask=", "PrivateUsers=yes\nUMask=")).unwrap_err();
    assert!(error.to_string().contains("PrivateUsers"), "{error}");
    Unit::parse(&UNIT.replace("ProtectSystem=strict", "ProtectSystem=full")).unwrap_err();
}

#[test]
fn users_are_added_once() {
    let (mut passwd, mut group) = ("root:x:0:0::/root:/bin/sh\n".to_owned(), "docker:x:105:alice\n".to_owned());
    for _ in 0..2 {
        add_users(&mut passwd, &mut group);
    }
    assert_eq!(passwd, "root:x:0:0::/root:/bin/sh\njaco:x:970:970::/:/usr/sbin/nologin\n");
    assert_eq!(group, "docker:x:105:alice,jaco\njaco:x:970:\n");
}
