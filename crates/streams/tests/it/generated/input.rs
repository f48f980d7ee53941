//! Generates the input of a case: about ten minutes of event time, with out-of-order and late records.

use super::functions::{KEYS, key};
use super::model;
use super::plan::{End, Plan};
use super::random::Random;

pub(crate) const PARTITIONS: usize = 4;

#[derive(Clone, Debug)]
pub(crate) struct Input {
    pub(crate) topic: char,
    pub(crate) key: String,
    pub(crate) value: Option<String>,
    /// Milliseconds since the case's origin. Unique, so it also identifies the record.
    pub(crate) time: i64,
}

pub(crate) fn partition(key: &str) -> usize {
    client::producer::partition_of_key(key.as_bytes(), PARTITIONS).0 as usize
}

/// Numbers the records.
struct Factory(i64);

impl Factory {
    /// The milliseconds come from the record's number. No two records are thus a whole number of seconds apart, and
    /// none is on the edge of another's window.
    fn record(&mut self, topic: char, key: String, second: i64) -> Input {
        self.0 += 1;
        assert!(self.0 * 3 < 998);
        Input { topic, key, value: Some(format!("{topic}{}", self.0)), time: second * 1000 + self.0 * 3 }
    }
}

/// Returns the records of each phase, in the order in which they are written.
pub(crate) fn generate(plan: &Plan) -> Vec<Vec<Input>> {
    let (random, mut factory) = (&mut Random::new(plan.seed, 2), Factory(0));
    let topics = plan.topics();
    let is_tables = matches!(plan.end, End::Tables { .. });
    let closing_key = |index| (0..).map(|number| format!("z{number}")).find(|key| partition(key) == index);
    let closing_keys: Vec<_> = (0..PARTITIONS).filter_map(closing_key).collect();

    let mut phases = vec![Vec::new(); plan.phases.len()];
    if topics.contains(&'g') {
        phases[0]
            .extend((0..KEYS).filter(|index| index % 4 != 3).map(|index| factory.record('g', key(index), 0)));
    }
    if topics.contains(&'t') && !is_tables {
        phases[0].extend(closing_keys.iter().map(|key| factory.record('t', key.clone(), 0)));
    }

    let mut choices: Vec<_> = topics.iter().copied().filter(|topic| *topic != 'g').collect();
    if choices.contains(&'t') && !is_tables {
        choices.push('a');
    }
    let count = random.within(100..=160) + 50 * (choices.len() as i64 - 1).min(2);
    let filled = (phases.len() - 1).max(1);
    let mut head = 600;
    for (index, phase) in phases[..filled].iter_mut().enumerate() {
        for position in 0..count / filled as i64 {
            head += random.within(0..=1400 / count);
            // A task's first record after a restart shows whether its stream time was restored.
            let late_percent = if index > 0 && position < 8 { 60 } else { 6 };
            let delay = match (random.percent(late_percent), random.percent(20)) {
                (true, _) => random.within(40..=300),
                (false, true) => random.within(1..=25),
                (false, false) => 0,
            };
            let mut record =
                factory.record(random.pick(&choices), key(random.within(0..=KEYS - 1)), head - delay);
            // A repeated stream record would be lost to a later tombstone.
            if random.percent(15) && (is_tables || record.topic == 't' && !plan.may_repeat()) {
                record.value = None;
            }
            phase.push(record);
        }
        if plan.needs_order() {
            phase.sort_by_key(|record| record.time);
        }
    }

    // The right side comes first, so that no closing record of a left join is unmatched.
    for topic in ['b', 'a'].into_iter().filter(|topic| topics.contains(topic) && !is_tables) {
        let closing = closing_keys.iter().map(|key| factory.record(topic, key.clone(), 3600));
        phases.last_mut().unwrap().extend(closing);
    }

    loop {
        let undefined = model::run(plan, &phases).undefined;
        if undefined.is_empty() {
            return phases;
        }
        phases.iter_mut().for_each(|phase| phase.retain(|record| !undefined.contains(&record.time)));
    }
}
