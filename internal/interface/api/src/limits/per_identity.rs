//! Limits the concurrent calls and streams of each identity, so that no identity can starve the others.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use jaco_types::UserError;

use crate::caller::Identity;
use crate::limits::over_limit;

/// Enforces the per-identity limit for one kind of resource, such as log streams. Cheap to clone.
#[derive(Clone)]
pub(crate) struct IdentityLimiter {
    max: usize,
    /// The resource name, as it appears in the error's `details.unit`.
    unit: &'static str,
    /// The resource name in the error's message, if it differs from the unit.
    description: Option<&'static str>,
    counts: Arc<Mutex<HashMap<Arc<str>, usize>>>,
}

impl IdentityLimiter {
    pub(crate) fn new(max: usize, unit: &'static str) -> IdentityLimiter {
        IdentityLimiter { max, unit, description: None, counts: Arc::default() }
    }

    pub(crate) fn described_as(self, description: &'static str) -> IdentityLimiter {
        IdentityLimiter { description: Some(description), ..self }
    }

    fn counts(&self) -> MutexGuard<'_, HashMap<Arc<str>, usize>> {
        self.counts.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes a permit for this identity, which counts until it is dropped. The control socket has no per-identity
    /// limit.
    ///
    /// Errors: `request_too_large`.
    pub(crate) fn take(&self, identity: &Identity) -> Result<IdentityPermit, UserError> {
        if identity.local {
            return Ok(IdentityPermit { owner: None });
        }
        let mut counts = self.counts();
        let count = counts.entry(identity.name.clone()).or_default();
        if *count >= self.max {
            let max = self.max;
            let unit = self.unit;
            let text = format!(
                "{} already has {max} {} open on this node; close some of them first",
                identity.name,
                self.description.unwrap_or(unit).replace('_', " ")
            );
            return Err(over_limit(text, max, unit).with("identity", &identity.name));
        }
        *count += 1;
        Ok(IdentityPermit { owner: Some((self.clone(), identity.name.clone())) })
    }
}

/// An identity's permit for one resource, which is released when dropped.
pub(crate) struct IdentityPermit {
    owner: Option<(IdentityLimiter, Arc<str>)>,
}

impl Drop for IdentityPermit {
    fn drop(&mut self) {
        let Some((limiter, name)) = &self.owner else { return };
        let mut counts = limiter.counts();
        if let Some(count) = counts.get_mut(name) {
            *count -= 1;
            if *count == 0 {
                counts.remove(name);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use jaco_types::{ErrorCode, Role};

    use super::*;

    #[test]
    fn each_identity_has_its_own_limit_and_releases_its_permits() {
        let limiter = IdentityLimiter::new(2, "log_streams");
        let identity = |name: &str, local| Identity {
            token_hash: None,
            name: name.into(),
            role: Role::Viewer,
            allows_privileged: false,
            deployments: Default::default(),
            local,
        };
        let eve = [limiter.take(&identity("eve", false)).unwrap(), limiter.take(&identity("eve", false)).unwrap()];
        let error = limiter.take(&identity("eve", false)).map(|_| ()).unwrap_err();
        assert_eq!((error.code, error.details["unit"].as_str()), (ErrorCode::RequestTooLarge, "log_streams"));
        assert!(error.message.contains("eve already has 2 log streams"), "{error}");
        let _kim = limiter.take(&identity("kim", false)).unwrap();
        let _local: Vec<IdentityPermit> = (0..5).map(|_| limiter.take(&identity("local", true)).unwrap()).collect();
        drop(eve);
        assert_eq!(limiter.counts().len(), 1, "nobody is remembered who has nothing");
        limiter.take(&identity("eve", false)).unwrap();
    }
}
