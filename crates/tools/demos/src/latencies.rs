//! A latency histogram that one process can send to another as a line of text.

use std::fmt;
use std::time::{SystemTime, UNIX_EPOCH};

use hdrhistogram::Histogram;

/// Microseconds since the epoch: a time that all processes of a demo share.
pub(super) fn now_us() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_micros()).unwrap_or(u64::MAX)
}

/// One day in tenths of a millisecond. Longer latencies are clamped to this value.
const TENTHS_MAX: u64 = 24 * 60 * 60 * 10_000;

/// A histogram of latencies in tenths of a millisecond, accurate to 0.8 %.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Latencies(Histogram<u64>);

impl Default for Latencies {
    fn default() -> Self {
        Self(Histogram::new_with_max(TENTHS_MAX, 2).expect("the bounds are valid"))
    }
}

impl Latencies {
    /// Records a latency in microseconds.
    pub(super) fn add(&mut self, us: u64) {
        self.0.saturating_record(us / 100);
    }

    /// Merges a histogram that another process has printed.
    pub(super) fn add_all(&mut self, line: &str) {
        for word in line.split_ascii_whitespace() {
            let Some((tenths, count)) = word.split_once('*') else { continue };
            if let (Ok(tenths), Ok(count)) = (tenths.parse(), count.parse()) {
                self.0.saturating_record_n(tenths, count);
            }
        }
    }

    /// Whether no latency was recorded.
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Formats the latency at a quantile between 0 and 1 for display.
    fn at(&self, quantile: f64) -> String {
        if self.is_empty() {
            return "-".to_owned();
        }
        match self.0.value_at_quantile(quantile) {
            tenths @ 0..100 => format!("{}.{} ms", tenths / 10, tenths % 10),
            tenths @ 100..10_000 => format!("{} ms", tenths / 10),
            tenths => format!("{:.1} s", tenths as f64 / 10_000.0),
        }
    }

    /// Formats the usual percentiles for display.
    pub(super) fn summary(&self) -> String {
        let [p50, p95, p99, max] = [0.5, 0.95, 0.99, 1.0].map(|quantile| self.at(quantile));
        format!("{p50} 50th, {p95} 95th, {p99} 99th, {max} max")
    }
}

/// Writes the line that [`Latencies::add_all`] reads: `12*3 40*1` is three times 1.2 ms and once 4 ms.
impl fmt::Display for Latencies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, bucket) in self.0.iter_recorded().enumerate() {
            let separator = if index == 0 { "" } else { " " };
            write!(f, "{separator}{}*{}", bucket.value_iterated_to(), bucket.count_at_value())?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_survive_a_line() {
        let mut sent = Latencies::default();
        (1..=99).for_each(|ms| sent.add(ms * 1000));
        sent.add(1_234_567);
        let mut other = Latencies::default();
        other.add_all(&sent.to_string());
        assert_eq!(other, sent);
        assert_eq!(sent.summary(), "50 ms 50th, 95 ms 95th, 99 ms 99th, 1.2 s max");
        assert_eq!(Latencies::default().summary(), "- 50th, - 95th, - 99th, - max");
    }
}
