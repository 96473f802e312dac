//! Extracts the settings that may contain secrets, so that a stored revision can encrypt them.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use super::serde_help::is_default;
use super::{ContainerSpec, HealthTest, Hooks};

/// Labels with this prefix stay in plaintext: JACO reads them itself, and they contain no secrets.
const JACO_LABEL_PREFIX: &str = "jaco.";

/// The settings that [`ContainerSpec::take_texts`] removes. `Debug` redacts them.
#[derive(Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ContainerTexts {
    #[serde(skip_serializing_if = "is_default")]
    command: Option<Vec<String>>,
    #[serde(skip_serializing_if = "is_default")]
    entrypoint: Option<Vec<String>>,
    #[serde(skip_serializing_if = "is_default")]
    environment: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "is_default")]
    health_test: Option<HealthTest>,
    #[serde(skip_serializing_if = "is_default")]
    labels: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "is_default")]
    log_options: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "is_default")]
    hooks: Hooks,
}

impl fmt::Debug for ContainerTexts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ContainerTexts").finish_non_exhaustive()
    }
}

impl ContainerSpec {
    /// Removes and returns the command, entrypoint, environment, health check command, hooks, labels, and log option
    /// values.
    ///
    /// Invariant: every setting that affects placement or host access remains. The scheduler and the host access check
    /// therefore reach the same result with or without these values.
    pub fn take_texts(&mut self) -> ContainerTexts {
        let (jaco_labels, labels) =
            std::mem::take(&mut self.labels).into_iter().partition(|(name, _)| name.starts_with(JACO_LABEL_PREFIX));
        self.labels = jaco_labels;
        let health_test = self.healthcheck.as_mut().and_then(|check| match &check.test {
            // Keep the kind of check without its command, so that the spec still shows that there is a check.
            HealthTest::Command(_) => Some(std::mem::replace(&mut check.test, HealthTest::Command(Vec::new()))),
            HealthTest::Shell(_) => Some(std::mem::replace(&mut check.test, HealthTest::Shell(String::new()))),
            HealthTest::Image | HealthTest::None => None,
        });
        let options = self.logging.iter_mut().flat_map(|logging| &mut logging.options);
        let log_options = options.map(|(name, value)| (name.clone(), std::mem::take(value))).collect();
        ContainerTexts {
            command: self.command.take(),
            entrypoint: self.entrypoint.take(),
            environment: std::mem::take(&mut self.environment),
            health_test,
            labels,
            log_options,
            hooks: std::mem::take(&mut self.hooks),
        }
    }

    /// Whether a command, environment variable, label or log option contains `text`.
    pub fn has_text(&self, text: &str) -> bool {
        let arguments = self.command.iter().chain(&self.entrypoint).flatten();
        let health_command: &[String] = match self.healthcheck.as_ref().map(|check| &check.test) {
            Some(HealthTest::Command(arguments)) => arguments,
            Some(HealthTest::Shell(line)) => std::slice::from_ref(line),
            Some(HealthTest::Image | HealthTest::None) | None => &[],
        };
        let options = self.logging.iter().flat_map(|logging| logging.options.values());
        let mut texts =
            arguments.chain(health_command).chain(self.environment.values()).chain(self.labels.values()).chain(options);
        texts.any(|value| value.contains(text))
    }

    /// Restores the values that [`ContainerSpec::take_texts`] removed.
    ///
    /// Labels with the `jaco.` prefix are ignored, and so are log options that the spec does not list. The check for
    /// settings that grant host access has not seen them.
    pub fn put_texts(&mut self, texts: ContainerTexts) {
        let ContainerTexts { command, entrypoint, environment, health_test, labels, mut log_options, hooks } = texts;
        self.hooks = hooks;
        self.command = command;
        self.entrypoint = entrypoint;
        self.environment = environment;
        self.labels.extend(labels.into_iter().filter(|(name, _)| !name.starts_with(JACO_LABEL_PREFIX)));
        if let (Some(check), Some(test)) = (&mut self.healthcheck, health_test) {
            check.test = test;
        }
        for (name, value) in self.logging.iter_mut().flat_map(|logging| &mut logging.options) {
            if let Some(decrypted) = log_options.remove(name) {
                *value = decrypted;
            }
        }
    }
}
