//! A broker's budget for scrubbing the store. Requests and downloads cost money, so it scrubs one of the partitions
//! that it leads at a time, and then pauses in proportion to what it has downloaded.

use base::time::MonoTime;

use super::scrub::{Scope, Scrubbed};
use super::{Activity, Context, Kind, Replica};
use crate::partition::TopicIdPartition;

/// The shortest pause, as a multiple of `ottla.scrub.interval.ms`.
const INTERVAL_FACTOR: i64 = 10;
/// The download that the shortest pause pays for.
const BYTES_PER_PAUSE: u64 = 1 << 20;

/// Scrubs for the lifetime of the broker.
pub(super) async fn run(context: Context) {
    let mut left = Vec::new();
    let mut last = Scrubbed::default();
    loop {
        // A store that has lost one partition's objects has often lost more.
        if !last.has_new_damage {
            context.pause_scrub(context.now().mono, last.downloaded_bytes).await;
        }
        last = match context.next_to_scrub(&mut left) {
            Some(replica) => context.scrub_with_sample(&replica).await,
            None => Scrubbed::default(),
        };
    }
}

fn pause_ms(interval_ms: i64, downloaded_bytes: u64) -> i64 {
    let pauses = downloaded_bytes.div_ceil(BYTES_PER_PAUSE).max(1);
    interval_ms.saturating_mul(INTERVAL_FACTOR).saturating_mul(pauses as i64)
}

impl Context {
    /// Waits for the pause after a scrub. Changes of the configs take effect during the wait.
    async fn pause_scrub(&self, began: MonoTime, downloaded_bytes: u64) {
        loop {
            let config = self.broker.config();
            let next_check = self.now().mono.plus_ms(config.remote_log_manager_task_interval_ms);
            let end = began.plus_ms(pause_ms(config.ottla_scrub_interval_ms, downloaded_bytes));
            if config.ottla_scrub_bytes_per_second > 0 && end <= next_check {
                return self.clock.sleep_until(end.max(self.now().mono)).await;
            }
            self.clock.sleep_until(next_check).await;
        }
    }

    /// Takes the next led partition with remote segments from those that are `left` in the current pass, and begins a
    /// new pass if none is. The order is random, so that restarts do not starve the last partitions.
    fn next_to_scrub(&self, left: &mut Vec<TopicIdPartition>) -> Option<Replica> {
        let scrubbable = |(topic, index): TopicIdPartition| {
            let replica = Replica::new(self.broker.led(topic, index).ok()?);
            replica.check_leads(&self.broker).ok()?;
            let has_segments = self.tiers.remote_log((topic, index))?.newest().is_some();
            (has_segments && !replica.is_closed()).then_some(replica)
        };

        if left.is_empty() {
            left.extend(self.broker.partitions().iter().map(|handle| handle.shared.replica()));
            left.retain(|partition| scrubbable(*partition).is_some());
        }
        while !left.is_empty() {
            let place = self.random_below(left.len() as u64) as usize;
            if let Some(replica) = scrubbable(left.swap_remove(place)) {
                return Some(replica);
            }
        }
        None
    }

    async fn scrub_with_sample(&self, replica: &Replica) -> Scrubbed {
        let activity = Activity::Of(replica.shared().replica(), Kind::Scrub);
        if !self.tiers.begin(activity) {
            return Scrubbed::default();
        }
        let scrubbed = self.scrub(replica, Scope::SuspectsAndSample).await;
        self.tiers.record_outcome(replica.shared(), Kind::Scrub, &scrubbed);
        self.tiers.end(activity);
        scrubbed.unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_budget_is_144_partitions_and_144_mib_a_day() {
        for bytes in [0, 5_000, 1 << 20, (4 << 20) + 1, 40 << 20] {
            let scrubs = (86_400_000 / pause_ms(60_000, bytes)) as u64;
            assert!((1..=144).contains(&scrubs) && scrubs * bytes <= 144 << 20, "{scrubs} of {bytes} bytes");
        }
    }
}
