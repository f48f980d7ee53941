//! How long things took, counted so that a process can tell another in a line.

use std::collections::BTreeMap;
use std::fmt;
use std::time::{SystemTime, UNIX_EPOCH};

/// Microseconds since the epoch: a time that all processes of a demo share.
pub(super) fn now_us() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_micros()).unwrap_or(u64::MAX)
}

/// How often each length of time came, in tenths of a millisecond; from 10 ms on two digits count, so that there are few.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Latencies(BTreeMap<u64, u64>);

impl Latencies {
    /// Counts one.
    pub(super) fn add(&mut self, us: u64) {
        let tenths = us / 100;
        let mut step = 1;
        while tenths / step >= 100 {
            step *= 10;
        }
        *self.0.entry(tenths / step * step).or_default() += 1;
    }

    /// Counts those of a line that another process wrote.
    pub(super) fn add_all(&mut self, line: &str) {
        for word in line.split_ascii_whitespace() {
            let Some((tenths, count)) = word.split_once('*') else { continue };
            if let (Ok(tenths), Ok(count)) = (tenths.parse(), count.parse::<u64>()) {
                *self.0.entry(tenths).or_default() += count;
            }
        }
    }

    /// Whether there are none.
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Such that so many thousandths of all are not longer; for a person.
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

    /// For a person.
    pub(super) fn summary(&self) -> String {
        let [half, most, nearly_all, all] = [500, 950, 990, 1000].map(|thousandths| self.at(thousandths));
        format!("{half} 50th, {most} 95th, {nearly_all} 99th, {all} max")
    }
}

/// `12*3 40*1`: for another process.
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
