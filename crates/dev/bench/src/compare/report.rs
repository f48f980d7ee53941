//! The report: the table of goals, and the conditions under which it was measured.

use std::fmt;
use std::time::Duration;

use super::goals::{Bound, Verdict};
use super::pass::Pass;
use crate::args::Contenders;
use crate::broker::Contender;
use crate::error::Result;

/// The CPU limit, in cores, for everything except the broker and the generator. Kernel write-back and an idle
/// broker stay below it.
const OTHERS_MAX: f64 = 0.5;

/// Values of one figure over the counted passes.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Series(pub Vec<f64>);

/// One line of the table.
pub struct Line {
    /// What was measured.
    pub title: String,
    /// The unit of the values.
    pub unit: &'static str,
    /// The values of the broker under test.
    pub a: Series,
    /// The values of the baseline broker, if it was measured.
    pub b: Series,
    /// The machine's limit, if it was measured.
    pub limit: Series,
    /// The bound that must be met.
    pub least: Bound,
    /// The stretch goal.
    pub aim: Option<Bound>,
}

impl Report {
    /// Measures the contenders one after the other. If the baseline fails, its remaining results stay empty.
    ///
    /// # Errors
    /// If measuring the broker under test fails.
    pub fn of_each<Found: Default>(
        contenders: &Contenders,
        measure: impl Fn(&Contender, &mut Found) -> Result<()>,
        lines: impl FnOnce(Found, Found) -> Vec<Line>,
    ) -> Result<Self> {
        let (a, b) = (&contenders.a, contenders.b.as_ref());
        let (mut of_a, mut of_b) = (Found::default(), Found::default());
        measure(a, &mut of_a)?;
        if let Some(b) = b
            && let Err(error) = measure(b, &mut of_b)
        {
            eprintln!("{}: {error}", b.name);
        }
        let name = b.map_or("–".to_owned(), |b| b.name.clone());
        Ok(Self { a: a.name.clone(), b: name, lines: lines(of_a, of_b), conditions: Vec::new() })
    }
}

impl Line {
    /// Returns a line that compares the two brokers, without a machine limit.
    pub fn of_brokers(title: String, unit: &'static str, a: Series, b: Series, goal: (Bound, Bound)) -> Self {
        let (least, aim) = goal;
        Self { title, unit, a, b, limit: Series::default(), least, aim: Some(aim) }
    }
}

/// The details of one broker's passes in one load, which are printed below the goals.
pub struct Condition {
    /// The load.
    pub workload: &'static str,
    /// The broker.
    pub broker: String,
    /// Its counted passes.
    pub passes: Vec<Pass>,
}

/// The results of a benchmark.
pub struct Report {
    /// The name of the broker under test.
    pub a: String,
    /// The name of the baseline broker.
    pub b: String,
    /// The table.
    pub lines: Vec<Line>,
    /// The conditions.
    pub conditions: Vec<Condition>,
}

impl Series {
    /// Returns the median, or `None` for an empty series.
    pub fn median(&self) -> Option<f64> {
        let mut sorted = self.0.clone();
        sorted.sort_by(f64::total_cmp);
        let upper = *sorted.get(sorted.len() / 2)?;
        Some(if sorted.len() % 2 == 1 { upper } else { (upper + sorted[sorted.len() / 2 - 1]) / 2.0 })
    }

    /// Returns the range (maximum minus minimum) as a fraction of the median.
    pub fn spread(&self) -> Option<f64> {
        let median = self.median()?;
        let largest = self.0.iter().copied().fold(f64::MIN, f64::max);
        let smallest = self.0.iter().copied().fold(f64::MAX, f64::min);
        Some(if median == 0.0 { 0.0 } else { (largest - smallest) / median })
    }
}

impl fmt::Display for Series {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Some(median), Some(spread)) = (self.median(), self.spread()) else { return f.write_str("–") };
        f.write_str(&number(median))?;
        if self.0.len() > 1 { write!(f, " ({:.0} %)", 100.0 * spread) } else { Ok(()) }
    }
}

impl Line {
    /// Returns the line's verdict. The stretch goal counts only if the required bound is met.
    pub fn verdict(&self) -> &'static str {
        let (b, limit) = (self.b.median(), self.limit.median());
        let Some(a) = self.a.median() else { return "–" };
        match (self.least.judge(a, b, limit), self.aim.map(|aim| aim.judge(a, b, limit))) {
            (Verdict::Missed, _) => "MISS",
            (Verdict::Kept, Some(Verdict::Kept)) => "PASS, aim",
            (Verdict::Kept, _) => "PASS",
            (Verdict::Unknown, _) => "–",
        }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (a, b) = (&self.a, &self.b);
        writeln!(f, "Medians of the counted passes, spread (maximum minus minimum) in parentheses.\n")?;
        writeln!(f, "| measured | unit | {a} | {b} | limit | {a} : {b} | {a} : limit | at least | aim | |")?;
        writeln!(f, "|---|---|---|---|---|---|---|---|---|---|")?;
        for line in &self.lines {
            let median = line.a.median();
            let ratio = |other: &Series| match (median, other.median().filter(|other| *other > 0.0)) {
                (Some(a), Some(other)) => number(a / other),
                _ => "–".to_owned(),
            };
            writeln!(
                f,
                "| {} | {} | {} | {} | {} | {} | {} | {} | {} | {} |",
                line.title,
                line.unit,
                line.a,
                line.b,
                line.limit,
                ratio(&line.b),
                ratio(&line.limit),
                line.least.text(b),
                line.aim.map_or("–".to_owned(), |aim| aim.text(b)),
                line.verdict()
            )?;
        }
        if self.conditions.is_empty() {
            return Ok(());
        }
        writeln!(f, "\nThe conditions, medians: latencies in ms; generator and others in cores.\n")?;
        writeln!(
            f,
            "| load | broker | MB/s | req/s | p50 | p99 | p99.9 | generator | machine idle | others |"
        )?;
        writeln!(f, "|---|---|---|---|---|---|---|---|---|---|")?;
        self.conditions.iter().try_for_each(|condition| write!(f, "{condition}"))?;
        let others =
            self.conditions.iter().flat_map(|condition| &condition.passes).filter_map(|pass| pass.others);
        let others = others.fold(0.0, f64::max);
        if others > OTHERS_MAX {
            writeln!(
                f,
                "\nNOT VALID: others used {others:.2} cores in one pass. Measure again on an idle machine."
            )?;
        }
        Ok(())
    }
}

impl fmt::Display for Condition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let median = |figure: &dyn Fn(&Pass) -> f64| {
            number(Series(self.passes.iter().map(figure).collect()).median().unwrap_or(f64::NAN))
        };
        let ms = |latency: Duration| latency.as_secs_f64() * 1e3;
        writeln!(
            f,
            "| {} | {} | {} | {} | {} | {} | {} | {} | {} % | {} |",
            self.workload,
            self.broker,
            median(&|pass| pass.mb_per_second),
            median(&|pass| pass.requests_per_second),
            median(&|pass| ms(pass.p50)),
            median(&|pass| ms(pass.p99)),
            median(&|pass| ms(pass.p999)),
            median(&|pass| pass.generator),
            median(&|pass| 100.0 * pass.idle),
            median(&|pass| pass.others.unwrap_or(f64::NAN)),
        )
    }
}

/// Formats a value with about three significant digits.
fn number(value: f64) -> String {
    match value.abs() {
        size if size >= 100.0 => format!("{value:.0}"),
        size if size >= 10.0 => format!("{value:.1}"),
        size if size >= 1.0 => format!("{value:.2}"),
        _ => format!("{value:.3}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_series_is_its_median_and_spread() {
        let check = |values: &[f64], expect: &str| assert_eq!(Series(values.to_vec()).to_string(), expect);
        check(&[], "–");
        check(&[7.0], "7.00");
        check(&[100.0, 300.0, 200.0], "200 (100 %)");
        check(&[1.0, 2.0], "1.50 (67 %)");
        check(&[0.0, 0.0], "0.000 (0 %)");
    }

    #[test]
    fn an_aim_counts_only_where_the_least_is_kept() {
        let check = |a: f64, b: &[f64], limit: &[f64], expect: &str| {
            let line = Line {
                title: String::new(),
                unit: "MB/s",
                a: Series(vec![a]),
                b: Series(b.to_vec()),
                limit: Series(limit.to_vec()),
                least: Bound::AtLeastB(2.0),
                aim: Some(Bound::AtLeastLimit(0.9)),
            };
            assert_eq!(line.verdict(), expect, "{a} {b:?} {limit:?}");
        };
        check(95.0, &[40.0], &[100.0], "PASS, aim");
        check(85.0, &[40.0], &[100.0], "PASS");
        check(85.0, &[40.0], &[], "PASS");
        check(95.0, &[50.0], &[100.0], "MISS");
        check(95.0, &[], &[100.0], "–");
    }
}
