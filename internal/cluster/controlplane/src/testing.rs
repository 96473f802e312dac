//! Builds test clusters as `jaco cluster init` would, with access to all their secrets.

use jaco_identity::{Authority, Keyring, OperatorToken, RecoveryKey, SealSecretKey};
use jaco_scheduler::intent::{self, Founding, NewToken};
use jaco_state::{Command, EntryMeta, Outcome, StateMachine, Transaction, View};
use jaco_testkit::{CLUSTER_ID, cluster_meta, ready_node};
use jaco_types::{Actor, JoinToken, Node, NodeId, OperatorName, RecoveryRecipient, Role, Token};

use crate::sealing::{Sealing, first_data_key};

/// 2023-11-14. The CA certificate is valid at this time.
pub(crate) const NOW_MS: u64 = 1_700_000_000_000;

/// An initialized cluster, with the secrets that only its creator has.
pub(crate) struct Founded {
    pub(crate) machine: StateMachine,
    pub(crate) first: Transaction,
    pub(crate) node: Node,
    pub(crate) seal: SealSecretKey,
    pub(crate) recovery: RecoveryKey,
    pub(crate) authority_key: String,
    pub(crate) token: String,
}

impl Founded {
    /// Creates a single-node cluster.
    pub(crate) fn new(id: u64, name: &str) -> Founded {
        let seal = SealSecretKey::generate().unwrap();
        Founded::by(node_with_keys(id, name, &seal), seal, &Authority::generate(CLUSTER_ID, NOW_MS).unwrap())
    }

    /// Creates a single-node cluster with this CA.
    pub(crate) fn by(node: Node, seal: SealSecretKey, authority: &Authority) -> Founded {
        let recovery = RecoveryKey::generate().unwrap();
        let meta = cluster_meta();
        let token = OperatorToken::generate().unwrap();
        let (data_key, authority_key) =
            first_data_key(&meta, authority, node.id, &seal.public(), &recovery.public()).unwrap();
        let mut first = intent::init(&View::empty(), meta, node.clone(), "local").unwrap();
        let operator = NewToken {
            identity: OperatorName::new("bootstrap").unwrap(),
            hash: token.hash().to_string(),
            role: Role::Admin,
            allows_privileged: false,
            deployments: Default::default(),
            certificate_keys: Default::default(),
        };
        let founding = Founding {
            authority: authority.certificate().to_pem(),
            authority_key,
            data_key,
            recovery: RecoveryRecipient { public_key: recovery.public().to_string() },
            operator: Some(operator),
        };
        intent::found(&mut first, founding, NOW_MS);
        let (authority_key, token) = (authority.key_pem().to_string(), token.reveal().to_string());
        let mut founded =
            Founded { machine: StateMachine::new(), first: first.clone(), node, seal, recovery, authority_key, token };
        founded.commit(first);
        founded
    }

    pub(crate) fn view(&self) -> View {
        self.machine.view()
    }

    pub(crate) fn sealing(&self) -> Sealing {
        Sealing::new(self.node.id, self.seal.clone())
    }

    pub(crate) fn keyring(&self) -> Keyring {
        self.sealing().keyring(&self.view()).unwrap()
    }

    /// Applies a transaction that must commit.
    pub(crate) fn commit(&mut self, transaction: Transaction) {
        let index = self.machine.view().index() + 1;
        let meta = EntryMeta { index, term: 3, time_ms: NOW_MS + index };
        let outcome = self.machine.apply(meta, &Command::new(transaction).unwrap());
        assert!(matches!(outcome, Outcome::Committed { .. }), "{outcome:?}");
    }

    /// Joins another node. Returns its record and its key-encryption key.
    pub(crate) fn join(&mut self, id: u64, name: &str) -> (Node, SealSecretKey) {
        let seal = SealSecretKey::generate().unwrap();
        let node = node_with_keys(id, name, &seal);
        let mut transaction = Transaction::new(Actor::System);
        for record in self.sealing().copies_for(&self.view(), node.id, &seal.public()).unwrap() {
            transaction.put(record);
        }
        let ready = ready_node(id, name);
        transaction.put(node.clone()).put(ready.status).put(ready.schedulability);
        self.commit(transaction);
        (node, seal)
    }
}

/// Returns a node record with its keys.
pub(crate) fn node_with_keys(id: u64, name: &str, seal: &SealSecretKey) -> Node {
    Node { public_keys: vec![format!("{id:064x}")], seal_key: seal.public().to_string(), ..ready_node(id, name).node }
}

/// Returns an issued join token.
pub(crate) fn join_token() -> JoinToken {
    JoinToken {
        hash: "ab".repeat(32),
        issued_by: "local".to_owned(),
        issued_at_ms: NOW_MS,
        expires_at_ms: NOW_MS + 1_000_000,
        used_by: None,
    }
}

/// Returns the operator token records.
pub(crate) fn tokens(view: &View) -> Vec<Token> {
    view.list::<Token>().cloned().collect()
}

/// Returns the IDs of the cluster's nodes.
pub(crate) fn node_ids(view: &View) -> Vec<NodeId> {
    view.list::<Node>().map(|node| node.id).collect()
}
