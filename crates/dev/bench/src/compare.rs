//! Runs each load on two brokers and the machine's limit in turn: A B L A B L …
//!
//! All three stay up throughout and share one disk, but only one is under load at a time. The baseline first
//! runs alone until it is warm. Then the first rounds warm all three up, and the rest are counted. Before
//! timing starts, the topic is created and the disk is synced. For a cold read, the page cache is dropped
//! too. Each workload defines its own limit.

pub mod goals;
pub mod pass;
mod raw;
pub mod report;

use std::thread;

use self::goals::{Figure, Limit, Workload, of_node, workloads};
use self::pass::Pass;
use self::report::{Condition, Line, Report, Series};
use crate::args::CompareArguments;
use crate::broker::{Broker, Contender};
use crate::error::{Error, Result};
use crate::load::{Site, Topic};
use crate::warm_up::WarmUp;

const MIB: f64 = (1 << 20) as f64;

/// The brokers in the order of their turns: the broker under test first, the limit last.
struct Field {
    brokers: Vec<Broker>,
    has_b: bool,
}

/// Runs the selected benchmarks and returns the report.
///
/// # Errors
/// If a broker does not start or returns an error during a load.
pub fn compare(arguments: &CompareArguments) -> Result<Report> {
    let chosen = chosen(arguments)?;
    let starts = starts(arguments)?;
    let field = Field::start(arguments, &chosen)?;
    let mut lines = Vec::new();
    let mut conditions = Vec::new();

    let idle = if arguments.only.is_empty() { field.idle_lines(arguments)? } else { Vec::new() };
    for workload in &chosen {
        let passes = field.rounds(workload, arguments)?;
        lines.extend(workload.goals.iter().map(|goal| Line {
            title: workload.title.to_owned(),
            unit: goal.figure.unit(),
            a: passes.series(Some(0), goal.figure),
            b: passes.series(field.b_place(), goal.figure),
            limit: passes.limit(field.limit_place(), goal.figure),
            least: goal.least,
            aim: goal.aim,
        }));
        let measured = field.brokers.iter().zip(passes.of).filter(|(_, passes)| !passes.is_empty());
        conditions.extend(measured.map(|(broker, passes)| Condition {
            workload: workload.name,
            broker: broker.name.clone(),
            passes,
        }));
    }
    if arguments.only.is_empty() {
        lines.push(field.line("start of an empty node to its first ack", "ms", goals::START, |broker| {
            Ok(broker.first_ack.as_secs_f64() * 1e3)
        })?);
        lines.last_mut().expect("just pushed").a.0.extend(starts);
        lines.extend(idle);
        lines.push(field.line("resident after the loads", "MiB", goals::LOADED_MEMORY, resident)?);
    }
    let b = arguments.b.as_ref().map_or("–".to_owned(), |b| b.name.clone());
    Ok(Report { a: arguments.a.name.clone(), b, lines, conditions })
}

impl Field {
    fn start(arguments: &CompareArguments, chosen: &[Workload]) -> Result<Self> {
        let has_limit = chosen.iter().any(|workload| workload.limit == Limit::BareLoop);
        let limit = (has_limit && !arguments.no_limit).then(Contender::limit);
        let settings = chosen.iter().flat_map(|workload| workload.settings);
        let settings: Vec<_> =
            settings.map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        let mut brokers = Vec::new();
        for contender in [Some(&arguments.a), arguments.b.as_ref(), limit.as_ref()].into_iter().flatten() {
            let contender = Contender { settings: settings.clone(), ..contender.clone() };
            let broker = contender.start(&arguments.dir.join(&contender.name))?;
            eprintln!(
                "{}: process {}, {}, first ack after {:?}",
                broker.name, broker.process.0, broker.address, broker.first_ack
            );
            brokers.push(broker);
        }
        Ok(Self { brokers, has_b: arguments.b.is_some() })
    }

    fn b_place(&self) -> Option<usize> {
        self.has_b.then_some(1)
    }

    fn limit_place(&self) -> Option<usize> {
        let place = 1 + usize::from(self.has_b);
        (place < self.brokers.len()).then_some(place)
    }

    /// Runs a load on each broker in turn and returns the counted passes.
    fn rounds(&self, workload: &Workload, arguments: &CompareArguments) -> Result<Passes> {
        let mut passes = Passes { of: vec![Vec::new(); self.brokers.len()], raw: Vec::new() };
        if let Some(baseline) =
            self.b_place().filter(|_| arguments.warm > 0).map(|place| &self.brokers[place])
        {
            let mut warm_up = WarmUp::default();
            while !warm_up.is_over() {
                let topic = format!("{}-baseline-{}", workload.name, warm_up.passes());
                let pass = run_on_new_topic(workload, baseline, &topic, "warm", |_, _| Ok(()))?;
                warm_up.add(&baseline.name, pass.cpu_per_thousand.unwrap_or_default());
            }
        }
        for round in 0..arguments.warm + arguments.rounds {
            let counted = round >= arguments.warm;
            for (place, broker) in self.brokers.iter().enumerate() {
                if self.limit_place() == Some(place) && workload.limit != Limit::BareLoop {
                    continue;
                }
                let (topic, label) =
                    (format!("{}-{round}", workload.name), if counted { "counted" } else { "warm" });
                let pass = run_on_new_topic(workload, broker, &topic, label, |topic, pass| {
                    if place == 0 && counted && !arguments.no_limit {
                        passes.raw.extend(raw::measure(workload, broker, topic, pass)?);
                    }
                    Ok(())
                })?;
                if counted {
                    passes.of[place].push(pass);
                }
            }
        }
        Ok(passes)
    }

    /// Measures the memory and CPU of all idle brokers over the same interval.
    fn idle_lines(&self, arguments: &CompareArguments) -> Result<Vec<Line>> {
        let cpu = |broker: &Broker| broker.process.cpu_of_living_threads();
        let before = self.brokers.iter().map(cpu).collect::<Result<Vec<_>>>()?;
        thread::sleep(arguments.idle_seconds);
        let memory = self.line("resident, idle", "MiB", goals::IDLE_MEMORY, resident)?;
        let mut before = before.into_iter();
        let bounds = (goals::IDLE_CPU, goals::IDLE_CPU);
        let mut used = self.line("CPU, idle", "% of a core", bounds, |broker| {
            let used = cpu(broker)?.saturating_sub(before.next().expect("one for each broker"));
            Ok(100.0 * used.as_secs_f64() / arguments.idle_seconds.as_secs_f64())
        })?;
        used.aim = None;
        Ok(vec![memory, used])
    }

    /// Returns a report line with one value per broker. The bare loop is not a node, so it has none.
    fn line(
        &self,
        title: &str,
        unit: &'static str,
        (least, aim): (goals::Bound, goals::Bound),
        mut value: impl FnMut(&Broker) -> Result<f64>,
    ) -> Result<Line> {
        let a = Series(vec![value(&self.brokers[0])?]);
        let b = self.b_place().map(|b| value(&self.brokers[b])).transpose()?;
        let (title, limit, aim) = (title.to_owned(), Series::default(), Some(aim));
        Ok(Line { title, unit, a, b: Series(b.into_iter().collect()), limit, least, aim })
    }
}

/// The counted passes of a load.
struct Passes {
    /// The passes of each broker.
    of: Vec<Vec<Pass>>,
    /// The figures of the raw disk, without a broker.
    raw: Vec<(Figure, f64)>,
}

impl Passes {
    fn series(&self, place: Option<usize>, figure: Figure) -> Series {
        let passes = place.map_or(&[][..], |place| &self.of[place]);
        Series(passes.iter().filter_map(|pass| figure.of(pass)).collect())
    }

    /// Returns the machine's limit: the raw disk's figures if there are any, otherwise the bare loop's.
    fn limit(&self, place: Option<usize>, figure: Figure) -> Series {
        if self.raw.is_empty() {
            return self.series(place, figure);
        }
        Series(self.raw.iter().filter(|(of, _)| *of == figure).map(|(_, found)| *found).collect())
    }
}

/// Runs a load on one broker, and calls `inspect` before the topic is deleted.
fn run_on_new_topic(
    workload: &Workload,
    broker: &Broker,
    name: &str,
    label: &str,
    inspect: impl FnOnce(&Topic, &Pass) -> Result<()>,
) -> Result<Pass> {
    let topic = workload.load.prepare(broker.address, name)?;
    broker.quiet_disk()?;
    if workload.load.is_cold() {
        broker.drop_pages()?;
    }
    let pass = Pass::measure(&workload.load, &Site::from(broker), &topic)?;
    eprintln!("{} {} {label}: {pass}", workload.name, broker.name);
    inspect(&topic, &pass)?;
    workload.load.clean(broker.address, &topic)?;
    broker.await_deletion(&topic.name);
    broker.quiet_disk()?;
    Ok(pass)
}

/// Starts the broker under test on an empty directory, and returns the milliseconds to each first ack. The
/// last start is left to the instance that runs the loads.
fn starts(arguments: &CompareArguments) -> Result<Vec<f64>> {
    let count = if arguments.only.is_empty() { arguments.starts - 1 } else { 0 };
    let mut found = Vec::new();
    for _ in 0..count {
        let broker = arguments.a.start(&arguments.dir.join(format!("{}-start", arguments.a.name)))?;
        found.push(broker.first_ack.as_secs_f64() * 1e3);
    }
    Ok(found)
}

fn chosen(arguments: &CompareArguments) -> Result<Vec<Workload>> {
    if arguments.only.is_empty() {
        return Ok(of_node(arguments.seconds));
    }
    let all = workloads(arguments.seconds);
    let names: Vec<&str> = all.iter().map(|workload| workload.name).collect();
    if let Some(unknown) = arguments.only.iter().find(|name| !names.contains(&name.as_str())) {
        return Err(Error::Usage(format!("unknown load {unknown}; the loads are {}", names.join(", "))));
    }
    let only = |name: &str| arguments.only.iter().any(|chosen| chosen == name);
    Ok(all.into_iter().filter(|workload| only(workload.name)).collect())
}

fn resident(broker: &Broker) -> Result<f64> {
    Ok(broker.process.memory()?.resident as f64 / MIB)
}
