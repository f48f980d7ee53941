//! Fetch from the nearest replica: redirects a consumer to a follower in its rack.

use base::ids::NodeId;

use super::Fetcher;
use crate::broker::Broker;
use crate::partition::PartitionHandle;

/// Returns the preferred read replica (KIP-392): an ISR member in the consumer's rack, if this node is in
/// another rack and `replica.selector.class` is rack-aware. An ISR member has every record below the high
/// watermark.
pub(super) fn preferred_read_replica(
    broker: &Broker,
    handle: &PartitionHandle,
    fetcher: &Fetcher,
) -> Option<NodeId> {
    let rack = fetcher.rack.as_deref().filter(|rack| !rack.is_empty())?;
    let config = broker.config();
    let selector = config.replica_selector_class.as_deref()?;
    if !selector.ends_with("RackAwareReplicaSelector") {
        return None;
    }
    let image = broker.image();
    let is_in_rack = |id: &&NodeId| {
        let broker = image.broker(**id).filter(|broker| broker.is_active());
        broker.is_some_and(|broker| broker.rack.as_deref() == Some(rack))
    };
    if is_in_rack(&&broker.node()) {
        return None;
    }
    image.partition(handle.shared.topic_id, handle.shared.index)?.isr.iter().find(is_in_rack).copied()
}
