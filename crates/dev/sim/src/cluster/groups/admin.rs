//! An admin client: fetches and commits offsets as a non-member, and deletes offsets and groups.

use std::collections::BTreeSet;

use base::time::{MonoTime, Now};
use groups::GroupRequest;
use protocol::messages::offset_delete_request::{
    OffsetDeleteRequest, OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};

use super::call::{Answer, CallId, Question};
use super::member::{Client, Io, NEVER, Share};
use super::offsets::{self, By};
use super::topics::{Place, partitions};

/// A simulated admin client of groups.
pub(super) struct Admin {
    name: String,
    groups: Vec<String>,
    topics: Vec<String>,
    next: MonoTime,
    /// The maximum pause between two requests, in milliseconds.
    pace_ms: i64,
    open: BTreeSet<CallId>,
    only_reads: bool,
}

impl Admin {
    pub(super) fn new(name: String, groups: &[String], topics: &[String], io: &mut Io<'_>) -> Self {
        let pace_ms = *io.random.pick(&[1000, 5000]);
        let (groups, topics) = (groups.to_vec(), topics.to_vec());
        let next = io.within_ms(pace_ms);
        Self { name, groups, topics, next, pace_ms, open: BTreeSet::new(), only_reads: false }
    }
}

impl Client for Admin {
    fn name(&self) -> &str {
        &self.name
    }

    fn due(&self) -> MonoTime {
        self.next
    }

    fn act(&mut self, io: &mut Io<'_>) {
        self.next = io.within_ms(self.pace_ms);
        let group = io.random.pick(&self.groups).clone();
        let topic = io.random.pick(&self.topics).clone();
        let by = By { group: &group, member_id: "", epoch: -1, instance: None };
        let count = partitions(io.image, &topic);
        let places: Vec<Place> = (0..count)
            .filter(|_| io.random.chance(2, 3))
            .map(|partition| (topic.clone(), partition))
            .collect();
        let what = if self.only_reads { io.random.below(2) } else { io.random.below(12) };
        let call = match what {
            0 | 2 => offsets::fetch(io, by, true, None::<&[Place]>),
            1 | 3 => offsets::fetch(io, by, false, None::<&[Place]>),
            4 if !places.is_empty() => offsets::fetch(io, by, false, Some(&places)),
            5..=9 if !places.is_empty() => offsets::commit(io, 9, by, &places),
            10 if !places.is_empty() => {
                let partitions = places
                    .into_iter()
                    .map(|(_, partition_index)| OffsetDeleteRequestPartition { partition_index });
                let partitions = partitions.collect();
                let topic = OffsetDeleteRequestTopic { name: topic, partitions };
                let (group_id, topics) = (group, vec![topic]);
                let request = OffsetDeleteRequest { group_id, topics };
                io.ask(0, Question::Decide(GroupRequest::OffsetDelete(request)))
            }
            _ => io.ask(2, Question::Decide(GroupRequest::DeleteGroups(vec![group]))),
        };
        self.open.insert(call);
    }

    fn told(&mut self, _: &mut Io<'_>, call: CallId, _: Option<&Answer>) {
        self.open.remove(&call);
    }

    fn awaits(&self, call: CallId) -> bool {
        self.open.contains(&call)
    }

    fn behave(&mut self) {
        self.only_reads = true;
    }

    fn leave(&mut self, _: Now) {
        self.next = NEVER;
    }

    fn is_gone(&self) -> bool {
        true
    }

    fn share(&self) -> Option<Share> {
        None
    }
}
