//! Builds the topology of a plan.

use std::time::Duration;

use streams::{
    BufferConfig, EmitStrategy, JoinWindows, KStream, KTable, Repartitioned, SessionWindows, SlidingWindows,
    StreamsBuilder, Suppressed, TimeWindows, Topology, Windowed,
};

use super::cluster::topic;
use super::functions::{foreign_key, global_key, group, is_derived, joined, number, rekey, window_key};
use super::plan::{Emit, End, Join, Operator, Plan, Windows};
use super::random::Random;

type Stream = KStream<String, String>;
type Table = KTable<String, String>;

fn millis(time: i64) -> Duration {
    Duration::from_millis(time as u64)
}

#[expect(clippy::ptr_arg, reason = "the signature of an aggregator")]
fn add(_: &String, value: &String, all: String) -> String {
    if all.is_empty() || value.is_empty() { all + value } else { all + "," + value }
}

fn subtract(_: &String, value: &String, all: String) -> String {
    let mut items: Vec<_> = all.split(',').filter(|item| !item.is_empty()).map(str::to_owned).collect();
    match items.iter().position(|item| item == value) {
        Some(index) => drop(items.remove(index)),
        None => items.push(format!("minus {value}")),
    }
    items.join(",")
}

/// `origin` is the timestamp of the case's time 0. `on_record` is called for each value of the topic `a`.
pub(crate) fn build(plan: &Plan, origin: i64, on_record: impl Fn() + Send + Sync + 'static) -> Topology {
    let builder = StreamsBuilder::new();
    let name = |letter| topic(plan.seed, letter);
    let chain = |source: Stream| {
        let operators = plan.operators.iter().enumerate();
        operators
            .fold(source, |stream, (position, operator)| apply(&builder, plan, &stream, position, *operator))
    };
    let right_of = |left: &Table| {
        // Every input topic of a case is read.
        let other: Table = builder.table(&name('t'));
        if plan.joins_itself {
            left.filter(|_, value| is_derived(value)).map_values(String::clone)
        } else {
            other
        }
    };
    let output = match plan.end {
        End::Tables { join, is_foreign, regroups } if plan.operators.is_empty() => {
            let left: Table = builder.table(&name('a'));
            // Not `to_stream`: the record cache would merge the updates that are counted.
            left.filter(move |_, _| {
                on_record();
                true
            });
            join_tables(&left, &right_of(&left), join, is_foreign, regroups)
        }
        end => {
            let stream = chain(builder.stream(name('a').as_str()).peek(move |_, _| on_record()));
            match end {
                End::Stream => stream,
                End::Aggregate { is_suppressed } => {
                    let table = stream.group_by_key().aggregate(String::new, add);
                    let limit = Suppressed::until_time_limit(millis(45_000), BufferConfig::unbounded());
                    if is_suppressed { table.suppress(limit) } else { table }.to_stream()
                }
                End::Windowed { windows, grace, emit, regroups } => {
                    let results = windowed(&stream, windows, millis(grace), emit).to_stream();
                    keyed_by_text(&results, origin, regroups)
                }
                End::Tables { join, is_foreign, regroups } => {
                    let left = stream.to_table();
                    join_tables(&left, &right_of(&left), join, is_foreign, regroups)
                }
            }
        }
    };
    output.to(&name('o'));
    builder.build().unwrap()
}

fn apply(
    builder: &StreamsBuilder,
    plan: &Plan,
    stream: &Stream,
    position: usize,
    operator: Operator,
) -> Stream {
    let name = |letter| topic(plan.seed, letter);
    match operator {
        Operator::Async { calls, latency } => delayed(stream, calls, latency),
        Operator::Slow(time) => stream.peek(move |_, _| std::thread::sleep(Duration::from_millis(time))),
        Operator::Rekey { is_explicit } => {
            let stream = stream.select_key(move |key, value| rekey(position, key.unwrap(), value));
            if is_explicit {
                stream.repartition(Repartitioned::named(format!("step{position}")))
            } else {
                stream
            }
        }
        Operator::TableJoin(join) => {
            let table: Table = builder.table(&name('t'));
            match join {
                Join::Inner => stream.join_table(&table, |value, row| joined(Some(value), '~', Some(row))),
                _ => stream.left_join_table(&table, |value, row| joined(Some(value), '~', row)),
            }
        }
        Operator::GlobalJoin(join) => {
            let table = builder.global_table::<String, String>(&name('g'));
            let select = |key: Option<&String>, value: &String| Some(global_key(key.unwrap(), value));
            match join {
                Join::Inner => {
                    stream.join_global(&table, select, |value, row| joined(Some(value), '^', Some(row)))
                }
                _ => stream.left_join_global(&table, select, |value, row| joined(Some(value), '^', row)),
            }
        }
        Operator::StreamJoin { join, difference, grace, is_other_async } => {
            let other: Stream = builder.stream(name('b').as_str());
            let other = if is_other_async { delayed(&other, 10, 10) } else { other };
            let windows = JoinWindows::of_time_difference(millis(difference)).grace(millis(grace));
            match join {
                Join::Inner => {
                    stream.join(&other, windows, |left, right| joined(Some(left), '+', Some(right)))
                }
                Join::Left => stream.left_join(&other, windows, |left, right| joined(Some(left), '+', right)),
                Join::Outer => stream.outer_join(&other, windows, |left, right| joined(left, '+', right)),
            }
        }
    }
}

/// The latency differs between records, so calls complete out of order.
fn delayed(stream: &Stream, calls: usize, latency: u64) -> Stream {
    stream.map_values_async(calls, move |value: String| async move {
        let time = Random::new(number(&value) as u64, 3).within(0..=latency as i64);
        tokio::time::sleep(millis(time)).await;
        Ok(value)
    })
}

fn windowed(
    stream: &Stream,
    windows: Windows,
    grace: Duration,
    emit: Emit,
) -> KTable<Windowed<String>, String> {
    let strategy =
        if emit == Emit::OnClose { EmitStrategy::OnWindowClose } else { EmitStrategy::OnWindowUpdate };
    let grouped = stream.group_by_key();
    let table = match windows {
        Windows::Time { size, advance } => grouped
            .windowed_by(TimeWindows::of_size(millis(size)).advance_by(millis(advance)).grace(grace))
            .emit_strategy(strategy)
            .aggregate(String::new, add),
        Windows::Sliding(difference) => grouped
            .windowed_by(SlidingWindows::of_time_difference(millis(difference)).grace(grace))
            .emit_strategy(strategy)
            .aggregate(String::new, add),
        Windows::Session(gap) => grouped
            .windowed_by(SessionWindows::of_inactivity_gap(millis(gap)).grace(grace))
            .emit_strategy(strategy)
            .aggregate(String::new, add, |key, first, second| add(key, &second, first)),
    };
    match emit {
        Emit::Suppressed => table.suppress(Suppressed::until_window_closes(BufferConfig::unbounded())),
        Emit::Updates | Emit::OnClose => table,
    }
}

fn keyed_by_text(results: &KStream<Windowed<String>, String>, origin: i64, regroups: bool) -> Stream {
    if regroups {
        return results.group_by(|key, _| group(&key.unwrap().key)).aggregate(String::new, add).to_stream();
    }
    // `select_key` drops tombstones, and those of merged sessions are results.
    results.process(move || WindowKeys { origin }, &[])
}

struct WindowKeys {
    origin: i64,
}

impl streams::Processor<Windowed<String>, String, String, String> for WindowKeys {
    fn process(
        &mut self,
        record: streams::Record<'_, Windowed<String>, String>,
        context: &mut streams::ProcessorContext<'_, String, String>,
    ) -> Result<(), streams::BoxError> {
        let Windowed { key, window } = record.key.unwrap();
        let key = window_key(key, window.start - self.origin, window.end - self.origin);
        context.forward(record.with_key(&key))
    }
}

fn join_tables(left: &Table, right: &Table, join: Join, is_foreign: bool, regroups: bool) -> Stream {
    let inner = |left: &String, right: &String| joined(Some(left), '&', Some(right));
    let outer = |left: &String, right: Option<&String>| joined(Some(left), '&', right);
    let table = match (join, is_foreign) {
        (Join::Inner, false) => left.join(right, inner),
        (Join::Left, false) => left.left_join(right, outer),
        (Join::Outer, _) => left.outer_join(right, |left, right| joined(left, '&', right)),
        (Join::Inner, true) => left.join_on(right, |_, value| foreign_key(value), inner),
        (Join::Left, true) => left.left_join_on(right, |_, value| foreign_key(value), outer),
    };
    if regroups {
        table
            .group_by(|_, value| (group(value), value.clone()))
            .aggregate(String::new, add, subtract)
            .to_stream()
    } else {
        table.to_stream()
    }
}
