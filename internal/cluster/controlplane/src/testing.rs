//! Builds test clusters as `jaco cluster init` would, with access to all their secrets.

use jaco_identity::{Authority, EncryptionSecretKey, Keyring, OperatorToken, RecoveryKey};
use jaco_scheduler::intent::{self, InitialCredentials, NewToken};
use jaco_state::{Command, EntryMeta, Outcome, StateMachine, Transaction, View};
use jaco_testkit::{CLUSTER_ID, cluster_meta, ready_node};
use jaco_types::{Actor, JoinToken, Node, NodeId, OperatorName, RecoveryRecipient, Role, Token};

use crate::encryption::{Encryption, first_data_key};

/// 2023-11-14. The CA certificate is valid at this time.
pub(crate) const NOW_MS: u64 = 1_700_000_000_000;

/// An initialized cluster, with the secrets that only its creator has.
pub(crate) struct Founded {
    pub(crate) machine: StateMachine,
    pub(crate) first: Transaction,
    pub(crate) node: Node,
    pub(crate) encryption_key: EncryptionSecretKey,
    pub(crate) recovery: RecoveryKey,
    pub(crate) authority_key: String,
    pub(crate) token: String,
}

impl Founded {
    /// Creates a single-node cluster.
    pub(crate) fn new(id: u64, name: &str) -> Founded {
        let encryption_key = EncryptionSecretKey::generate().unwrap();
        Founded::with_ca(
            node_with_keys(id, name, &encryption_key),
            encryption_key,
            &Authority::generate(CLUSTER_ID, NOW_MS).unwrap(),
        )
    }

    /// Creates a single-node cluster with this CA.
    pub(crate) fn with_ca(node: Node, encryption_key: EncryptionSecretKey, authority: &Authority) -> Founded {
        let recovery = RecoveryKey::generate().unwrap();
        let meta = cluster_meta();
        let token = OperatorToken::generate().unwrap();
        let (data_key, authority_key) =
            first_data_key(&meta, authority, node.id, &encryption_key.public(), &recovery.public()).unwrap();
        let mut first = intent::init(&View::empty(), meta, node.clone(), "local").unwrap();
        let operator = NewToken {
            identity: OperatorName::new("bootstrap").unwrap(),
            hash: token.hash().to_string(),
            role: Role::Admin,
            allows_privileged: false,
            deployments: Default::default(),
            certificate_keys: Default::default(),
        };
        let founding = InitialCredentials {
            ca_certificate: authority.certificate().to_pem(),
            ca_key: authority_key,
            data_key,
            recovery: RecoveryRecipient::new(recovery.public()),
            operator: Some(operator),
        };
        intent::add_initial_credentials(&mut first, founding, NOW_MS);
        let (authority_key, token) = (authority.key_pem().to_string(), token.reveal().to_string());
        let mut founded = Founded {
            machine: StateMachine::new(),
            first: first.clone(),
            node,
            encryption_key,
            recovery,
            authority_key,
            token,
        };
        founded.commit(first);
        founded
    }

    pub(crate) fn view(&self) -> View {
        self.machine.view()
    }

    pub(crate) fn encryption(&self) -> Encryption {
        Encryption::new(self.node.id, self.encryption_key.clone())
    }

    pub(crate) fn keyring(&self) -> Keyring {
        self.encryption().keyring(&self.view()).unwrap()
    }

    /// Applies a transaction that must commit.
    pub(crate) fn commit(&mut self, transaction: Transaction) {
        let index = self.machine.view().index() + 1;
        let meta = EntryMeta { index, term: 3, time_ms: NOW_MS + index };
        let outcome = self.machine.apply(meta, &Command::new(transaction).unwrap());
        assert!(matches!(outcome, Outcome::Committed { .. }), "{outcome:?}");
    }

    /// Joins another node. Returns its record and its key-encryption key.
    pub(crate) fn join(&mut self, id: u64, name: &str) -> (Node, EncryptionSecretKey) {
        let encryption_key = EncryptionSecretKey::generate().unwrap();
        let node = node_with_keys(id, name, &encryption_key);
        let mut transaction = Transaction::new(Actor::System);
        for record in self.encryption().copies_for(&self.view(), node.id, &encryption_key.public()).unwrap() {
            transaction.put(record);
        }
        let ready = ready_node(id, name);
        transaction.put(node.clone()).put(ready.status).put(ready.schedulability);
        self.commit(transaction);
        (node, encryption_key)
    }
}

/// Returns a node record with its keys.
pub(crate) fn node_with_keys(id: u64, name: &str, encryption_key: &EncryptionSecretKey) -> Node {
    Node {
        public_keys: vec![format!("{id:064x}")],
        seal_key: encryption_key.public().to_string(),
        ..ready_node(id, name).node
    }
}

/// Returns an issued join token.
pub(crate) fn join_token() -> JoinToken {
    JoinToken {
        hash: "ab".repeat(32),
        issued_by: "local".to_owned(),
        issued_at_ms: NOW_MS,
        expires_at_ms: NOW_MS + 1_000_000,
        used_by: None,
        role: Default::default(),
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
