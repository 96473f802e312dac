//! Rotates the cluster's data key and its CA.

use jaco_controlplane::InvalidatedCredentials;
use jaco_identity::Certificate;
use jaco_proto::v1;
use jaco_types::UserError;

use crate::Api;
use crate::request_id::request_id;

impl Api {
    /// Generates a new data key and re-encrypts all secrets with it. Returns once the old key is deleted.
    pub(crate) async fn rotate_data_key(
        &self,
        request: v1::RotateKeyRequest,
        actor: &str,
    ) -> Result<v1::RotateKeyResponse, UserError> {
        let id = request_id(request.request_id)?;
        let enrollment = self.parts().enrollment()?;
        let epoch = enrollment.rotate_key(actor, id).await?;
        Ok(v1::RotateKeyResponse { epoch })
    }

    /// Starts a CA rotation, unless the request asks for a preview. The response lists the join tokens and client
    /// certificates that the rotation invalidates.
    pub(crate) async fn rotate_cluster_ca(
        &self,
        request: v1::RotateCaRequest,
        actor: &str,
    ) -> Result<v1::RotateCaResponse, UserError> {
        let id = request_id(request.request_id)?;
        let enrollment = self.parts().enrollment()?;
        let invalidated = InvalidatedCredentials::of(&self.parts().store.view());
        let mut response = v1::RotateCaResponse {
            join_tokens: u32::try_from(invalidated.join_tokens).unwrap_or(u32::MAX),
            client_certificates: invalidated.client_certificates.iter().map(ToString::to_string).collect(),
            ..Default::default()
        };
        if !request.preview {
            let changed = enrollment.rotate_ca(request.drop_old, actor, id).await;
            response.ca_certificate = changed?;
            let certificate = Certificate::from_pem(&response.ca_certificate);
            response.ca_fingerprint = certificate.map(|new| new.fingerprint().to_string()).unwrap_or_default();
        }
        Ok(response)
    }
}
