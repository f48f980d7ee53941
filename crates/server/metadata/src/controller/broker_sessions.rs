//! Broker sessions and metadata offsets, like Kafka's `BrokerHeartbeatManager`. They are kept in memory only,
//! and are lost on controller failover.

use std::collections::BTreeMap;

use base::ids::{BrokerEpoch, NodeId, Offset};
use base::time::{MonoTime, Now};

/// The sessions of all brokers.
#[derive(Debug)]
pub(crate) struct Sessions {
    timeout_ms: i64,
    now: MonoTime,
    /// When the session of each broker id and epoch expires.
    valid: BTreeMap<(NodeId, BrokerEpoch), MonoTime>,
    brokers: BTreeMap<NodeId, HeartbeatState>,
}

#[derive(Clone, Copy, Debug)]
struct HeartbeatState {
    /// Neither fenced nor shutting down.
    active: bool,
    /// The metadata offset in its last heartbeat; negative before the first.
    metadata_offset: Offset,
    /// The metadata offset that all active brokers must reach before this one may shut down.
    controlled_shutdown_offset: Offset,
}

const NO_HEARTBEAT: HeartbeatState =
    HeartbeatState { active: false, metadata_offset: Offset::NONE, controlled_shutdown_offset: Offset::NONE };

impl Sessions {
    pub(crate) fn new(timeout_ms: i64) -> Self {
        Self { timeout_ms, now: MonoTime(0), valid: BTreeMap::new(), brokers: BTreeMap::new() }
    }

    /// Sets the current time for the calls that follow.
    pub(crate) fn set_now(&mut self, now: Now) {
        self.now = now.mono;
    }

    /// Starts or renews a broker's session. Returns when it expires.
    pub(crate) fn renew(&mut self, id: NodeId, epoch: BrokerEpoch) -> MonoTime {
        let until = self.now.plus_ms(self.timeout_ms);
        self.valid.retain(|(other, other_epoch), _| *other != id || *other_epoch == epoch);
        self.valid.insert((id, epoch), until);
        until
    }

    /// Ends a broker's session, so that its next incarnation may register at once.
    pub(crate) fn end(&mut self, id: NodeId) {
        self.valid.retain(|(other, _), _| *other != id);
    }

    /// Returns whether the broker has an unexpired session with this epoch.
    pub(crate) fn is_valid(&self, id: NodeId, epoch: BrokerEpoch) -> bool {
        self.valid.get(&(id, epoch)).is_some_and(|until| *until > self.now)
    }

    /// Records a broker's state and metadata offset after a heartbeat.
    pub(crate) fn touch(&mut self, id: NodeId, fenced: bool, shutting_down: bool, metadata_offset: Offset) {
        let state = self.brokers.entry(id).or_insert(NO_HEARTBEAT);
        state.active = !fenced && !shutting_down;
        state.metadata_offset = metadata_offset;
        if !shutting_down {
            state.controlled_shutdown_offset = Offset::NONE;
        }
    }

    /// Sets the metadata offset that all active brokers must reach before this broker may shut down.
    pub(crate) fn set_controlled_shutdown_offset(&mut self, id: NodeId, offset: Offset) {
        let state = self.brokers.entry(id).or_insert(NO_HEARTBEAT);
        state.controlled_shutdown_offset = state.controlled_shutdown_offset.max(offset);
    }

    /// Returns whether all active brokers have reached this broker's controlled shutdown offset.
    pub(crate) fn others_have_seen_shutdown(&self, id: NodeId) -> bool {
        let Some(stopping) = self.brokers.get(&id) else { return true };
        let active = self.brokers.values().filter(|state| state.active);
        active
            .map(|state| state.metadata_offset)
            .min()
            .is_none_or(|low| stopping.controlled_shutdown_offset <= low)
    }

    /// Clears all sessions.
    pub(crate) fn clear(&mut self) {
        self.valid.clear();
        self.brokers.clear();
    }
}
