//! Broker sessions, and the fencing of a broker whose session expired, like Kafka's `BrokerHeartbeatManager`.
//!
//! Sessions and the brokers' metadata offsets are kept in memory only, and are lost on controller failover.

use std::collections::{BTreeMap, BTreeSet};

use base::ids::{BrokerEpoch, NodeId, Offset};
use base::time::{MonoTime, Now};
use machine::{Decision, TimerChange, View};

use super::{Controller, ControllerTimer, DISK_STUCK_MS};
use crate::state::State;

/// The sessions of all brokers.
#[derive(Debug)]
pub(crate) struct Sessions {
    timeout_ms: i64,
    now: MonoTime,
    /// When the session of each broker id and epoch expires.
    valid: BTreeMap<(NodeId, BrokerEpoch), MonoTime>,
    brokers: BTreeMap<NodeId, HeartbeatState>,
}

/// What a broker reported in its last heartbeat.
#[derive(Clone, Copy, Debug)]
struct HeartbeatState {
    /// Whether the broker is neither fenced nor shutting down.
    active: bool,
    /// The metadata offset in the broker's last heartbeat; negative before the first heartbeat.
    metadata_offset: Offset,
    /// The metadata offset that all active brokers must reach before this broker may shut down.
    controlled_shutdown_offset: Offset,
    /// For how long a log directory had not responded at the broker's last heartbeat.
    disk_stall_ms: i32,
}

const NO_HEARTBEAT: HeartbeatState = HeartbeatState {
    active: false,
    metadata_offset: Offset::NONE,
    controlled_shutdown_offset: Offset::NONE,
    disk_stall_ms: 0,
};

impl Controller {
    /// Renews the broker's session, and returns the change to its expiry timer.
    pub(super) fn renew_session(&mut self, id: NodeId, epoch: BrokerEpoch) -> TimerChange<ControllerTimer> {
        TimerChange::Arm(ControllerTimer::Session(id), self.sessions.renew(id, epoch))
    }

    /// Fences the broker unless it is fenced already or has renewed its session. After what looks like a power loss,
    /// the other silent brokers are fenced with it.
    pub(super) fn fence_if_session_expired(
        &mut self,
        view: View<'_, State>,
        now: Now,
        id: NodeId,
    ) -> Decision<Self> {
        self.sessions.set_now(now);
        match view.replicated.image().broker(id) {
            Some(broker) if !broker.fenced && !self.sessions.is_valid(id, broker.epoch) => {
                let unfenced = view.replicated.image().brokers().filter(|other| !other.fenced);
                let silent = unfenced.filter(|other| self.sessions.is_silent(other.id, other.epoch));
                let silent: BTreeSet<NodeId> = silent.map(|other| other.id).collect();

                let brokers = self.brokers(&view);
                let (fenced, records) = match brokers.fence_with_silent(id, &silent, view.epoch) {
                    Some(records) => (silent, records),
                    None => (BTreeSet::from([id]), brokers.fence(broker)),
                };
                for id in fenced {
                    self.sessions.touch(id, true, false, Offset::NONE);
                }
                Decision { records, ..Decision::nothing() }
            }
            _ => Decision::nothing(),
        }
    }
}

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

    /// Ends a broker's session, so that its next incarnation may register at once, and no controlled shutdown
    /// waits for its heartbeats.
    pub(crate) fn end(&mut self, id: NodeId) {
        self.valid.retain(|(other, _), _| *other != id);
        self.brokers.remove(&id);
    }

    /// Returns whether the broker has an unexpired session with this epoch.
    pub(crate) fn is_valid(&self, id: NodeId, epoch: BrokerEpoch) -> bool {
        self.valid.get(&(id, epoch)).is_some_and(|until| *until > self.now)
    }

    /// Returns whether more than half of the broker's session has passed without a heartbeat.
    fn is_silent(&self, id: NodeId, epoch: BrokerEpoch) -> bool {
        self.valid.get(&(id, epoch)).is_none_or(|until| *until < self.now.plus_ms(self.timeout_ms / 2))
    }

    /// Records a heartbeat's `DiskStallMs`, after [`Self::touch`].
    pub(crate) fn set_disk_stall(&mut self, id: NodeId, stall_ms: i32) {
        self.brokers.entry(id).and_modify(|state| state.disk_stall_ms = stall_ms);
    }

    /// Returns whether a log directory of the broker has stalled for at least a quarter of [`DISK_STUCK_MS`].
    pub(crate) fn has_slow_disk(&self, id: NodeId) -> bool {
        self.brokers.get(&id).is_some_and(|state| state.disk_stall_ms >= DISK_STUCK_MS / 4)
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

#[cfg(test)]
mod tests {
    use protocol::messages::broker_heartbeat_request::BrokerHeartbeatRequest;
    use protocol::messages::unregister_broker_request::UnregisterBrokerRequest;

    use super::*;
    use crate::controller::{ControllerReply, ControllerRequestBody};
    use crate::testing::Harness;

    #[test]
    fn a_controlled_shutdown_does_not_wait_for_an_unregistered_broker() {
        let mut controller = Harness::serving();
        controller.register(2, 2);
        controller.heartbeat(2);
        let request = BrokerHeartbeatRequest {
            broker_id: 1,
            broker_epoch: controller.image().broker(NodeId(1)).unwrap().epoch.0,
            want_shut_down: true,
            ..Default::default()
        };
        let may_stop = |controller: &mut Harness| {
            let reply = controller.call(ControllerRequestBody::Heartbeat(request.clone()));
            matches!(reply, ControllerReply::Heartbeat(response) if response.should_shut_down)
        };
        assert!(!may_stop(&mut controller), "the shutdown begins");
        assert!(!may_stop(&mut controller), "broker 2 has not seen it");
        controller.call(ControllerRequestBody::UnregisterBroker(UnregisterBrokerRequest { broker_id: 2 }));
        assert!(may_stop(&mut controller));
    }
}
