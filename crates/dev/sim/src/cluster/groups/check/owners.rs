//! Of a consumer group at most one member works on a partition at a time (KIP-848).
//!
//! There is one gap, which is Kafka's: a group that goes back to the classic protocol writes down what its members should
//! have, not what they have. If it becomes a consumer group again before all have joined anew, that is taken for theirs.

use std::collections::{BTreeMap, BTreeSet};

use base::time::MonoTime;

use super::Check;
use crate::cluster::groups::member::Claim;

/// By so much a session may end early on a machine whose clock is fast.
const DRIFT_MS: i64 = 20;

/// A client's process.
type Who = (usize, u64);

#[derive(Default)]
pub(super) struct Owners {
    claims: BTreeMap<Who, Claim>,
    /// Those whose group became another one while they worked, until they let go of everything, as they are told to.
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
                    "clients and processes {who:?} and {other:?} of {} both work on partition {partition} of {topic}",
                    claim.group
                ));
            }
        }
        Ok(())
    }
}
