//! Indexes operator tokens by hash, so that a lookup does not scan all tokens.
//!
//! The index is rebuilt only when a token record changes, so callers cannot trigger that work. Hashes need no
//! constant-time comparison, because a hash does not reveal its token.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

use jaco_identity::TokenHash;
use jaco_state::View;
use jaco_types::{OperatorName, Token};

/// The token index. Each lookup first updates it to match the given view.
#[derive(Default)]
pub(crate) struct TokenIndex {
    snapshot: Mutex<Arc<Snapshot>>,
}

#[derive(Default)]
struct Snapshot {
    /// The token records that the index was built from, without the rest of their view.
    tokens: View,
    names: HashMap<TokenHash, OperatorName>,
}

impl TokenIndex {
    /// Returns the token with this hash in this view.
    pub(crate) fn find<'a>(&self, view: &'a View, hash: &TokenHash) -> Option<&'a Token> {
        let snapshot = self.snapshot_for(view);
        view.get::<Token>(snapshot.names.get(hash)?.as_str())
    }

    fn snapshot_for(&self, view: &View) -> Arc<Snapshot> {
        let mut snapshot = self.snapshot.lock().unwrap_or_else(PoisonError::into_inner);
        if !snapshot.tokens.shares::<Token>(view) {
            *snapshot = Arc::new(Snapshot::new(view));
        }
        snapshot.clone()
    }
}

impl Snapshot {
    fn new(view: &View) -> Snapshot {
        let mut names: HashMap<TokenHash, OperatorName> = HashMap::with_capacity(view.count::<Token>());
        for token in view.list::<Token>() {
            let Ok(hash) = token.hash.parse() else { continue };
            // A token may have several names. If it is revoked under any of them, it counts as revoked.
            if token.revoked_at_ms.is_some() || !names.contains_key(&hash) {
                names.insert(hash, token.identity.clone());
            }
        }
        Snapshot { tokens: view.only::<Token>(), names }
    }
}

#[cfg(test)]
mod tests {
    use jaco_state::Store;
    use jaco_types::Role;

    use super::*;

    fn token(name: &str, digit: &str, revoked_at_ms: Option<u64>) -> Token {
        Token {
            identity: OperatorName::new(name).unwrap(),
            hash: digit.repeat(64),
            role: Role::Viewer,
            allows_privileged: false,
            deployments: Default::default(),
            issued_at_ms: 1,
            expires_at_ms: None,
            revoked_at_ms,
            certificate_keys: Default::default(),
        }
    }

    #[test]
    fn the_index_is_rebuilt_only_when_a_token_changes() {
        let store = jaco_testkit::cluster_store(&["node-a"]);
        let index = TokenIndex::default();
        let find = |digit: &str| {
            let view = store.view();
            index.find(&view, &digit.repeat(64).parse().unwrap()).map(|found| found.identity.to_string())
        };
        assert_eq!(find("a"), None);
        let put = |token: Token| {
            let written = store.write(|transaction| {
                transaction.put(token);
            });
            written.unwrap();
        };
        put(token("eve", "a", None));
        assert_eq!((find("a"), find("b")), (Some("eve".into()), None));
        let snapshot = index.snapshot_for(&store.view());
        store.write(|transaction| jaco_testkit::ready_node(2, "node-b").put_into(transaction)).unwrap();
        assert!(Arc::ptr_eq(&snapshot, &index.snapshot_for(&store.view())), "a node is no token");
        put(token("eve", "b", None));
        assert_eq!((find("a"), find("b")), (None, Some("eve".into())));
        let deleted = store.write(|transaction| {
            transaction.delete::<Token>("eve");
        });
        deleted.unwrap();
        assert_eq!(find("b"), None);
    }

    #[test]
    fn a_revoked_token_does_not_come_back_under_another_name() {
        for (revoked, active) in [("a", "b"), ("b", "a")] {
            let store = jaco_testkit::cluster_store(&["node-a"]);
            let written = store.write(|transaction| {
                transaction.put(token(revoked, "c", Some(5))).put(token(active, "c", None));
            });
            written.unwrap();
            let view = store.view();
            let found = TokenIndex::default().find(&view, &"c".repeat(64).parse().unwrap()).unwrap().clone();
            assert!(found.revoked_at_ms.is_some(), "{found:?}");
        }
    }
}
