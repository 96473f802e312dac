//! Defines one case for each directory in `tests/projects`.

use super::fixture::Fixture;

macro_rules! projects {
    ($($name:ident)*) => {
        $(pub(crate) fn $name(fixture: &mut Fixture) -> anyhow::Result<()> {
            fixture.check(stringify!($name))
        })*
    };
}

projects!(blog certbot database development fleet media monitoring monorepo pipeline sidecar sqlite workers);
