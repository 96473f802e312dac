//! Decrypts the values that the routing table needs: private keys, session ticket secrets, and route secrets.

use std::collections::{BTreeMap, BTreeSet};

use jaco_identity::{Keyring, WebCertificate};
use jaco_state::View;
use jaco_types::secret::SecretText;
use jaco_types::{
    CLUSTER_KEY, DeploymentName, Domain, ManagedCertificate, Route, RouteOptions, RouteSpec, TicketSecrets,
};
use serde::{Deserialize, Serialize};

/// Decrypts values with this node's key.
pub trait Decryptor: Send + Sync + std::fmt::Debug {
    /// Returns the data keys (the keys that encrypt secrets in the cluster state) that this node can use.
    fn keyring(&self, view: &View) -> Keyring;

    /// Returns the routes of a deployment's active revision with their secrets, or `None` if they cannot be decrypted.
    fn routes(&self, view: &View, deployment: &DeploymentName) -> Option<Vec<RouteSpec>>;
}

/// The part of a [`Table`](crate::Table) that is never written to disk in plaintext.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableSecrets {
    /// The certificate of each domain that has one.
    pub certificates: BTreeMap<String, WebCertificate>,
    /// The session ticket secrets, newest first.
    pub tickets: Vec<SecretText>,
    /// The complete options of routes that have secrets, by domain and path. Such a route responds with 503 while it is
    /// missing here.
    pub route_options: BTreeMap<String, RouteOptions>,
}

impl TableSecrets {
    /// Decrypts the secrets. Values that cannot be decrypted are omitted, so that all other routes are still served.
    pub(crate) fn decrypt(view: &View, decryptor: &dyn Decryptor) -> Self {
        let keyring = decryptor.keyring(view);
        let routes = || view.list::<Route>();
        let domains = view.certificate_domains().into_keys();
        let owners: BTreeSet<_> =
            routes().filter(|route| route.options.has_secrets()).map(|route| &route.deployment).collect();
        let decrypted = owners.into_iter().filter_map(|owner| decryptor.routes(view, owner)).flatten();
        let decrypt_tickets = |record: &TicketSecrets| {
            record.secrets.iter().filter_map(|secret| keyring.decrypt_text(record, secret).ok()).collect()
        };
        TableSecrets {
            certificates: domains
                .filter_map(|domain| Some((domain.to_string(), certificate(view, &keyring, domain)?)))
                .collect(),
            tickets: view.get(CLUSTER_KEY).map(decrypt_tickets).unwrap_or_default(),
            route_options: decrypted.map(|route| (Route::key_of(&route.domain, &route.path), route.options)).collect(),
        }
    }
}

fn certificate(view: &View, keyring: &Keyring, domain: &Domain) -> Option<WebCertificate> {
    let (issued, key) = match view.custom_certificate(domain) {
        Some(custom) => (&custom.issued, keyring.decrypt_text(custom, &custom.issued.key)),
        None => {
            let managed = view.get::<ManagedCertificate>(domain.as_str())?;
            let issued = managed.issued.as_ref()?;
            (issued, keyring.decrypt_text(managed, &issued.key))
        }
    };
    let key = key
        .inspect_err(|error| tracing::warn!(%domain, %error, "cannot decrypt the certificate's private key"))
        .ok()?;
    Some(WebCertificate { chain: issued.chain.clone(), key })
}
