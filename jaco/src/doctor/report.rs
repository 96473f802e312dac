//! Formats the output of `doctor`.

use serde::Serialize;

use crate::printer::Printable;
use crate::table::Table;

/// The result of a check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    Ok,
    /// A node works, but is degraded or lacks some features.
    Warning,
    /// A node cannot work until this is fixed.
    Missing,
}

impl Severity {
    fn upper(self) -> &'static str {
        match self {
            Severity::Ok => "OK",
            Severity::Warning => "WARNING",
            Severity::Missing => "MISSING",
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Check {
    pub name: String,
    pub result: Severity,
    /// What was found.
    pub details: String,
    /// How to fix the problem.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fix: Option<String>,
}

/// All checks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Report {
    /// Whether all requirements are met.
    pub healthy: bool,
    pub checks: Vec<Check>,
}

impl Report {
    pub fn new(checks: Vec<Check>) -> Self {
        Report { healthy: checks.iter().all(|check| check.result != Severity::Missing), checks }
    }
}

impl Printable for Report {
    fn table(&self) -> String {
        let mut table = Table::new(&["CHECK", "RESULT", "DETAILS"]);
        for check in &self.checks {
            table.row([check.name.clone(), check.result.upper().to_owned(), check.details.clone()]);
        }
        let mut text = table.render();
        let fixes: Vec<String> = self
            .checks
            .iter()
            .filter_map(|check| check.fix.as_ref().map(|fix| format!("  {}: {fix}\n", check.name)))
            .collect();
        if !fixes.is_empty() {
            text += "\nSuggested fixes:\n";
            text += &fixes.concat();
        }
        text
    }

    fn quiet(&self) -> String {
        self.checks.iter().filter(|c| c.result == Severity::Missing).map(|c| format!("{}\n", c.name)).collect()
    }
}
