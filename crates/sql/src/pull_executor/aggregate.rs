//! GROUP BY, without windows or with those of a fixed size. Each thread aggregates in a hash table, and moves it to a sorter when it is full. The
//! partial states of a group then meet in key order.
//!
//! ```text
//! group      groups | window start | 0                   ──► group values | window start | states
//! distinct   groups | window start | 1 | index | value   ──► nothing
//! ```
//! COUNT_DISTINCT counts the entries that follow its group, so that its values can spill too.

use std::collections::{HashMap, HashSet};

use foldhash::fast::RandomState;

use super::row_operators::compile_all;
use super::sort::ENTRY_OVERHEAD;
use super::{Context, Outcome, Sink, put_row, take_row};
use crate::data::sort_key;
use crate::data::types::SqlType;
use crate::data::value::{Key, Row, Value, memory_size};
use crate::expression::Compiled;
use crate::pull_plan::{Aggregation, Plan};
use crate::sorted_runs::{Cursor, Sorter};
use crate::syntax::statement::WindowKind;

const GROUP: u8 = 0;
const DISTINCT: u8 = 1;

/// How an aggregate's state is kept.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kept {
    FixedSize,
    Growing,
    /// As entries after its group.
    Distinct,
}

fn kept(aggregation: &Aggregation) -> Vec<Kept> {
    let all = aggregation.totals.0.iter().map(|used| match (used.name(), &used.result) {
        ("COUNT_DISTINCT", _) => Kept::Distinct,
        ("COUNT" | "SUM" | "AVG" | "MIN" | "MAX", SqlType::Integer | SqlType::Bigint | SqlType::Double) => {
            Kept::FixedSize
        }
        _ => Kept::Growing,
    });
    all.collect()
}

/// Reports a row that is in no window.
pub(super) fn time_of(value: &Value) -> Option<i64> {
    let time = value.as_i64().filter(|time| *time >= 0);
    if time.is_none() {
        crate::expression::problem("a row without a valid ROWTIME is in no window".to_owned());
    }
    time
}

/// The partial aggregates of one thread.
struct Partial<'a> {
    context: &'a Context<'a>,
    aggregation: &'a Aggregation,
    /// Their size and advance, and the slot with the rows' time.
    windows: Option<(i64, i64, usize)>,
    kept: Vec<Kept>,
    by: Vec<Compiled>,
    groups: HashMap<Box<[u8]>, Box<[Value]>, RandomState>,
    distinct: HashSet<Box<[u8]>, RandomState>,
    size: usize,
    memory: usize,
    sorter: Sorter<'a>,
    key: Vec<u8>,
    values: Vec<Value>,
    scratch: Vec<Value>,
}

impl Partial<'_> {
    fn add(&mut self, row: &[Value]) -> Outcome {
        self.key.clear();
        self.values.clear();
        for group in &self.by {
            match group.borrowed(row) {
                Some(value) => sort_key::put(&mut self.key, value),
                None => sort_key::put(&mut self.key, self.values.push_mut(group.evaluate(row))),
            }
        }
        let Some((size, advance, slot)) = self.windows else { return self.add_to_window(0, row) };
        let Some(time) = time_of(&row[slot]) else { return Ok(()) };
        let first = (time - size + advance).max(0) / advance;
        (first..=time / advance).try_for_each(|index| self.add_to_window(index * advance, row))
    }

    /// `key` holds the row's group, and `values` those of its parts that were computed.
    fn add_to_window(&mut self, start: i64, row: &[Value]) -> Outcome {
        let (group_length, width) = (self.key.len(), self.by.len() + 1);
        if self.aggregation.window.is_some() {
            sort_key::put_i64(&mut self.key, start);
        }
        self.key.push(GROUP);
        let key_length = self.key.len();
        let entry = match self.groups.get_mut(&self.key[..]) {
            Some(entry) => entry,
            None => {
                let mut computed = self.values.iter();
                let entry: Box<[Value]> = (self.by.iter())
                    .filter_map(|group| group.borrowed(row).or_else(|| computed.next()).cloned())
                    .chain([Value::Bigint(start)])
                    .chain(self.aggregation.totals.initial().0)
                    .collect();
                self.size += key_length + memory_size(&entry) + ENTRY_OVERHEAD;
                self.groups.entry(self.key[..].into()).or_insert(entry)
            }
        };
        for (index, (used, state)) in self.aggregation.totals.0.iter().zip(&mut entry[width..]).enumerate() {
            match self.kept[index] {
                Kept::FixedSize => used.update(state, row, &mut self.scratch),
                Kept::Growing => {
                    self.size -= memory_size(std::slice::from_ref(state));
                    used.update(state, row, &mut self.scratch);
                    let size = memory_size(std::slice::from_ref(state));
                    if size > self.context.memory {
                        return Err(self
                            .context
                            .out_of_memory(&format!("The values of one {}", used.name())));
                    }
                    self.size += size;
                }
                Kept::Distinct => {
                    let Some(value) = used.arguments(row).next().filter(|value| !value.is_null()) else {
                        continue;
                    };
                    self.key.truncate(key_length - 1);
                    self.key.push(DISTINCT);
                    self.key.extend((index as u32).to_be_bytes());
                    sort_key::put(&mut self.key, &value);
                    if !self.distinct.contains(&self.key[..]) {
                        self.size += self.key.len() + ENTRY_OVERHEAD;
                        self.distinct.insert(self.key[..].into());
                    }
                }
            }
        }
        self.key.truncate(group_length);
        if self.size > self.memory { self.flush() } else { Ok(()) }
    }

    fn flush(&mut self) -> Outcome {
        let mut bytes = Vec::new();
        for (key, entry) in self.groups.drain() {
            bytes.clear();
            put_row(&mut bytes, &entry);
            self.sorter.push(&key, &bytes)?;
        }
        self.size = 0;
        Ok(self.distinct.drain().try_for_each(|key| self.sorter.push(&key, &[]))?)
    }
}

/// A group whose partial states are being merged.
struct Group {
    key: Vec<u8>,
    values: Key,
    start: i64,
    states: Row,
}

impl Group {
    fn parse(key: &[u8], entry: &[u8], width: usize) -> Outcome<Self> {
        let mut values = take_row(entry)?;
        let states = Row(values.split_off(width + 1));
        let start = values.pop().and_then(|start| start.as_i64()).unwrap_or_default();
        Ok(Self { key: key.to_vec(), values: Key::of(values), start, states })
    }
}

pub(super) fn run<'a>(
    context: &'a Context<'a>,
    input: &'a Plan,
    aggregation: &'a Aggregation,
    sink: Sink<'_>,
) -> Outcome {
    let windows = aggregation.window.map(|(kind, slot)| match kind {
        WindowKind::Tumbling { size } => (size, size, slot),
        WindowKind::Hopping { size, advance } => (size, advance, slot),
        WindowKind::Session { .. } => unreachable!("sessions have their own operator"),
    });
    let sorters = context.in_parallel(input, |pipeline, memory| {
        let mut partial = Partial {
            context,
            aggregation,
            windows,
            kept: kept(aggregation),
            by: compile_all(&aggregation.groups, input)?,
            groups: HashMap::default(),
            distinct: HashSet::default(),
            size: 0,
            memory: memory / 3 * 2,
            sorter: Sorter::new(context.resources.spill, memory / 3),
            key: Vec::new(),
            values: Vec::new(),
            scratch: Vec::new(),
        };
        pipeline.run(&mut |row| partial.add(row))?;
        partial.flush().map(|()| partial.sorter)
    })?;
    let totals = &aggregation.totals;
    let result = |group: &Group| {
        let bounds = windows.map(|(size, ..)| (group.start, group.start.saturating_add(size)));
        totals.results(&group.values, bounds, &group.states)
    };
    let (mut sorted, mut ticker) = (Sorter::finish(sorters)?, context.ticker());
    let (mut current, mut last_distinct) = (None::<Group>, Vec::new());
    while let Some((key, entry)) = sorted.entry() {
        if let (Some(group), []) = (&mut current, entry) {
            if key != last_distinct {
                key.clone_into(&mut last_distinct);
                let index = key[group.key.len()..].first_chunk().map(|index| u32::from_be_bytes(*index));
                let count = &mut group.states.0[index.expect("a distinct entry follows its group") as usize];
                *count = Value::Bigint(count.as_i64().unwrap_or(0) + 1);
            }
        } else {
            let mut next = Group::parse(key, entry, aggregation.groups.len())?;
            match current.take() {
                Some(earlier) if next.key == earlier.key => {
                    next.states = totals.merge(earlier.states, next.states);
                    if memory_size(&next.states.0) > context.memory {
                        return Err(context.out_of_memory("The aggregates of one group"));
                    }
                }
                Some(earlier) => sink(&result(&earlier)?.0)?,
                None => {}
            }
            current = Some(next);
        }
        ticker.tick()?;
        sorted.advance()?;
    }
    match current {
        Some(group) => sink(&result(&group)?.0),
        // A global aggregate returns one row even for empty input.
        None if aggregation.is_global && windows.is_none() => {
            sink(&totals.results(&Key::of(vec![Value::Integer(1)]), None, &totals.initial())?.0)
        }
        None => Ok(()),
    }
}
