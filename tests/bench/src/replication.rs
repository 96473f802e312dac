//! (n) Measures pgbench on a replicated volume, compared with DRBD that is set up by hand and with the plain disk. It
//! runs in the emulated machines of `tests/drbd`.

use std::process::Command;

use anyhow::ensure;

use crate::Settings;
use crate::report::{Report, Row};
use crate::rounds::{FEW_ROUNDS, Series};

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../drbd/run");

pub(crate) fn run(settings: &Settings, report: &mut Report) -> anyhow::Result<()> {
    if !settings.wants("pgbench") {
        return Ok(());
    }
    let rounds = settings.pairs(FEW_ROUNDS, 1);
    let output = Command::new(SCRIPT).env("JACO_CASES", "pgbench").env("BENCH_ROUNDS", rounds.to_string()).output()?;
    let [text, errors] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    ensure!(output.status.success(), "{text}{errors}");
    for clients in [1, 8] {
        let measure = |side: &str| {
            let prefix = format!("sample {side} {clients} ");
            let rates = Vec::from_iter(text.lines().filter_map(|line| line.strip_prefix(&prefix)?.parse().ok()));
            ensure!(rates.len() == rounds, "{text}");
            Ok(Series::complete("", &rates).plain())
        };
        let row =
            Row::new('n', &format!("pgbench on a replicated volume, {clients} at a time"), "/s", measure("jaco")?);
        report.add(
            row.versus("DRBD by hand", measure("manual")?).baseline("plain disk", measure("plain")?).note("emulated"),
        );
    }
    Ok(())
}
