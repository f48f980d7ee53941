//! The phases of a run of the groups world.
//!
//! ```text
//!  create topics ─► inject faults ─► converge without faults ─► all members leave ─► delete all groups
//! ```

use std::collections::{BTreeMap, BTreeSet};

use base::error_code::ErrorCode;
use groups::{GroupRequest, OFFSETS_TOPIC, Reply};

use super::brokers::coordinator;
use super::{Clients, Cluster};
use crate::check::Violation;
use crate::cluster::groups::call::{Answer, Question};
use crate::cluster::groups::member::Share;
use crate::cluster::groups::topics::{self, partitions};
use crate::cluster::machine::Machine;
use crate::cluster::operator::Order;

/// The longest that a request may wait: the join, sync and write timeouts, plus a margin.
const PATIENCE_MS: i64 = 120_000;
/// The interval at which a phase's end condition is polled.
const LOOK_MS: i64 = 500;

/// The phase of a run.
#[derive(Debug)]
pub(super) enum Phase {
    Begins,
    Disturbed,
    /// Converging. The text says what has not converged yet.
    Settles(String),
    Leaves,
    /// Deleting these remaining groups. A member whose leave request was lost must time out first.
    Deletes(Vec<String>),
}

impl Phase {
    pub(super) fn answered(&mut self, answer: &Answer) {
        let (Self::Deletes(left), Ok(Reply::DeleteGroups(results))) = (self, answer) else { return };
        for gone in results
            .iter()
            .filter(|one| matches!(one.error_code, ErrorCode::NONE | ErrorCode::GROUP_ID_NOT_FOUND))
        {
            left.retain(|group| *group != gone.group_id);
        }
    }
}

impl Clients {
    /// Stops injecting faults.
    pub(in crate::cluster) fn wind_down(&mut self) {
        (self.phase, self.plan.lost) = (Phase::Settles(String::new()), 0);
        self.next_look = Default::default();
        self.clients.iter_mut().for_each(|seat| seat.client.behave());
    }

    /// Describes what the run still waits for.
    pub(in crate::cluster) fn waits_for(&self) -> Option<String> {
        match &self.phase {
            Phase::Settles(what) => Some(what.clone()),
            Phase::Deletes(left) if left.is_empty() => {
                self.open.first().map(|(call, ..)| format!("{} has no response", call.id))
            }
            phase => Some(format!("groups are at {phase:?}")),
        }
    }

    /// Performs the current phase's action or moves to the next phase, and checks that no request waits too
    /// long.
    pub(super) fn look(&mut self, cluster: &mut Cluster<'_>) -> Result<(), Violation> {
        let now = cluster.now;
        self.next_look = now.mono.plus_ms(LOOK_MS);
        if matches!(self.phase, Phase::Disturbed) {
            self.disturb(cluster);
        } else if let Some(order) = self.repair() {
            self.order(order, cluster);
        } else {
            self.go_on(cluster)?;
        }
        let mut open = self.open.iter().map(|(call, ..)| call);
        match open.find(|call| {
            call.asked_at.plus_ms(PATIENCE_MS) < now.mono && self.clients[call.client].client.awaits(call.id)
        }) {
            Some(call) => {
                let what = format!("{} waits for {}: {}", call.client, call.id, call.question);
                Err(Violation { check: "every request gets a response", what })
            }
            None => Ok(()),
        }
    }

    fn go_on(&mut self, cluster: &mut Cluster<'_>) -> Result<(), Violation> {
        match &self.phase {
            Phase::Begins | Phase::Disturbed => self.phase = Phase::Disturbed,
            Phase::Settles(_) => match self.unsettled() {
                Some(what) => self.phase = Phase::Settles(what),
                None => {
                    cluster.transcript.line(format_args!("all members leave"));
                    self.clients.iter_mut().for_each(|seat| seat.client.leave(cluster.now));
                    self.phase = Phase::Leaves;
                }
            },
            Phase::Leaves if self.clients.iter().all(|seat| seat.client.is_gone()) => {
                self.phase = Phase::Deletes(self.plan.group_names());
            }
            Phase::Leaves => {}
            Phase::Deletes(left) => {
                for group in left.clone() {
                    self.next_call += 1;
                    self.ask(
                        0,
                        self.next_call,
                        (2, Question::Decide(GroupRequest::DeleteGroups(vec![group]))),
                        cluster,
                    )?;
                }
            }
        }
        Ok(())
    }

    /// Returns the next operator request needed for all topics to exist and the coordinator's appends to
    /// succeed.
    fn repair(&mut self) -> Option<Order> {
        if partitions(&self.image, OFFSETS_TOPIC) == 0 {
            return Some(topics::find_coordinator());
        }
        if topics::limits_batches(&self.image) {
            return Some(topics::limit_batches(None));
        }
        let missing =
            self.plan.topic_names().into_iter().find(|topic| partitions(&self.image, topic) == 0)?;
        Some(topics::grow(&self.image, &missing, self.random.range(1, 4) as i32))
    }

    fn disturb(&mut self, cluster: &mut Cluster<'_>) {
        self.next_look = self.within_ms(2 * self.plan.disturbed_ms, cluster.now);
        let topic = self.random.pick(&self.plan.topic_names()).clone();
        let order = match (self.random.below(12), self.plan.batch_bytes) {
            (0 | 1, _) if partitions(&self.image, &topic) < 8 => topics::grow(&self.image, &topic, 1),
            (2, _) if !self.plan.is_mixed() => topics::delete(&topic),
            (3, _) => topics::write_foreign(cluster.now),
            (_, Some(_)) if topics::limits_batches(&self.image) => topics::limit_batches(None),
            (_, Some(most)) => topics::limit_batches(Some(self.random.range(100, most))),
            (_, None) => return,
        };
        self.order(order, cluster);
    }

    fn order(&mut self, order: Order, cluster: &mut Cluster<'_>) {
        let to = coordinator(&self.image)
            .unwrap_or_else(|| Machine::any_broker(cluster.machines, &mut self.random));
        if let Some(words) = cluster.operator.send(order, to, cluster.machines) {
            cluster.transcript.line(format_args!("the operator: {words}"));
        }
    }

    /// Describes what has not converged: a member that is not stable, mixed epochs, or a partition without
    /// exactly one owner.
    fn unsettled(&self) -> Option<String> {
        let mut groups: BTreeMap<String, Vec<Share>> = BTreeMap::new();
        for client in self.clients.iter().map(|seat| &seat.client).filter(|client| !client.is_gone()) {
            let Some(share) = client.share() else { return Some(format!("{} is not stable", client.name())) };
            groups.entry(share.group.clone()).or_default().push(share);
        }
        groups.into_iter().find_map(|(group, shares)| {
            if shares.iter().any(|share| share.epoch != shares[0].epoch) {
                return Some(format!("{group} is in several epochs: {shares:?}"));
            }
            let topics: BTreeSet<_> = shares.iter().flat_map(|share| &share.topics).collect();
            let count = topics.iter().map(|topic| partitions(&self.image, topic) as usize).sum::<usize>();
            let given: Vec<_> = shares.iter().flat_map(|share| &share.has).collect();
            let is_complete = given.len() == count && given.iter().collect::<BTreeSet<_>>().len() == count;
            (!is_complete)
                .then(|| format!("{group} has not assigned each of {count} partitions once: {shares:?}"))
        })
    }
}
