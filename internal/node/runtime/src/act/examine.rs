//! Runs the final check of health verification, the period during a rollout in which a new container must prove
//! healthy.

use std::net::SocketAddr;

use super::{StepError, StepRunner};

impl StepRunner {
    /// Succeeds if the container accepts connections on these addresses and its process is alive. The inspection at the
    /// end of the step refreshes its health status.
    pub(super) async fn examine(
        &self,
        container: &str,
        ports: &[SocketAddr],
        touched: &mut Vec<String>,
    ) -> Result<(), StepError> {
        for address in ports {
            if !(self.probe_port)(*address).await {
                return Err(StepError::PortClosed(address.port()));
            }
        }
        touched.push(container.to_owned());
        match self.engine.has_process(container).await {
            Ok(true) => Ok(()),
            Ok(false) => Err(StepError::EngineUnavailable("the container's main process has exited".to_owned())),
            Err(error) => Err(StepError::EngineUnavailable(error.to_string())),
        }
    }
}
