//! Handles the fake daemon's upgrade calls. A requested upgrade succeeds immediately.

use super::*;

#[tonic::async_trait]
impl Upgrades for Service {
    async fn request(&self, request: Request<RequestUpgradeRequest>) -> Result<Response<UpgradeStepResponse>, Status> {
        let upgrade = Upgrade { id: request.into_inner().id, state: "succeeded".into(), ..Default::default() };
        *self.0.upgrade.lock().unwrap() = Some(upgrade);
        Ok(Response::new(UpgradeStepResponse {}))
    }

    async fn begin(&self, _: Request<BeginUpgradeRequest>) -> Result<Response<UpgradeStepResponse>, Status> {
        not_implemented()
    }

    async fn finish(&self, _: Request<FinishUpgradeRequest>) -> Result<Response<UpgradeStepResponse>, Status> {
        not_implemented()
    }

    async fn get(&self, _: Request<GetUpgradeRequest>) -> Result<Response<GetUpgradeResponse>, Status> {
        if let Some(error) = self.0.rejections.lock().unwrap().pop_front() {
            return Err(jaco_proto::to_status(&error));
        }
        Ok(Response::new(GetUpgradeResponse { upgrade: self.0.upgrade.lock().unwrap().clone() }))
    }
}
