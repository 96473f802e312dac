//! Simulates clients, which read and write through random nodes and record the responses.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use jaco_scheduler::intent::{self, ApplyRequest};
use jaco_state::{Commit, ProposeError, RequestId, Retry, Store, Transaction, UpdateError, View, update};
use jaco_testkit::{deployment_name, deployment_spec, service};
use jaco_types::{
    Claim, ClaimKind, DeploymentSpec, Domain, Placement, Protocol, PublishedPort, Requester, RevisionKind, RouteSpec,
    RouteTls, ServiceSpec, Stored, UserError,
};

use crate::invariant::{Failure, Invariant};
use crate::linearizable::{Action, Operation, Value};
use crate::random::Random;
use crate::sabotage::Sabotage;
use crate::world::World;

/// Number of registers that clients operate on.
const REGISTERS: u64 = 3;
/// Maximum number of times that a request is sent while its outcome is unknown.
const MAX_ATTEMPTS: u64 = 4;
/// Number of names, ports and paths that the clients' deployments compete for.
const DEPLOYMENTS: u64 = 3;

/// One client.
pub(crate) struct Client {
    pub(crate) number: u64,
    pub(crate) world: Arc<World>,
    pub(crate) random: Random,
}

/// The outcome of a request after all its attempts.
enum Outcome {
    Committed,
    Rejected,
    /// Definitely not written.
    NotWritten,
    Unknown,
}

fn register(number: u64, value: u64) -> Claim {
    Claim {
        kind: ClaimKind::VolumeName,
        key: format!("register-{number}"),
        owner: deployment_name("sim"),
        detail: value.to_string(),
    }
}

fn read_register(view: &View, number: u64) -> Value {
    view.get::<Claim>(&register(number, 0).key()).and_then(|claim| claim.detail.parse().ok())
}

impl Client {
    /// Sends operations until the future is dropped.
    pub(crate) async fn run(self) {
        let mut count = 0;
        loop {
            tokio::time::sleep(self.random.millis(5, 250)).await;
            count += 1;
            // No other operation writes this value.
            let value = self.number << 32 | count;
            match self.random.below(100) {
                0..35 => self.read().await,
                35..65 => self.write(value).await,
                65..92 => self.swap(value).await,
                92..98 => self.apply().await,
                _ => self.delete().await,
            }
        }
    }

    fn note(&self, number: u64, operation: &Operation) {
        self.world.trace.note(format_args!("client {} on {number}: {operation:?}", self.number));
    }

    async fn read(&self) {
        let number = self.random.below(REGISTERS);
        let Some(store) = self.world.any_store(&self.random) else { return };
        let called = self.world.tick();
        let read = match self.world.is_broken(Sabotage::StaleReads) {
            true => Ok(store.view()),
            false => store.linearizable_view().await,
        };
        if let Ok(view) = read {
            let action = Action::Read(read_register(&view, number));
            let operation = Operation { action, called, returned: Some(self.world.tick()) };
            self.note(number, &operation);
            self.world.begin(number, operation);
        }
    }

    async fn write(&self, value: u64) {
        let number = self.random.below(REGISTERS);
        let mut transaction = Transaction::new("local");
        transaction.put(register(number, value));
        self.change(number, Action::Write(value), None, transaction).await;
    }

    async fn swap(&self, value: u64) {
        let number = self.random.below(REGISTERS);
        let Some(store) = self.world.any_store(&self.random) else { return };
        // This view may be stale, which the transaction's version check must detect.
        let view = store.view();
        let expected = read_register(&view, number);
        let key = register(number, 0).key();
        let mut transaction = Transaction::new("local");
        transaction.check_unchanged::<Claim>(key.clone(), view.version::<Claim>(&key)).put(register(number, value));
        let rejected = Some(Action::NotSwapped(expected));
        self.change(number, Action::Swapped(expected, value), rejected, transaction).await;
    }

    /// Sends a register update. `rejected` is the action to record if the update is rejected.
    async fn change(&self, number: u64, action: Action, rejected: Option<Action>, transaction: Transaction) {
        let begun = Operation { action, called: self.world.tick(), returned: None };
        let position = self.world.begin(number, begun);
        let outcome = self.request(transaction).await;
        let returned = Some(self.world.tick());
        let operation = match outcome {
            Outcome::Committed => Some(Operation { returned, ..begun }),
            Outcome::Unknown => Some(begun),
            Outcome::NotWritten => None,
            Outcome::Rejected => {
                if rejected.is_none() {
                    self.world.fail(Failure::unexpected("a transaction without checks failed a check"));
                }
                rejected.map(|action| Operation { action, returned, ..begun })
            }
        };
        if let Some(operation) = &operation {
            self.note(number, operation);
        }
        self.world.finish(number, position, operation);
    }

    /// Sends a transaction with the same request ID until its outcome is known, each time to a random node.
    async fn request(&self, mut transaction: Transaction) -> Outcome {
        let mut token = self.random.token();
        let Some(store) = self.world.any_store(&self.random) else { return Outcome::NotWritten };
        let base_index = store.view().index();
        transaction.request_id(RequestId { base_index, token });
        transaction.reply(token.to_vec());
        let mut outcome = Outcome::NotWritten;
        for attempt in 0..MAX_ATTEMPTS {
            if attempt > 0 {
                tokio::time::sleep(self.random.millis(1, 400)).await;
                if self.world.is_broken(Sabotage::NewRequestIds) {
                    token = self.random.token();
                    transaction.request_id(RequestId { base_index, token }).reply(token.to_vec());
                }
            }
            let Some(store) = self.world.any_store(&self.random) else { continue };
            let proposed = store.propose(transaction.clone());
            // Some clients time out early.
            let deadline = if self.random.percent(10) { self.random.millis(0, 40) } else { Duration::from_secs(60) };
            let proposed = tokio::time::timeout(deadline, proposed).await;
            match proposed.unwrap_or(Err(ProposeError::OutcomeUnknown)) {
                Ok(commit) => {
                    self.acknowledged(token, &commit);
                    return Outcome::Committed;
                }
                Err(ProposeError::CheckFailed { .. }) => return Outcome::Rejected,
                Err(ProposeError::OutcomeUnknown | ProposeError::Stopped) => outcome = Outcome::Unknown,
                // This attempt wrote nothing, but an earlier one may have.
                Err(
                    ProposeError::NoLeader
                    | ProposeError::QuorumLost
                    | ProposeError::DiskFull
                    | ProposeError::NodeRemoved
                    | ProposeError::RequestTooOld,
                ) => {}
                Err(
                    error @ (ProposeError::NotPermitted { .. }
                    | ProposeError::TooLarge { .. }
                    | ProposeError::QuotaExceeded { .. }
                    | ProposeError::Unencodable { .. }),
                ) => {
                    self.world.fail(Failure::unexpected(format!("a client received: {error}")));
                }
            }
        }
        outcome
    }

    fn acknowledged(&self, token: [u8; 16], commit: &Commit) {
        if commit.reply.as_ref() != token {
            self.world.fail(
                Invariant::CommittedOnce
                    .violated(format!("a request got another request's response, index {}", commit.index)),
            );
        }
        self.world.acknowledge(token, commit.index);
    }

    fn name(&self) -> String {
        format!("d{}", self.random.below(DEPLOYMENTS))
    }

    async fn apply(&self) {
        let spec = Arc::new(self.spec(&self.name()));
        let request = ApplyRequest {
            spec: spec.clone(),
            jaco_yaml: String::new(),
            compose_yaml: String::new(),
            requester: Requester::local(),
            now_ms: 1,
            kind: RevisionKind::Apply,
            nodes_without_data: Default::default(),
            replication_support: Default::default(),
        };
        let plan = |view: &View| intent::apply(view, &request).map(|applied| applied.transaction);
        self.update(&format!("applies {}", spec.name), plan).await;
    }

    async fn delete(&self) {
        let name = deployment_name(&self.name());
        let plan = |view: &View| intent::delete(view, &name, "local").map(|deleted| deleted.transaction);
        self.update(&format!("deletes {name}"), plan).await;
    }

    async fn update(&self, what: &str, plan: impl Fn(&View) -> Result<Transaction, UserError>) {
        let Some(store) = self.world.any_store(&self.random) else { return };
        let (token, base_index) = (self.random.token(), store.view().index());
        let plan = |view: &View| {
            let mut transaction = plan(view)?;
            transaction.request_id(RequestId { base_index, token }).reply(token.to_vec());
            Ok::<_, UserError>(Some(transaction))
        };
        let done = update(&store, Retry::seeded(self.random.next()), plan).await;
        let result = match &done {
            Ok(commit) => format!("index {:?}", commit.as_ref().map(|commit| commit.index)),
            Err(UpdateError::Plan(rejected)) => rejected.code.to_string(),
            Err(UpdateError::Propose(error)) => error.to_string(),
        };
        self.world.trace.note(format_args!("client {} {what}: {result}", self.number));
        if let Ok(Some(commit)) = done {
            self.acknowledged(token, &commit);
        }
    }

    fn spec(&self, name: &str) -> DeploymentSpec {
        let random = &self.random;
        let web = ServiceSpec {
            ports: vec![PublishedPort {
                protocol: Protocol::Tcp,
                host_port: 8000 + u16::try_from(random.below(DEPLOYMENTS)).unwrap_or(0),
                target: 80,
                binding: Default::default(),
            }],
            placement: if random.percent(30) { Placement::Global } else { Placement::Spread },
            ..service("img", 1 + u32::try_from(random.below(3)).unwrap_or(0))
        };
        // Sometimes use a different image, so that the container is replaced.
        let image = if random.percent(70) { "solo:1" } else { "solo:2" };
        let solo = ServiceSpec { exclusive: true, ..service(image, 1) };
        let mut spec = deployment_spec(name, [("web", web), ("solo", solo)]);
        if let Ok(domain) = Domain::new("sim.test") {
            spec.routes.push(RouteSpec {
                domain,
                path: format!("/{}", random.below(DEPLOYMENTS)),
                service: jaco_testkit::service_name("web"),
                port: 80,
                tls: RouteTls::Off,
                strip_path: false,
                options: Default::default(),
            });
        }
        spec.volumes = BTreeMap::new();
        spec
    }
}
