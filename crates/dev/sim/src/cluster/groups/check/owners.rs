//! In a consumer group, at most one member consumes a partition at a time (KIP-848).
//!
//! There is one exception, as in Kafka: a downgrade persists the members' target assignments, not their
//! current ones. If the group is upgraded again before all members have rejoined, the targets are taken as
//! current.

use std::collections::{BTreeMap, BTreeSet};

use base::time::MonoTime;

use super::Check;
use crate::cluster::groups::member::Claim;

/// How much earlier a session may expire on a machine whose clock runs fast.
const DRIFT_MS: i64 = 20;

/// A client's index and process number.
type Who = (usize, u64);

#[derive(Default)]
pub(super) struct Owners {
    claims: BTreeMap<Who, Claim>,
    /// Processes whose group was converted or deleted while they owned partitions. They are exempt until they
    /// own none.
    overtaken: BTreeSet<Who>,
}

impl Check for Owners {
    fn name(&self) -> &'static str {
        "one owner"
    }

    fn group_gone(&mut self, group: &str) {
        let held = self.claims.iter().filter(|(_, held)| held.group == group && !held.partitions.is_empty());
        self.overtaken.extend(held.map(|(who, _)| *who));
    }

    fn claimed(&mut self, client: usize, claim: &Claim, now: MonoTime) -> Result<(), String> {
        let now = now.plus_ms(DRIFT_MS);
        let who = (client, claim.process);
        self.claims.insert(who, claim.clone());
        if claim.partitions.is_empty() {
            self.overtaken.remove(&who);
        }
        if claim.until <= now || self.overtaken.contains(&who) {
            return Ok(());
        }
        let others = self.claims.iter().filter(|(other, held)| {
            let is_overtaken = self.overtaken.contains(other);
            **other != who && held.group == claim.group && held.until > now && !is_overtaken
        });
        for (other, held) in others {
            if let Some((topic, partition)) = held.partitions.intersection(&claim.partitions).next() {
                return Err(format!(
                    "clients and processes {who:?} and {other:?} of {} both consume partition {partition} of {topic}",
                    claim.group
                ));
            }
        }
        Ok(())
    }
}
