//! Creating and deleting topics, and adding partitions.

pub(crate) mod create;
pub(crate) mod create_partitions;
pub(crate) mod delete;

use base::error_code::ErrorCode;
use base::ids::{LeaderEpoch, NodeId};
use base::refusal::Refusal;

use super::replica_placement::default_directory;
use crate::image::{Image, LeaderRecoveryState, Partition};

/// The most partitions that one request may create.
const PARTITIONS_PER_REQUEST_MAX: i64 = 10_000;

/// The most records that one request may produce, because they form one batch.
pub(crate) const RECORDS_PER_REQUEST_MAX: usize = 10_000;

/// Returns the error for a request that would produce too many records. No part of such a request is applied.
pub(crate) fn too_many_records() -> Refusal {
    Refusal::new(ErrorCode::POLICY_VIOLATION, "Unable to perform excessively large batch operation.")
}

/// Refuses a request whose records would not fit one batch.
pub(crate) fn check_record_count(count: usize) -> Result<(), Refusal> {
    if count > RECORDS_PER_REQUEST_MAX { Err(too_many_records()) } else { Ok(()) }
}

/// Returns a new partition, or `None` if none of its replicas is active.
fn new_partition(image: &Image, replicas: Vec<NodeId>) -> Option<Partition> {
    let isr: Vec<_> = replicas.iter().copied().filter(|id| image.is_active(*id)).collect();
    Some(Partition {
        directories: replicas.iter().map(|id| default_directory(image, *id)).collect(),
        leader: *isr.first()?,
        replicas,
        isr,
        removing_replicas: Vec::new(),
        adding_replicas: Vec::new(),
        elr: Vec::new(),
        last_known_elr: Vec::new(),
        leader_recovery_state: LeaderRecoveryState::Recovered,
        leader_epoch: LeaderEpoch(0),
        partition_epoch: 0,
    })
}

/// Validates a manual replica assignment. `factor` is the replica count of the topic's other partitions, if any.
pub(crate) fn check_assignment(
    image: &Image,
    replicas: &[NodeId],
    factor: Option<usize>,
) -> Result<(), String> {
    if replicas.is_empty() {
        return Err("The manual partition assignment includes an empty replica list.".to_owned());
    }

    let mut sorted = replicas.to_vec();
    sorted.sort_unstable();
    for (place, id) in sorted.iter().enumerate() {
        if image.broker(*id).is_none() {
            return Err(format!(
                "The manual partition assignment includes broker {id}, but no such broker is registered."
            ));
        }
        if place > 0 && sorted[place - 1] == *id {
            return Err(format!("The manual partition assignment includes the broker {id} more than once."));
        }
    }

    match factor {
        Some(factor) if factor != replicas.len() => Err(format!(
            "The manual partition assignment includes a partition with {} replica(s), but this is not consistent with \
             previous partitions, which have {factor} replica(s).",
            replicas.len()
        )),
        _ => Ok(()),
    }
}
