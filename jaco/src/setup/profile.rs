//! Stores what this machine keeps of a cluster that it has set up: the recovery key and the context.

use std::path::PathBuf;

use jaco_client::secrets::{self, PendingCertificate, RecoveryKey};
use jaco_client::ssh::Destination;
use jaco_client::{Client, Endpoint, EndpointOptions};
use jaco_proto::v1::{ClusterStatusResponse, IssueTokenRequest, ListTokensRequest, Role};
use jaco_types::{ErrorCode, OperatorName, UserError};

use crate::contexts::{self, Clusters, ContextFile, IssuedCertificates};
use crate::invocation::Invocation;
use crate::private_file;
use crate::timeouts::NORMAL_TIMEOUT;

/// The files of one cluster name.
pub struct Profile {
    pub name: String,
    clusters_file: PathBuf,
}

impl Profile {
    pub fn open(name: &str, invocation: &Invocation<'_>) -> Result<Profile, UserError> {
        contexts::check_name(name)?;
        Ok(Profile { name: name.to_owned(), clusters_file: crate::transport::clusters_file(invocation.environment())? })
    }

    pub fn key_file(&self) -> PathBuf {
        self.clusters_file.with_file_name(&self.name).join("recovery.key")
    }

    fn public_key(&self) -> Option<String> {
        let text = std::fs::read_to_string(self.key_file()).ok()?;
        Some(RecoveryKey::parse(text.trim()).ok()?.public().to_string())
    }

    pub fn has_key_of(&self, cluster: &ClusterStatusResponse) -> bool {
        self.public_key().is_some_and(|key| key == cluster.recovery_public_key)
    }

    /// Returns the public half of the recovery key for a new cluster. The key of an interrupted run is reused, and
    /// the files of an earlier cluster are left alone.
    pub fn create_key(&self) -> Result<String, UserError> {
        let (name, file) = (&self.name, self.key_file());
        if Clusters::read(&self.clusters_file)?.find_mut(name).is_some() {
            let text = format!("context {name} already exists; choose another name with --name");
            return Err(UserError::new(ErrorCode::Conflict, text).with("context", name));
        }
        if file.with_file_name("ca.crt").exists() {
            let directory = file.with_file_name("");
            let text = format!(
                "{} has the keys of another cluster; choose another name with --name, or move that directory",
                directory.display()
            );
            return Err(UserError::new(ErrorCode::Conflict, text).with("context", name));
        }
        if !file.exists() {
            private_file::create_directory(&file.with_file_name(""))?;
            private_file::write(&file, format!("{}\n", secrets::new_recovery_key()?.reveal().as_str()))?;
        }
        let invalid = || UserError::new(ErrorCode::Usage, format!("{} is not a recovery key; move it", file.display()));
        self.public_key().ok_or_else(invalid)
    }

    /// Makes the cluster's context the current one, and creates it unless an earlier run has.
    pub async fn save_context(
        &self,
        cluster: &Client,
        status: &ClusterStatusResponse,
        destinations: &[Destination],
        invocation: &Invocation<'_>,
    ) -> Result<(), UserError> {
        let mut clusters = Clusters::read(&self.clusters_file)?;
        let mut context = match clusters.find_mut(&self.name) {
            Some(context) => context.clone(),
            None => issue_context(cluster, status.clone(), invocation)
                .await?
                .unpack(&self.clusters_file.with_file_name(""))?,
        };
        context.add_ssh(destinations);
        context.learn_addresses(&status.nodes);
        let options = EndpointOptions { socket: None, remote: Some(context.remote_options()) };
        clusters.put(context);
        clusters.current_context = Some(self.name.clone());
        clusters.write(&self.clusters_file)?;
        if let Err(error) = Client::connect(Endpoint::from_options(&options)?).await {
            invocation.warn(&format!(
                "the context does not work yet: {}; set AllowTcpForwarding in sshd_config, or run `jaco context set {} \
                 --no-ssh`",
                error.message, self.name
            ));
        }
        Ok(())
    }
}

/// Creates an identity with every permission, which root on a node has anyway. It is named after the local user, for the
/// audit log.
pub async fn issue_context(
    node: &Client,
    status: ClusterStatusResponse,
    invocation: &Invocation<'_>,
) -> Result<ContextFile, UserError> {
    let deadline = || invocation.deadline(NORMAL_TIMEOUT);
    let tokens = node.token_list(ListTokensRequest {}, deadline()).await?.tokens;
    let user = invocation.environment()("USER").filter(|user| OperatorName::new(format!("{user}-99")).is_ok());
    let user = user.unwrap_or_else(|| "admin".to_owned());
    let mut names = [user.clone()].into_iter().chain((2..).map(|number| format!("{user}-{number}")));
    let is_free =
        |name: &String| !OperatorName::is_reserved(name) && tokens.iter().all(|token| token.identity != *name);
    let key = PendingCertificate::new()?;
    let request = IssueTokenRequest {
        identity: names.find(is_free).unwrap_or_default(),
        token_hash: secrets::new_token()?.hash().to_string(),
        allows_privileged: true,
        role: Role::Admin.into(),
        certificate_request: key.request(),
        ..Default::default()
    };
    IssuedCertificates::of_token(status, &node.token_issue(request, deadline()).await?).with_key(&key)
}
