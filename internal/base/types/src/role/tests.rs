use super::{Permissions, Role};

#[test]
fn a_higher_role_may_do_what_a_lower_one_may() {
    for (rank, role) in Role::ALL.iter().enumerate() {
        for (needed_rank, needed) in Role::ALL.iter().enumerate() {
            assert_eq!(role.allows(*needed), rank >= needed_rank, "{role} for {needed}");
        }
    }
}

#[test]
fn the_text_form_is_the_stored_form() {
    for role in Role::ALL {
        assert_eq!(Role::parse(role.as_str()), Some(*role));
        assert_eq!(serde_json::to_string(role).unwrap(), format!("\"{role}\""));
    }
    for wrong in ["", "Admin", "root", "admin "] {
        assert_eq!(Role::parse(wrong), None);
        assert!(wrong.parse::<Role>().unwrap_err().to_string().contains("viewer, deployer or admin"));
    }
}

#[test]
fn permissions_cover_equal_and_lower_permissions() {
    let permissions = |role, allows_privileged| Permissions { role, allows_privileged };
    for (own, given, covered) in [
        (Permissions::ALL, Permissions::ALL, true),
        (permissions(Role::Admin, false), Permissions::ALL, false),
        (permissions(Role::Admin, false), permissions(Role::Viewer, true), false),
        (permissions(Role::Admin, false), permissions(Role::Admin, false), true),
        (permissions(Role::Deployer, true), permissions(Role::Admin, false), false),
        (permissions(Role::Deployer, true), permissions(Role::Viewer, true), true),
    ] {
        assert_eq!(own.covers(given), covered, "{own:?} for {given:?}");
    }
    assert!(permissions(Role::Admin, false).has_host_access() && permissions(Role::Deployer, true).has_host_access());
    assert!(!permissions(Role::Deployer, false).has_host_access());
}
