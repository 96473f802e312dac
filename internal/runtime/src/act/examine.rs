//! Examines a container at the end of its trial.

use super::{StepError, StepRunner};

impl StepRunner {
    /// Succeeds if the container's process lives. The inspection at the end of the step brings its health up to date.
    pub(super) async fn examine(&self, container: &str, touched: &mut Vec<String>) -> Result<(), StepError> {
        touched.push(container.to_owned());
        match self.engine.has_process(container).await {
            Ok(true) => Ok(()),
            Ok(false) => Err(StepError::EngineAway("the process of the container has ended".to_owned())),
            Err(error) => Err(StepError::EngineAway(error.to_string())),
        }
    }
}
