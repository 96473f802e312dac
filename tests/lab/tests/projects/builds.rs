//! Builds images with the oldest and the newest engine.

use super::fixture::Fixture;

/// Host 3 gets the commands, so every build is passed on to another node.
pub(crate) fn both_engines_build_what_has_changed(fixture: &mut Fixture) -> anyhow::Result<()> {
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/../builds");
    [1, 2].into_iter().try_for_each(|number| {
        let builder = fixture.lab.host(number).name();
        fixture.script(3, &format!("built{number}"), &format!("cp -r '{source}/.' .; builder={builder}; . ./check.sh"))
    })
}
