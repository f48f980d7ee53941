//! The stored state of a share partition, and how an update is merged into it.

/// The delivery states, with Kafka's numbers.
pub mod delivery {
    /// May be acquired.
    pub const AVAILABLE: i8 = 0;
    /// Accepted by a consumer.
    pub const ACKNOWLEDGED: i8 = 2;
    /// Waits to be written to the dead-letter topic (KIP-1191).
    pub const ARCHIVING: i8 = 3;
    /// Never delivered again.
    pub const ARCHIVED: i8 = 4;
}

/// The start offset of a share partition that has not been fetched yet.
pub const NO_START_OFFSET: i64 = -1;

/// Consecutive offsets with one delivery state and count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StateBatch {
    /// The first offset.
    pub first_offset: i64,
    /// The last offset, inclusive.
    pub last_offset: i64,
    /// One of [`delivery`].
    pub delivery_state: i8,
    /// The number of deliveries so far.
    pub delivery_count: i16,
}

impl StateBatch {
    /// A batch of the offsets `first_offset..=last_offset`.
    pub fn new(first_offset: i64, last_offset: i64, delivery_state: i8, delivery_count: i16) -> Self {
        Self { first_offset, last_offset, delivery_state, delivery_count }
    }

    /// Where batches overlap, the higher priority wins. Merging is therefore independent of the order of
    /// writes.
    fn priority(&self) -> (i16, i8) {
        (self.delivery_count, self.delivery_state)
    }
}

/// Converts a list of one generated `StateBatch` type, or of [`StateBatch`], into [`StateBatch`]es.
#[macro_export]
macro_rules! from_wire_batches {
    ($batches:expr) => {
        $batches
            .iter()
            .map(|source| {
                $crate::state::StateBatch::new(
                    source.first_offset,
                    source.last_offset,
                    source.delivery_state,
                    source.delivery_count,
                )
            })
            .collect::<Vec<_>>()
    };
}

/// Converts [`StateBatch`]es into the generated `StateBatch` type of a module.
#[macro_export]
macro_rules! to_wire_batches {
    ($module:ident, $batches:expr) => {
        $batches
            .iter()
            .map(|source| {
                let mut batch = $module::StateBatch::default();
                (batch.first_offset, batch.last_offset) = (source.first_offset, source.last_offset);
                (batch.delivery_state, batch.delivery_count) = (source.delivery_state, source.delivery_count);
                batch
            })
            .collect()
    };
}

/// The state of a share partition, or an update of it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct State {
    /// The state epoch, which is raised when the offsets are reset. It fences leaders that loaded the state before.
    pub state_epoch: i32,
    /// The leader epoch of the last leader that loaded the state.
    pub leader_epoch: i32,
    /// Delivery is complete below this offset.
    pub start_offset: i64,
    /// The number of records from the start offset on whose delivery is complete; -1 if unknown.
    pub complete_count: i32,
    /// The records from the start offset on that were delivered. The batches of a full state are sorted and disjoint;
    /// those of an update need not be.
    pub batches: Vec<StateBatch>,
}

impl Default for State {
    fn default() -> Self {
        Self {
            state_epoch: 0,
            leader_epoch: 0,
            start_offset: NO_START_OFFSET,
            complete_count: -1,
            batches: Vec::new(),
        }
    }
}

impl State {
    /// A state with these fields.
    pub fn new(
        state_epoch: i32,
        leader_epoch: i32,
        start_offset: i64,
        complete_count: i32,
        batches: Vec<StateBatch>,
    ) -> Self {
        Self { state_epoch, leader_epoch, start_offset, complete_count, batches }
    }

    /// Returns the state without the offsets from `end` on, or `None` if it has none of them.
    pub fn truncated_to(&self, end: i64) -> Option<Self> {
        if self.start_offset <= end && self.batches.iter().all(|batch| batch.last_offset < end) {
            return None;
        }
        let below = self.batches.iter().filter(|batch| batch.first_offset < end);
        let batches = below.map(|batch| StateBatch { last_offset: batch.last_offset.min(end - 1), ..*batch });
        Some(Self { start_offset: self.start_offset.min(end), batches: batches.collect(), ..*self })
    }

    /// Applies an update. Its state epoch is ignored.
    pub fn apply(&mut self, update: &Self) {
        if update.start_offset != NO_START_OFFSET {
            self.start_offset = update.start_offset;
        }
        self.leader_epoch = self.leader_epoch.max(update.leader_epoch);
        self.complete_count = update.complete_count;
        self.batches =
            merge(&self.batches, &normalize(&update.batches, self.start_offset), self.start_offset);
    }
}

/// Returns sorted, disjoint batches without the offsets below `start_offset`.
pub fn normalize(batches: &[StateBatch], start_offset: i64) -> Vec<StateBatch> {
    if batches.is_sorted_by(|a, b| a.first_offset <= a.last_offset && a.last_offset < b.first_offset) {
        return merge(batches, &[], start_offset);
    }
    let (left, right) = batches.split_at(batches.len() / 2);
    merge(&normalize(left, start_offset), &normalize(right, start_offset), start_offset)
}

/// Drops the leading batches that have no offset from `offset` on.
fn skip_below(batches: &[StateBatch], offset: i64) -> &[StateBatch] {
    &batches[batches.iter().take_while(|batch| batch.last_offset < offset.max(batch.first_offset)).count()..]
}

/// Merges two lists of sorted, disjoint batches, and drops the offsets below `start_offset`. Where the lists overlap,
/// the batch with the higher priority wins: the higher delivery count, and then the higher delivery state.
fn merge(mut left: &[StateBatch], mut right: &[StateBatch], start_offset: i64) -> Vec<StateBatch> {
    let mut merged: Vec<StateBatch> = Vec::with_capacity(left.len() + right.len());
    let mut cursor = start_offset.max(0);

    // Each round emits the offsets `first..=last`, within which no batch of either list begins or ends.
    loop {
        (left, right) = (skip_below(left, cursor), skip_below(right, cursor));
        let heads = || left.first().into_iter().chain(right.first());
        let Some(first) = heads().map(|batch| batch.first_offset.max(cursor)).min() else { return merged };
        let boundary = |batch: &StateBatch| match batch.first_offset > first {
            true => batch.first_offset - 1,
            false => batch.last_offset,
        };
        let last = heads().map(boundary).min().unwrap_or(first);

        let covering = heads().filter(|batch| batch.first_offset <= first);
        let Some(winner) = covering.max_by_key(|batch| batch.priority()) else { return merged };
        match merged.last_mut() {
            Some(previous)
                if previous.last_offset == first - 1 && previous.priority() == winner.priority() =>
            {
                previous.last_offset = last;
            }
            _ => merged.push(StateBatch { first_offset: first, last_offset: last, ..*winner }),
        }

        let Some(next) = last.checked_add(1) else { return merged };
        cursor = next;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merging_agrees_with_a_table_of_single_offsets() {
        let mut seed = 1u64;
        let mut below = |bound: u64| {
            seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            ((seed >> 33) % bound) as i64
        };
        for _ in 0..2_000 {
            let start = below(10) - 1;
            let batches: Vec<_> = (0..below(7))
                .map(|_| {
                    let first = below(20);
                    StateBatch::new(first, first + below(8) - 1, below(3) as i8 * 2, below(3) as i16)
                })
                .collect();
            let at = |batches: &[StateBatch], offset: i64| {
                let covering = batches.iter().filter(|b| (b.first_offset..=b.last_offset).contains(&offset));
                covering.map(StateBatch::priority).max()
            };
            let merged = normalize(&batches, start);
            assert!(merged.is_sorted_by(|a, b| a.last_offset < b.first_offset), "{merged:?}");
            for offset in 0..30 {
                let expected = at(&batches, offset).filter(|_| offset >= start);
                assert_eq!(at(&merged, offset), expected, "{offset} of {batches:?} from {start}");
            }
        }
    }

    #[test]
    fn extreme_offsets_do_not_overflow() {
        let whole = StateBatch::new(i64::MIN, i64::MAX, 2, 1);
        assert_eq!(normalize(&[whole, whole], -1), [StateBatch::new(0, i64::MAX, 2, 1)]);
    }
}
