//! Gets and renews the certificates that the ingress serves: from an ACME CA, from the internal authority, or from an operator.
//!
//! [`plan`] decides what each domain needs, and when (pure). The [`Issuer`] runs on the leader, and starts one [`job`] for each domain that
//! is due. [`Change`] has the commands of operators, and [`statuses`] what they see. The certificates of nodes are not here.
//!
//! # Invariants
//!
//! - A domain has one order at most. It is in the domain's record, and every write of it checks the leader's term.
//! - An order and its private key are stored before the CA is asked to validate, so the next leader can finish it.
//! - A certificate is replaced only by one that was checked. It is deleted only when no route needs it.

mod acme;
mod change;
mod dashboard_site;
mod error;
mod failed_attempt;
mod issuer;
mod issuer_loop;
mod job;
mod plan;
mod seal;
mod settings;
mod status;
mod work;

pub use acme::hook::DnsHook;
pub use change::Change;
pub use dashboard_site::{dashboard_settings, end_logins};
pub use issuer::{Issuer, Surroundings};
pub use issuer_loop::ISSUER;
pub use plan::{LETS_ENCRYPT, Staging};
pub use settings::{check_setting, settings_of};
pub use status::{CertificateStatus, obstacle, statuses};
