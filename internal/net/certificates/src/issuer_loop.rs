//! Runs the leader's certificate control loop: starts a job (a background task) for each domain whose certificate is
//! due, deletes unused certificates, and rotates the TLS session ticket secret.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use jaco_controlplane::wake_on_changes;
use jaco_identity::SessionTickets;
use jaco_state::{Leadership, Transaction, View, commit};
use jaco_task::{LoopBody, LoopSpec, Supervisor, TaskContext};
use jaco_types::{
    AcmeSettings, Actor, CLUSTER_KEY, CertificateSource, Claim, ClaimKind, ClusterMeta, Component, DashboardSite,
    Domain, ManagedCertificate, TicketSecrets, UserError,
};
use tokio::task::{AbortHandle, JoinSet};

use crate::error::{JobError, KeyError};
use crate::issuer::Issuer;
use crate::job::{Job, JobParams};
use crate::plan::{self, DAY_MS, Provisioning};
use crate::status::statuses;
use crate::work::Work;

/// The name of the control loop.
pub const ISSUER: &str = "domain-certificates";
/// Maximum number of concurrent jobs. Half are reserved for domains that have a certificate, so that new domains cannot
/// delay a renewal.
const MAX_JOBS: usize = 8;
/// How often to check for finished jobs.
const JOB_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Delay after a job that could not store its result.
const ERROR_DELAY: Duration = Duration::from_secs(60);
const WARN_INTERVAL: Duration = Duration::from_hours(1);
const MAX_DELETES_PER_PASS: usize = 500;

impl Issuer {
    /// Starts the control loop, which checks the clock and the leadership once per `tick`.
    pub fn spawn(self, supervisor: &Supervisor, tick: Duration) {
        let store = Arc::clone(&self.store);
        let body = IssuerLoop {
            issuer: Arc::new(self),
            tasks: JoinSet::new(),
            jobs: BTreeMap::new(),
            account_creation_lock: Arc::default(),
            next_warning_at: Duration::ZERO,
        };
        supervisor.spawn_woken_loop(LoopSpec::new(ISSUER, tick), body, move |wake| {
            wake_on_changes(Arc::clone(&store), wake, Component::Issuer)
        });
    }

    /// Returns the maintenance writes that do not belong to any job.
    fn maintenance(&self, view: &View) -> Result<Transaction, JobError> {
        let domains = view.certificate_domains();
        let now_ms = self.clock.now_ms();
        let mut transaction = Transaction::new(Actor::System);
        if view.version::<AcmeSettings>(CLUSTER_KEY).is_none() {
            transaction.check_absent::<AcmeSettings>(CLUSTER_KEY).put(self.initial_settings.clone());
        }
        let unused = view.list::<ManagedCertificate>().filter(|record| !domains.contains_key(&record.domain));
        delete_unless_needed_again(&mut transaction, view, &Vec::from_iter(unused.take(MAX_DELETES_PER_PASS)));
        let tickets = view.get::<TicketSecrets>(CLUSTER_KEY);
        let is_secret_due = tickets.is_none_or(|tickets| now_ms.abs_diff(tickets.made_at_ms) >= DAY_MS);
        if is_secret_due && !domains.is_empty() {
            let secret = SessionTickets::new_secret().map_err(KeyError::Random)?;
            let encrypted = self
                .encryption
                .keyring_for(&mut transaction, view)?
                .encrypt_text::<TicketSecrets>(CLUSTER_KEY, &secret)
                .map_err(KeyError::Encryption)?;
            let secrets =
                [encrypted].into_iter().chain(tickets.and_then(|tickets| tickets.secrets.first().cloned())).collect();
            transaction.check_unchanged::<TicketSecrets>(CLUSTER_KEY, view.version::<TicketSecrets>(CLUSTER_KEY));
            transaction.put(TicketSecrets { secrets, made_at_ms: now_ms });
        }
        Ok(transaction)
    }
}

/// Deletes certificates that no domain needs, according to `view`. The transaction fails if one of their domains has
/// come into use in the meantime.
fn delete_unless_needed_again(transaction: &mut Transaction, view: &View, unused: &[&ManagedCertificate]) {
    if unused.is_empty() {
        return;
    }
    transaction.check_unchanged::<DashboardSite>(CLUSTER_KEY, view.version::<DashboardSite>(CLUSTER_KEY));
    for record in unused {
        // Fail if a route for this domain is added concurrently. The route's key cannot be checked, because it depends
        // on the route's path. Instead, check the `Claim` record that reserves the domain, which is written when the
        // domain gets its first route and whenever its TLS mode changes.
        let claim = Claim::key_of(ClaimKind::Domain, record.domain.as_str());
        transaction.check_unchanged::<Claim>(claim.as_str(), view.version::<Claim>(&claim));
        transaction.delete::<ManagedCertificate>(record.domain.as_str());
    }
}

/// The current or most recent job of a domain. A new leader starts without this state.
struct JobState {
    params: JobParams,
    work: Work,
    /// `None` once the job has finished.
    task: Option<AbortHandle>,
    /// The monotonic time before which the same work is not repeated.
    not_before: Duration,
}

struct IssuerLoop {
    issuer: Arc<Issuer>,
    tasks: JoinSet<Result<Duration, JobError>>,
    jobs: BTreeMap<Domain, JobState>,
    account_creation_lock: Arc<tokio::sync::Mutex<()>>,
    next_warning_at: Duration,
}

impl LoopBody for IssuerLoop {
    type Error = UserError;

    async fn run(&mut self, context: &TaskContext) -> Result<(), UserError> {
        let issuer = Arc::clone(&self.issuer);
        // Collect the finished jobs before reading the cluster state, so that it includes their results.
        self.collect_finished_jobs();
        let view = issuer.store.view();
        let has_https = view.cluster().is_some_and(ClusterMeta::has_https);
        let (Leadership::Leader { term }, true) = (issuer.store.leadership(), has_https) else {
            self.stop_jobs_except(&BTreeMap::new());
            return Ok(());
        };
        let desired_jobs = desired_jobs(&view, term, self.issuer.clock.now_ms());
        self.stop_jobs_except(&desired_jobs);
        self.start_jobs(&view, desired_jobs);
        self.warn_of_expiry(&view);
        if !self.tasks.is_empty() {
            context.run_again_at(tokio::time::Instant::now() + JOB_POLL_INTERVAL);
        }
        let mut maintenance = issuer.maintenance(&view)?;
        if !maintenance.is_empty() {
            maintenance.check_term(term);
            commit(&issuer.store, maintenance).await.map_err(|error| error.user_error())?;
        }
        Ok(())
    }
}

fn desired_jobs(view: &View, term: u64, now_ms: u64) -> BTreeMap<&Domain, JobParams> {
    let params = |(domain, tls)| match plan::provisioning(view, domain, tls, now_ms) {
        Provisioning::Managed(source) => {
            Some((domain, JobParams { source, term, settings_version: plan::settings_version(view) }))
        }
        Provisioning::Custom(_) | Provisioning::Blocked { .. } => None,
    };
    view.certificate_domains().into_iter().filter_map(params).collect()
}

impl IssuerLoop {
    fn collect_finished_jobs(&mut self) {
        while let Some(finished) = self.tasks.try_join_next_with_id() {
            let (id, result) = finished.unwrap_or_else(|error| (error.id(), Err(JobError::Aborted(error))));
            let result = result.map_err(UserError::from);
            let mut jobs = self.jobs.iter_mut();
            let Some((domain, job)) = jobs.find(|(_, job)| job.task.as_ref().is_some_and(|task| task.id() == id))
            else {
                continue;
            };
            if let Err(error) = &result {
                tracing::warn!(%domain, %error, details = ?error.details, "certificate job was interrupted");
            }
            job.task = None;
            job.not_before = self.issuer.clock.monotonic() + result.unwrap_or(ERROR_DELAY);
        }
    }

    fn stop_jobs_except(&mut self, desired_jobs: &BTreeMap<&Domain, JobParams>) {
        let outdated = self.jobs.extract_if(.., |domain, job| desired_jobs.get(domain) != Some(&job.params));
        outdated.filter_map(|(_, job)| job.task).for_each(|task| task.abort());
    }

    fn start_jobs(&mut self, view: &View, desired_jobs: BTreeMap<&Domain, JobParams>) {
        let mut due: Vec<_> = desired_jobs
            .into_iter()
            .filter_map(|(domain, params)| Some((self.due_work(view, domain, &params)?, domain, params)))
            .collect();
        due.sort_by_key(|(work, domain, _)| (*work, self.jobs.get(domain).map(|job| job.not_before)));
        for (work, domain, params) in due {
            let limit = if work == Work::Renew { MAX_JOBS } else { MAX_JOBS / 2 };
            if self.tasks.len() >= limit {
                break;
            }
            let job = Job {
                issuer: Arc::clone(&self.issuer),
                domain: domain.clone(),
                params: params.clone(),
                account_creation_lock: Arc::clone(&self.account_creation_lock),
            };
            let task = Some(self.tasks.spawn(job.run(work)));
            self.jobs.insert(domain.clone(), JobState { params, work, task, not_before: Duration::ZERO });
        }
    }

    fn due_work(&self, view: &View, domain: &Domain, params: &JobParams) -> Option<Work> {
        let clock = &self.issuer.clock;
        let record = view.get::<ManagedCertificate>(domain.as_str());
        let now_ms = clock.now_ms();
        let is_due = record.is_none_or(|record| {
            plan::next_attempt_ms(record, &params.source, params.settings_version, now_ms) <= now_ms
        });
        let is_issued = record.is_some_and(|record| record.source.as_ref() == Some(&params.source));
        let work = match (is_due, is_issued) {
            (true, true) => Work::Renew,
            (true, false) => Work::Issue,
            (false, true) if matches!(params.source, CertificateSource::Acme { .. }) => Work::QueryRenewalTime,
            (false, _) => return None,
        };
        let is_busy = |job: &JobState| job.task.is_some() || (job.work == work && clock.monotonic() < job.not_before);
        if self.jobs.get(domain).is_some_and(is_busy) { None } else { Some(work) }
    }

    fn warn_of_expiry(&mut self, view: &View) {
        let clock = &self.issuer.clock;
        if clock.monotonic() >= self.next_warning_at {
            for warning in statuses(view, clock.now_ms()).into_iter().filter_map(|status| status.warning) {
                tracing::warn!("{warning}");
                self.next_warning_at = clock.monotonic() + WARN_INTERVAL;
            }
        }
    }
}
