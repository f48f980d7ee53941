//! The last hour of throughput and lag, sampled in memory.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use base::sync::{Mutex, MutexGuard};
use client::{OffsetSpec, TopicPartition};
use operations::offset_snapshot::{self, Backlog, Topics};
use operations::{Result, Session, time};
use serde_json::{Value as Json, json};

const INTERVAL: Duration = Duration::from_secs(10);
const SPAN_MS: i64 = 3_600_000;
/// The throughput before the first sample is reconstructed from record timestamps in steps of this length, on clusters that are small enough.
const BACKFILL_STEP_MS: usize = 120_000;
const BACKFILL_PARTITIONS_MAX: usize = 1000;

/// A value over time. Only changes are stored, so idle topics and groups cost nothing.
#[derive(Default)]
struct Series(VecDeque<(i64, i64)>);

impl Series {
    fn record(&mut self, time: i64, value: i64) {
        if self.0.back().is_none_or(|(_, last)| *last != value) {
            self.0.push_back((time, value));
        }
        while self.0.get(1).is_some_and(|(second, _)| *second < time - SPAN_MS) {
            self.0.pop_front();
        }
    }

    /// The value that the series had at `time`, or `None` before its first sample.
    fn at(&self, time: i64) -> Option<i64> {
        Some(self.0[self.0.partition_point(|(changed, _)| *changed <= time).checked_sub(1)?].1)
    }

    /// The series' increase per second between two times in milliseconds. A decrease counts as 0.
    fn rate(&self, from: i64, to: i64) -> Option<f64> {
        Some((self.at(to)? - self.at(from)?).max(0) as f64 * 1000.0 / (to - from) as f64)
    }
}

#[derive(Default)]
pub(crate) struct Samples {
    times: VecDeque<i64>,
    /// The sum of each topic's high watermarks.
    ends: HashMap<Arc<str>, Series>,
    /// The running count of records written to all topics that are not internal.
    written: Series,
    lag: Lags,
    /// The lag, plus all records of the partitions in which a group has not committed an offset.
    lag_at_most: Lags,
}

#[derive(Default)]
struct Lags {
    group_lag: HashMap<String, Series>,
    /// The largest lag of any group in each topic.
    topic_lag: HashMap<Arc<str>, Series>,
    total_lag: Series,
}

impl Lags {
    /// Adds a sample to the series of each group, of each topic and of the total. `figure` chooses the number of a
    /// backlog that counts as its lag.
    fn record(
        &mut self,
        time: i64,
        topics: &Topics,
        groups: &[offset_snapshot::Group],
        figure: fn(&Backlog) -> i64,
    ) {
        // Only the series of groups that still exist are moved back into `group_lag`.
        let mut known = std::mem::take(&mut self.group_lag);
        let mut largest = HashMap::<Arc<str>, i64>::new();
        let mut total = 0_i64;
        for group in groups {
            let (id, backlogs) = (&group.listing.group_id, group.backlogs(topics));
            let sum = figure(&backlogs.values().copied().sum());
            self.group_lag
                .entry(id.clone())
                .or_insert_with(|| known.remove(id).unwrap_or_default())
                .record(time, sum);
            total = total.saturating_add(sum);
            for (topic, backlog) in backlogs {
                let known = largest.entry(topic).or_default();
                *known = figure(&backlog).max(*known);
            }
        }

        self.topic_lag.retain(|topic, _| largest.contains_key(topic));
        for (topic, lag) in largest {
            self.topic_lag.entry(topic).or_default().record(time, lag);
        }
        self.total_lag.record(time, total);
    }

    fn series(&self, topic: Option<&str>, group: Option<&str>) -> Option<&Series> {
        match (topic, group) {
            (_, Some(group)) => self.group_lag.get(group),
            (Some(topic), _) => self.topic_lag.get(topic),
            _ => Some(&self.total_lag),
        }
    }
}

impl Samples {
    /// Adds a sample of each topic's end, which `end_of` gives as the sum over the topic's partitions.
    fn record_ends(
        &mut self,
        time: i64,
        topics: &Topics,
        end_of: impl Fn(&Arc<str>, &offset_snapshot::Topic) -> Option<i64>,
    ) {
        let (previous, mut written) = (self.times.back().copied(), self.written.at(time).unwrap_or(0));
        self.ends.retain(|name, _| topics.contains_key(name));

        for (name, topic) in topics {
            let Some(end) = end_of(name, topic) else { continue };
            let series = self.ends.entry(name.clone()).or_default();
            // A topic that is new since the previous sample is taken to have been empty then.
            if let Some(previous) = previous.filter(|_| series.0.is_empty()) {
                series.record(previous, topic.sum(|partition| partition.start).unwrap_or(0));
            }
            if !topic.is_internal {
                written = written.saturating_add(series.at(time).map_or(0, |before| (end - before).max(0)));
            }
            series.record(time, end);
        }

        self.written.record(time, written);
        self.times.push_back(time);
        self.times.retain(|sampled| *sampled >= time - SPAN_MS);
    }

    /// A topic's records per second between the last two samples.
    pub(crate) fn rate(&self, topic: &str) -> Option<f64> {
        let last = self.times.len().checked_sub(2)?;
        self.ends.get(topic)?.rate(self.times[last], self.times[last + 1])
    }

    /// The series of a topic, of a group, or of the cluster.
    pub(crate) fn chart(&self, topic: Option<&str>, group: Option<&str>) -> Json {
        let written =
            topic.map_or(Some(&self.written), |topic| self.ends.get(topic)).filter(|_| group.is_none());
        let values = |lags: &Lags| {
            self.times.iter().map(|time| lags.series(topic, group)?.at(*time)).collect::<Json>()
        };
        let rates = (0..self.times.len())
            .map(|index| written?.rate(self.times[index.checked_sub(1)?], self.times[index]));
        json!({
            "times": self.times.iter().copied().collect::<Json>(),
            "rate": rates.collect::<Json>(),
            "lag": values(&self.lag),
            "lag_at_most": values(&self.lag_at_most),
        })
    }
}

/// The samples that one login may see.
#[derive(Default)]
pub(crate) struct History(Mutex<Samples>);

impl History {
    pub(crate) fn samples(&self) -> MutexGuard<'_, Samples> {
        self.0.lock()
    }

    pub(crate) async fn sample_forever(&self, session: &Session) {
        loop {
            let started = tokio::time::Instant::now();
            if let Err(error) = self.sample(session).await {
                tracing::debug!(%error, "the console missed a sample");
            }
            // A slow cluster is asked less often.
            tokio::time::sleep(INTERVAL.max(4 * started.elapsed())).await;
        }
    }

    /// Records the present end offsets and lags. A sample is dropped if the clock has not advanced since the last.
    async fn sample(&self, session: &Session) -> Result<()> {
        let admin = session.admin().await?;
        let ((topics, groups), now) = (offset_snapshot::take(admin).await?, time::now_ms());
        let last = self.samples().times.back().copied();
        if last.is_some_and(|last| last >= now) {
            return Ok(());
        }

        // The first sample reconstructs the past hour's throughput from record timestamps.
        if last.is_none()
            && topics.values().map(|topic| topic.partitions.len()).sum::<usize>() <= BACKFILL_PARTITIONS_MAX
        {
            for time in (now - SPAN_MS..now).step_by(BACKFILL_STEP_MS) {
                let Ok(offsets) = offset_snapshot::offsets(admin, &topics, OffsetSpec::Timestamp(time)).await
                else {
                    break;
                };
                self.samples().record_ends(time, &topics, |name, topic| {
                    // A partition without a record at or after that time had its present end offset already.
                    let at_time = |(index, partition): (&i32, &offset_snapshot::Partition)| {
                        Some(partition.end?.min(
                            *offsets.get(&TopicPartition::new(name.clone(), *index)).unwrap_or(&i64::MAX),
                        ))
                    };
                    topic.partitions.iter().map(at_time).sum()
                });
            }
        }

        let mut samples = self.samples();
        samples.record_ends(now, &topics, |_, topic| topic.sum(|partition| partition.end));
        samples.lag.record(now, &topics, &groups, |backlog| backlog.lag);
        samples
            .lag_at_most
            .record(now, &topics, &groups, |backlog| backlog.lag.saturating_add(backlog.uncommitted));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_series_keeps_the_changes_of_one_hour() {
        let mut series = Series::default();
        for (second, value) in [(0, 0), (10, 50), (20, 50), (30, 20), (3625, 90)] {
            series.record(second * 1000, value);
        }
        assert_eq!(series.0, [(10_000, 50), (30_000, 20), (3_625_000, 90)]);
        assert_eq!([series.at(5000), series.at(29_999), series.at(30_000)], [None, Some(50), Some(20)]);
        assert_eq!([series.rate(20_000, 30_000), series.rate(3_615_000, 3_625_000)], [Some(0.0), Some(7.0)]);
    }
}
