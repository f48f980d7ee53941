//! Window functions. Rows are sorted by partition and order. Ranks and running aggregates are computed as the rows pass; other
//! functions keep one partition in memory. DataFusion's window operators are not used, because they hold rows outside any limit.

use standard_sql::operators::{Output, Sort};

use super::{Context, Outcome, Sink, put_row, take_row};
use crate::data::sort_key;
use crate::data::value::{Value, memory_size};
use crate::expression::{Compiled, compile_as};
use crate::ksql::pull_executor::row_operators::compile_all;
use crate::ksql::pull_plan::{Plan, WindowFunction};
use crate::storage::sorted_runs::{put_entry, take_entry};
use crate::syntax::expression::Over;

/// A row, and the position of the first row that sorts equal to it.
type Member = (Vec<Value>, usize);

/// Passes each input row to `sink`, with the value of the window function appended.
pub(super) fn run<'a>(
    context: &'a Context<'a>,
    input: &'a Plan,
    over: &Over,
    function: &WindowFunction,
    sink: Sink<'_>,
) -> Outcome {
    let mut sorted = sort(context, input, over)?;
    let arguments = arguments(input, over, function)?;

    let (mut partition_key, mut last_key) = (None::<Vec<u8>>, Vec::new());
    let (mut members, mut size) = (Vec::<Member>::new(), 0);
    let (mut position, mut first_peer, mut dense_rank) = (0, 0, 0);

    // An aggregate is running if its frame goes from the partition's start (`i64::MIN`) to the current row (0), or,
    // without a ROWS clause, to the row's last peer.
    let is_running =
        matches!(function, WindowFunction::Aggregate(_)) && matches!(over.rows, None | Some((i64::MIN, 0)));
    let mut carried = None;
    while let Some((key, mut entry)) = sorted.next_entry()? {
        let (partition, row) = take_entry(&mut entry).expect("the entry was written here");

        // A new partition begins, so the previous one is complete.
        if partition_key.as_deref() != Some(partition) {
            emit(context, &std::mem::take(&mut members), carried.take(), over, function, &arguments, sink)?;
            (partition_key, position, dense_rank, size) = (Some(partition.to_vec()), 0, 0, 0);
        }

        // A running aggregate needs no later rows: the rows so far are emitted, and only the state is carried on.
        if is_running && !members.is_empty() && (over.rows.is_some() || key != last_key) {
            carried = Some(emit(context, &members, carried, over, function, &arguments, sink)?);
            members.clear();
            size = 0;
        }

        // Rows with equal sort keys are peers, and share a rank.
        if position == 0 || key != last_key {
            key.clone_into(&mut last_key);
            (first_peer, dense_rank) = (position, dense_rank + 1);
        }
        position += 1;

        let mut row = take_row(row)?;
        let rank = match function {
            WindowFunction::RowNumber => Some(position),
            WindowFunction::Rank => Some(first_peer + 1),
            WindowFunction::DenseRank => Some(dense_rank),
            _ => None,
        };
        if let Some(rank) = rank {
            row.push(Value::Bigint(rank as i64));
            sink(&row)?;
        } else {
            // The sort has the other half of this operator's memory.
            size += memory_size(&row);
            if size > context.memory / 2 {
                return Err(
                    context.out_of_memory(&format!("The rows of one partition of {} OVER", over.name))
                );
            }
            members.push((row, first_peer));
        }
    }
    emit(context, &members, carried, over, function, &arguments, sink).map(drop)
}

/// Sorts the input by partition and order. The value of each entry holds the partition's key and the row.
fn sort<'a>(context: &'a Context<'a>, input: &'a Plan, over: &Over) -> Outcome<Output> {
    let partition_by = compile_all(&over.partition_by, input)?;
    let order_by = compile_all(over.order_by.iter().map(|key| &key.value), input)?;
    let mut sorter = Sort::new(context.operators()?, context.memory / 2);
    let [mut key, mut bytes, mut entry] = [const { Vec::new() }; 3];
    context.run(input, &mut |row| {
        [&mut key, &mut bytes, &mut entry].into_iter().for_each(Vec::clear);
        partition_by.iter().for_each(|part| sort_key::put(&mut key, &part.evaluate(row)));
        put_row(&mut bytes, row);
        put_entry(&mut entry, &key, &bytes);
        order_by
            .iter()
            .zip(&over.order_by)
            .for_each(|(part, own)| sort_key::put_ordered(&mut key, &part.evaluate(row), own.order));
        Ok(sorter.push(&key, &entry)?)
    })?;
    Ok(Sort::finish(vec![sorter])?)
}

/// Compiles the arguments of a function that is not an aggregate. The default of LAG or LEAD is coerced to the type of
/// the value.
fn arguments(input: &Plan, over: &Over, function: &WindowFunction) -> Outcome<Vec<Compiled>> {
    if matches!(function, WindowFunction::Aggregate(_)) {
        return Ok(Vec::new());
    }
    let mut all = compile_all(&over.arguments, input)?;
    if let (Some(default), Some(kind)) =
        (over.arguments.get(2), all.first().and_then(|value| value.kind.clone()))
    {
        all[2] = compile_as(default, &input.scope.kinds(), &kind)?;
    }
    Ok(all)
}

/// Passes on rows of one partition with the function's value. A running aggregate continues from the `carried` state of the rows
/// before them, and its new state is returned.
fn emit<'a>(
    context: &'a Context<'a>,
    members: &[Member],
    mut carried: Option<Value>,
    over: &Over,
    function: &WindowFunction,
    arguments: &[Compiled],
    sink: Sink<'_>,
) -> Outcome<Value> {
    // The state of an aggregate over the rows in `covered`.
    let (mut state, mut covered, mut scratch) = (Value::Null, 0..0, Vec::new());
    let (mut output, mut ticker) = (Vec::new(), context.ticker());

    for (position, (row, first_peer)) in members.iter().enumerate() {
        // A ROWS clause gives the frame's first and last row relative to this one. Without it, the frame ends with
        // this row's last peer, which is a row that sorts equal to it.
        let frame = match over.rows {
            Some((first, last)) => {
                let index = |offset: i64| {
                    (position as i64).saturating_add(offset).clamp(0, members.len() as i64) as usize
                };
                index(first)..index(last.saturating_add(1))
            }
            None => 0..members.partition_point(|(_, other)| other <= first_peer),
        };

        let compute = || -> Outcome<Value> {
            Ok(match function {
                WindowFunction::FirstValue | WindowFunction::LastValue if frame.is_empty() => Value::Null,
                WindowFunction::FirstValue => arguments[0].evaluate(&members[frame.start].0),
                WindowFunction::LastValue => arguments[0].evaluate(&members[frame.end - 1].0),

                // The arguments of LAG and LEAD are the value, the distance (1 if omitted), and the default.
                WindowFunction::Neighbor { is_lead } => {
                    let distance =
                        arguments.get(1).map_or(Some(1), |distance| distance.evaluate(row).as_i64());
                    distance.map_or(Value::Null, |distance| {
                        let other = position as i128
                            + if *is_lead { i128::from(distance) } else { -i128::from(distance) };
                        match usize::try_from(other).ok().and_then(|other| members.get(other)) {
                            Some((other, _)) => arguments[0].evaluate(other),
                            None => arguments.get(2).map(|default| default.evaluate(row)).unwrap_or_default(),
                        }
                    })
                }
                WindowFunction::Aggregate(used) => {
                    // The state is reused for as long as the frame only grows at its end.
                    if position == 0 || frame.start != covered.start {
                        state = carried.take().unwrap_or_else(|| used.aggregate.initial());
                        covered = frame.start..frame.start;
                    }
                    for (other, _) in &members[covered.end..frame.end] {
                        ticker.tick()?;
                        used.update(&mut state, other, &mut scratch);
                    }
                    if memory_size(std::slice::from_ref(&state)) > context.memory {
                        return Err(context.out_of_memory(&format!("The values of {} OVER", over.name)));
                    }
                    covered = frame;
                    used.result(&state)?
                }
                WindowFunction::RowNumber | WindowFunction::Rank | WindowFunction::DenseRank => {
                    unreachable!("ranks keep no rows")
                }
            })
        };

        // The budget limits the memory and the time for one row's value. The outer error is an exceeded budget, and
        // the inner one is that of `compute`.
        let value = context.resources.budget.run(compute)??;
        output.clone_from(row);
        output.push(value);
        sink(&output)?;
    }
    Ok(state)
}
