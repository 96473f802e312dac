//! Holds this node's certificate and keys, the CAs that it trusts, and the record of which cluster it has joined.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use jaco_identity::{
    Acceptor, ClientOptions, Connector, Credential, EncryptionSecretKey, JoinRecord, LiveAuthorities, LiveCredential,
    NodeDirectory, ServerOptions, SystemWallClock, Trust as TrustedAuthorities,
};

/// A TLS handshake that takes longer is aborted.
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// A node's certificate, keys and trusted CAs. A node that is not part of a cluster has none.
#[derive(Debug)]
pub(crate) struct Trust {
    pub(crate) record: JoinRecord,
    pub(crate) authorities: Arc<LiveAuthorities>,
    pub(crate) credential: Arc<LiveCredential>,
    pub(crate) seal_key: EncryptionSecretKey,
}

impl Trust {
    /// Reads the installed files. Returns `None` before the node is initialized or has joined.
    ///
    /// # Errors
    /// Fails if files are corrupt or do not match each other. The error names them.
    pub(crate) fn load(data_dir: &Path) -> anyhow::Result<Option<Trust>> {
        let directory = NodeDirectory::open(data_dir)?;
        let Some(record) = directory.read_join()? else { return Ok(None) };
        let Some(installed) = directory.load()? else { return Ok(None) };
        let credential = Credential::new(&installed.certificate, &installed.key, &installed.authority)
            .context("cannot use the node certificate")?;
        Ok(Some(Trust {
            record,
            authorities: LiveAuthorities::new(&installed.authorities)?,
            credential: LiveCredential::new(credential),
            seal_key: directory.encryption_key()?,
        }))
    }

    fn server_options(&self) -> ServerOptions {
        ServerOptions {
            authorities: Arc::clone(&self.authorities),
            credential: Arc::clone(&self.credential),
            clock: Arc::new(SystemWallClock),
            handshake_timeout: HANDSHAKE_TIMEOUT,
        }
    }

    /// Returns the TLS acceptor for the API port.
    pub(crate) fn api_acceptor(&self) -> anyhow::Result<Acceptor> {
        Ok(Acceptor::api(self.server_options())?)
    }

    /// Returns the TLS acceptor for `cluster_addr`, the port for other nodes.
    pub(crate) fn nodes_acceptor(&self) -> anyhow::Result<Acceptor> {
        Ok(Acceptor::nodes(self.server_options())?)
    }

    /// Returns the TLS connector for connections to other nodes.
    pub(crate) fn connector(&self) -> anyhow::Result<Connector> {
        Ok(Connector::new(ClientOptions {
            trust: TrustedAuthorities::Authorities(Arc::clone(&self.authorities)),
            credential: Some(Arc::clone(&self.credential)),
            clock: Arc::new(SystemWallClock),
            handshake_timeout: HANDSHAKE_TIMEOUT,
        })?)
    }
}
