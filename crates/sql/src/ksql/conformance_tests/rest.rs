//! REST API cases: client queries over the topics that the other statements have written.

use std::sync::Arc;

use base::sync::Mutex;
use serde_json::Value as Json;

use super::cases::Case;
use super::compare::same;
use super::run::{Failure, World, driver};
use crate::data::schema::Schema;
use crate::data::value::Value;
use crate::ksql::pull_executor::testing::Topics;
use crate::ksql::streaming_query::{Delivered, Target, plan};
use crate::syntax::statement::Query;

pub(super) fn attempt(case: &Case) -> Result<(), Failure> {
    let mut world = World::of(case)?;
    let inputs = world.inputs(case)?;
    world.flow(&inputs)?;
    for record in inputs {
        world.topics.entry(record.topic.to_string()).or_default().push(record);
    }
    if !case.outputs.is_empty() {
        world.compare(&case.outputs, true)?;
    }
    let mut expected = case.answers.iter();
    for query in &world.asked {
        let (schema, rows, last) = answer(&world, query)?;
        let Some(expected) = expected.next() else { continue };
        // It is unspecified which rows of a table a LIMIT keeps.
        let are_some = query.emit.is_none() && query.limit.is_some() && last.is_none();
        compare(expected, &schema.to_string(), &rows, last, (query.emit.is_none(), are_some))?;
    }
    Ok(())
}

type Answer = (Schema, Vec<Json>, Option<&'static str>);

fn answer(world: &World, query: &Query) -> Result<Answer, Failure> {
    let engine = &world.engine;
    if query.emit.is_some() {
        return pushed(world, query);
    }
    let (plan, schema) = crate::ksql::pull_plan::plan(query, &engine.catalog, &engine.properties, &|_| true)?;
    let (rows, _) = Topics(&world.topics).run(&plan, usize::MAX, 1)?;
    let last = if query.limit == Some(rows.len() as i64) { "Limit Reached" } else { "Query Completed" };
    let rows = shown(&schema, &rows);
    Ok((schema, rows, plan.reads_stream().then_some(last)))
}

fn shown(schema: &Schema, rows: &[Vec<Value>]) -> Vec<Json> {
    let row = |row: &Vec<Value>| {
        schema
            .0
            .iter()
            .zip(row)
            .map(|(column, value)| super::compare::json_of(value, &column.kind, true))
            .collect()
    };
    rows.iter().map(row).collect()
}

fn pushed(world: &World, query: &Query) -> Result<Answer, Failure> {
    let engine = &world.engine;
    let rows = Arc::<Mutex<Vec<Vec<Value>>>>::default();
    let told = rows.clone();
    let deliver = move |Delivered { row, .. }: Delivered<'_>| {
        told.lock().push(row.0.clone());
    };
    let planned = plan(query, &engine.catalog, &engine.properties, Target::Client(Arc::new(deliver)))?;
    let mut driver = driver(&planned.topology)?;
    let mut records = Vec::new();
    for (number, source) in planned.reads.iter().enumerate() {
        let all = world.topics.get(&source.topic).into_iter().flatten();
        records.extend(all.map(|record| (record.timestamp.unwrap_or(0), number, record.clone())));
    }
    if planned.reads.len() > 1 {
        records.sort_by_key(|(timestamp, number, _)| (*timestamp, *number));
    }
    for (_, _, record) in records {
        driver.pipe_record(record).map_err(|error| error.to_string())?;
    }
    let mut rows = rows.lock().clone();
    let last = query.limit.map(|limit| {
        rows.truncate(limit as usize);
        "Limit Reached"
    });
    let schema = planned.schema.without_roles();
    let rows = shown(&schema, &rows);
    Ok((schema, rows, last))
}

pub(super) fn compare(
    expected: &Json,
    schema: &str,
    rows: &[Json],
    last: Option<&str>,
    (any_order, any_rows): (bool, bool),
) -> Result<(), Failure> {
    let lines = expected.as_array().cloned().unwrap_or_default();
    let header = lines.iter().find_map(|line| line["header"]["schema"].as_str());
    let wanted: Vec<&Json> = lines.iter().filter_map(|line| line["row"].get("columns")).collect();
    let list = || format!("\n  expected {wanted:?}\n  found    {rows:?}");
    if header.is_some_and(|header| header != schema) {
        return Err(format!("HEADER differs: expected {} found {schema}", header.unwrap_or_default()).into());
    }
    if wanted.len() != rows.len() {
        return Err(format!("ROWS {} instead of {}{}", rows.len(), wanted.len(), list()).into());
    }
    let mut left: Vec<&Json> = rows.iter().collect();
    for expected in wanted.iter().filter(|_| !any_rows) {
        let place = left.iter().position(|row| same(expected, row)).filter(|place| any_order || *place == 0);
        let Some(place) = place else { return Err(format!("ROW missing{}", list()).into()) };
        left.remove(place);
    }
    let end = lines.iter().find_map(|line| line["finalMessage"].as_str());
    if end.is_some() && end != last {
        return Err(format!("END differs: expected {end:?} found {last:?}").into());
    }
    Ok(())
}
