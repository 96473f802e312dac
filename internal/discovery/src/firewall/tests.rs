use super::*;
use crate::testing::Namespace;

fn policy(scopes: u32) -> Policy {
    let bridge = |number: u32| {
        let remote_subnets = (0..4).map(|node| (0x0a00_0000 + (number * 4 + node) * 64).into()).collect();
        (
            format!("jaco-{number:010}"),
            Bridge { comment: format!("shop/n{number}"), internal: number == 0, remote_subnets },
        )
    };
    let targets = ["10.0.0.2:80", "10.0.0.3:80"].map(|target| target.parse().unwrap()).into();
    Policy {
        inside: ["10.0.0.0/12", "10.16.0.0/16", "172.28.0.0/24"].map(|range| range.parse().unwrap()).into(),
        mesh: "10.16.0.0/16".parse().unwrap(),
        dns_port: 653,
        bridges: (0..scopes).map(bridge).collect(),
        ports: vec![KernelPort { protocol: jaco_types::Protocol::Udp, port: 9000, targets }],
    }
}

#[test]
fn scopes_change_elements_and_no_rule() {
    let Some(namespace) = Namespace::new("scopes_change_elements_and_no_rule") else { return };
    let mut firewall = namespace.inside(Firewall::open).unwrap();
    // The handles of the table and its rules change when it is replaced.
    let rules = || namespace.shell("nft --terse --handle list table inet jaco");
    firewall.apply(policy(1000)).unwrap();
    let before = rules();
    for scopes in (0..100).chain([1000, 2]) {
        firewall.apply(policy(scopes)).unwrap();
        assert!(!firewall.has_drifted(), "{scopes}");
    }
    namespace.inside(Firewall::open).unwrap().apply(policy(2)).unwrap();
    assert_eq!(rules(), before);
    assert!(
        namespace.shell("nft list set inet jaco scope").contains(r#""jaco-0000000001" . 10.0.1.0 comment "shop/n1""#)
    );
}

#[test]
fn every_change_by_another_program_is_found_and_repaired() {
    let Some(namespace) = Namespace::new("every_change_by_another_program_is_found_and_repaired") else { return };
    let mut firewall = namespace.inside(Firewall::open).unwrap();
    firewall.apply(policy(2)).unwrap();
    namespace.shell("nft 'table inet other { chain forward { accept; }; }'");
    for change in [
        "flush ruleset",
        "flush chain inet jaco to_inside",
        "insert rule inet jaco forward accept",
        "add rule inet jaco srcnat accept",
        "add chain inet jaco more",
        "add chain inet jaco input { policy drop; }",
        "add table inet jaco { flags dormant; }",
        r#"add element inet jaco scope { "jaco-0000000001" . 10.9.0.0 }"#,
        "flush set inet jaco internal",
        "flush set inet jaco inside",
    ] {
        assert!(!firewall.has_drifted(), "before {change}");
        namespace.shell(&format!("nft '{change}'"));
        assert!(firewall.has_drifted(), "{change}");
        firewall.apply(policy(2)).unwrap();
    }
}
