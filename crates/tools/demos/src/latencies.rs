//! A latency histogram that one process can send to another as a line of text.

use std::collections::BTreeMap;
use std::fmt;
use std::time::{SystemTime, UNIX_EPOCH};

/// Microseconds since the epoch: a time that all processes of a demo share.
pub(super) fn now_us() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_micros()).unwrap_or(u64::MAX)
}

/// Counts by latency, in tenths of a millisecond. From 10 ms on, buckets have two significant digits.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Latencies(BTreeMap<u64, u64>);

impl Latencies {
    /// Records a latency in microseconds.
    pub(super) fn add(&mut self, us: u64) {
        let tenths = us / 100;
        let mut step = 1;
        while tenths / step >= 100 {
            step *= 10;
        }
        *self.0.entry(tenths / step * step).or_default() += 1;
    }

    /// Merges a histogram that another process has printed.
    pub(super) fn add_all(&mut self, line: &str) {
        for word in line.split_ascii_whitespace() {
            let Some((tenths, count)) = word.split_once('*') else { continue };
            if let (Ok(tenths), Ok(count)) = (tenths.parse(), count.parse::<u64>()) {
                *self.0.entry(tenths).or_default() += count;
            }
        }
    }

    /// Whether no latency was recorded.
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Formats the quantile `thousandths / 1000` for display.
    fn at(&self, thousandths: u64) -> String {
        let all: u64 = self.0.values().sum();
        let mut rest = (all * thousandths).div_ceil(1000).max(1);
        for (tenths, count) in &self.0 {
            if *count >= rest {
                return match tenths {
                    0..100 => format!("{}.{} ms", tenths / 10, tenths % 10),
                    100..10_000 => format!("{} ms", tenths / 10),
                    _ => format!("{:.1} s", *tenths as f64 / 10_000.0),
                };
            }
            rest -= count;
        }
        "-".to_owned()
    }

    /// Formats the usual percentiles for display.
    pub(super) fn summary(&self) -> String {
        let [half, most, nearly_all, all] = [500, 950, 990, 1000].map(|thousandths| self.at(thousandths));
        format!("{half} 50th, {most} 95th, {nearly_all} 99th, {all} max")
    }
}

/// The format for another process: `12*3 40*1`.
impl fmt::Display for Latencies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (place, (tenths, count)) in self.0.iter().enumerate() {
            write!(f, "{}{tenths}*{count}", if place == 0 { "" } else { " " })?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_survive_a_line() {
        let mut one = Latencies::default();
        (1..=99).for_each(|ms| one.add(ms * 1000));
        one.add(1_234_567);
        let mut other = Latencies::default();
        other.add_all(&one.to_string());
        assert_eq!(other, one);
        assert_eq!(one.summary(), "50 ms 50th, 95 ms 95th, 99 ms 99th, 1.2 s max");
        assert_eq!(Latencies::default().summary(), "- 50th, - 95th, - 99th, - max");
    }
}
