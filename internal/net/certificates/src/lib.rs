//! Obtains and renews the certificates that the ingress serves: from an ACME CA, the internal CA, or an operator.
//!
//! A domain needs a certificate if a route or the dashboard terminates TLS for it. Certificates and their encrypted
//! keys are records in the cluster state, so every node serves the same certificates, even without a leader. Only the
//! leader obtains new ones. This crate does not handle node certificates.
//!
//! # Certificate sources
//!
//! A custom certificate that covers the domain takes precedence (`jaco certificate add`). If there is none, or it
//! expires within days, the domain uses a *managed* certificate: from the internal CA for `tls: internal`, and
//! otherwise from the cluster's ACME CA. A domain that can have neither, such as `nas.lan` with Let's Encrypt, is
//! *blocked*: no attempt is made, and its status tells the operator what to do.
//!
//! # States of a managed domain
//!
//! The state is stored in the domain's `ManagedCertificate` record. The [`Issuer`] compares the records with the clock
//! and starts a *job* (a background task on the leader) for each domain that is due. The internal CA issues a
//! certificate in a single write. A job for an ACME CA makes one *attempt*:
//!
//! ```text
//!   due ---> ordered ---> challenged ---> issued ---> due again at the time that the CA suggests,
//!    |          |             |                       or after two thirds of the certificate lifetime
//!    +----------+-------------+---------> failed ---> due again after a backoff
//! ```
//!
//! 1. *Due.* The job resolves the name. A nonexistent name is checked again every 20 s, and no order is placed for it.
//! 2. *Ordered.* The job loads or creates the account, places the order, and stores the order URL with a new private
//!    key.
//! 3. *Challenged.* The job stores the HTTP-01 challenge response and waits until all reachable nodes serve it, because
//!    the CA may query any of them. It then requests validation. A wildcard is validated through DNS instead: with
//!    `acme_dns_hook`, with the credentials from `jaco dns login`, or with a DNS-PERSIST-01 record, in that order.
//! 4. *Issued.* The job finalizes the order and verifies the certificate's key and name. A single write stores the
//!    certificate and removes the order.
//! 5. *Failed.* The job stores the reason and the time of the next attempt. The current certificate remains in use.
//!
//! With Let's Encrypt, a new name first goes through these steps on the staging CA, where a DNS error does not count
//! against the production rate limits. The staging certificate is discarded. Wildcards skip staging, as do all names
//! with `acme_skip_staging`. Staging also ends after the third failed validation, or after any fault of the staging CA
//! itself.
//!
//! The backoff after a failure grows from 15 minutes to an hour, and after 24 failures up to a day. While the
//! certificate is still valid, the backoff is capped at a twelfth of its lifetime. On staging, the backoff is 5
//! minutes. For the first five failures, a busy CA may set the backoff itself with `Retry-After`, from 5 s to an hour.
//! New settings and `jaco certificate retry` end the backoff. They do not end a `Retry-After` delay, which is capped at
//! a week for a rate limit, and otherwise at an hour.
//!
//! # Invariants
//!
//! - A domain has at most one job and one stored order, and every write by the issuer checks the leader's Raft term.
//!   Otherwise a deposed leader could overwrite the key of its successor's order.
//! - An order and its key are stored before validation is requested. A certificate whose key was lost would still count
//!   against the CA's rate limits.
//! - Backoffs and the account's recent orders are kept in the cluster state. Otherwise every leader change would
//!   immediately contact the CA again.
//! - A managed certificate is replaced only by one that was verified or signed locally. It is deleted only when its
//!   domain no longer needs a certificate.
//! - A custom certificate is replaced only by one that covers all the domains that it serves.
//! - A wrong clock must cause neither a flood of orders nor an expired certificate. A new certificate is therefore not
//!   due before a minimum age, and a future timestamp written by a leader delays nothing.
//! - New domains may use only half of the concurrent jobs, and only part of the account's order rate limit, so that a
//!   large apply cannot delay renewals.
//!
//! # Leader failover
//!
//! | The job had | The next leader |
//! |---|---|
//! | created an account or placed an order, but not stored it | creates another; the first remains unused at the CA |
//! | stored the order | queries its status and resumes it, or places a new order if it is invalid or unknown |
//! | requested validation | waits for the result; the nodes kept serving the challenge response |
//! | finalized the order, but not stored the certificate | downloads it again; its key is in the record |
//! | stored a failure | waits until the backoff ends |
//!
//! A stored order also survives a CA outage. It is abandoned after three consecutive failures, because the order itself
//! may be stuck.
//!
//! # Files
//!
//! | File | Purpose |
//! |---|---|
//! | `plan`, `failed_attempt` | Decide the source, the next attempt time, and the effects of a failure; pure |
//! | `issuer`, `issuer_loop` | Start and stop jobs, delete unused certificates, rotate the TLS session ticket secret daily |
//! | `job`, `work`, `encrypt` | Do the work for one domain and update its record |
//! | `acme` and submodules | Talk to the CA about accounts, orders and challenges; classify and explain its errors |
//! | `change`, `settings`, `dashboard_site` | Commit operator commands ([`Change`]) |
//! | `status`, `error` | Report the state of each domain ([`statuses`]), and why a command or job failed |

mod acme;
mod change;
mod dashboard_site;
mod encrypt;
mod error;
mod failed_attempt;
mod issuer;
mod issuer_loop;
mod job;
mod plan;
mod settings;
mod status;
mod work;

pub use change::Change;
pub use dashboard_site::{dashboard_settings, delete_logins};
pub use issuer::{Issuer, IssuerNetwork, nodes_to_confirm};
pub use issuer_loop::ISSUER;
pub use plan::{LETS_ENCRYPT, Staging};
pub use settings::{check_setting, settings_of};
pub use status::{CertificateStatus, blocked_reason, statuses};
