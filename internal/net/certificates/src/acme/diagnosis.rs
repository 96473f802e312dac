//! Checks a domain's DNS records and port 80 from inside the cluster, to explain a failed validation.
//!
//! The CA may see different results, for example if the cluster is behind NAT. A failed check therefore blocks an order
//! only if the name does not exist.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use http::Request;
use jaco_http_client::Connection;
use jaco_types::{Domain, FailureClass};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::failure::Failure;
use super::https::{MAX_RESPONSE_BYTES, REQUEST_TIMEOUT};
use crate::issuer::IssuerNetwork;

const TIMEOUT: Duration = Duration::from_secs(3);
const MAX_ADDRESSES: usize = 8;

async fn resolve(network: &dyn IssuerNetwork, domain: &Domain) -> io::Result<Vec<SocketAddr>> {
    timeout(TIMEOUT, network.resolve(domain)).await?
}

pub(crate) async fn check_name_exists(network: &dyn IssuerNetwork, domain: &Domain) -> Option<Failure> {
    if domain.wildcard_base().is_some() {
        return None;
    }
    let is_missing = resolve(network, domain).await.is_err_and(|error| error.kind() == io::ErrorKind::NotFound);
    let text = "the domain does not exist in DNS; add an A record that points to a node, and the certificate is \
                ordered automatically";
    is_missing.then(|| Failure::new(FailureClass::NameNotFound, text))
}

/// Fetches the pending challenge as the CA did, and returns advice. The advice never quotes a response, because whoever
/// deploys the route controls which server the name points to.
pub(super) async fn explain(network: &dyn IssuerNetwork, domain: &Domain, key_authorization: &str) -> String {
    let addresses = match resolve(network, domain).await {
        Ok(addresses) => addresses,
        Err(error) => {
            return format!("cannot resolve the domain from inside the cluster ({error}); check its DNS records");
        }
    };
    for address in addresses.into_iter().take(MAX_ADDRESSES) {
        let finding = match timeout(TIMEOUT, serves_challenge(address, domain, key_authorization)).await {
            Ok(Ok(true)) => continue,
            Ok(Ok(false)) => "where a different server responds; fix the DNS record",
            Ok(Err(_)) | Err(_) => "where port 80 does not respond; fix the DNS record or open the port",
        };
        return format!("from inside the cluster, the domain resolves to {}, {finding}", address.ip());
    }
    "from inside the cluster, the domain resolves to this cluster; check the public DNS records, and that port 80 \
     is open to the internet"
        .to_owned()
}

async fn serves_challenge(address: SocketAddr, domain: &Domain, key_authorization: &str) -> io::Result<bool> {
    let token = key_authorization.split('.').next().unwrap_or_default();
    let request = Request::get(format!("http://{domain}/.well-known/acme-challenge/{token}"))
        .body(Default::default())
        .map_err(io::Error::other)?;
    let fetched =
        Connection::over(TcpStream::connect(address).await?).fetch(request, REQUEST_TIMEOUT, MAX_RESPONSE_BYTES);
    Ok(fetched.await.is_ok_and(|response| response.body() == key_authorization))
}
