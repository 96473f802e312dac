//! Turns an assigned record into the one that the worker receives: removes what it must not see, and encrypts the rest
//! with its own key.

use bytes::Bytes;
use jaco_controlplane::WorkerKeys;
use jaco_types::{AWAITS_HEALTH_DETAIL, Entity, FINAL_DETAIL, NodeId, PERMANENT_DETAIL, UserError};

use crate::selection::Assigned;

/// Returns the body of a record for this worker.
pub(crate) fn project(assigned: &Assigned, node: NodeId, keys: &WorkerKeys<'_>) -> Result<Bytes, UserError> {
    let Some(stored) = &assigned.record.entity else { return Ok(Bytes::new()) };
    let mut entity = stored.clone();
    redact(&mut entity, node);
    if let Entity::DataKey(record) = &mut entity {
        *record = keys.data_key(record.epoch)?;
    } else if let Entity::DeploymentRevision(revision) = &mut entity {
        *revision = keys.revision(revision, &assigned.services, assigned.has_routes)?;
    } else if !matches!(entity, Entity::Sandbox(_)) {
        // A sandbox's token stays encrypted with the cluster's key, because its node writes the record back unchanged.
        keys.reencrypt(&mut entity)?;
    }
    if entity == *stored {
        return Ok(assigned.record.body.clone());
    }
    entity.encode().map(Bytes::from).map_err(|error| UserError::internal("cannot encode an assigned record", error))
}

fn redact(entity: &mut Entity, node: NodeId) {
    // The worker needs the certificates, to verify the other nodes.
    if let Entity::Authority(_) = entity {
        entity.encrypted_values_mut().into_iter().for_each(|key| key.bytes.clear());
    }
    if let Entity::AcmeSettings(settings) = entity {
        settings.eab_hmac_key = None;
    }
    if let Entity::ManagedCertificate(certificate) = entity {
        certificate.order.iter_mut().for_each(|order| order.key.bytes.clear());
    }
    // The reason for a failure quotes the container's output.
    if let Entity::ReplicaObserved(replica) = entity
        && replica.node != node
    {
        replica.details.retain(|key, _| [AWAITS_HEALTH_DETAIL, FINAL_DETAIL, PERMANENT_DETAIL].contains(&key.as_str()));
        (replica.message, replica.history, replica.mishaps) = Default::default();
    }
    if let Entity::Deployment(deployment) = entity {
        (deployment.status_details, deployment.outcomes) = Default::default();
    }
}
