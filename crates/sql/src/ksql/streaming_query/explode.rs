//! Table functions. Each input row produces as many rows as the longest function result.

use std::sync::Arc;

use streams::{BoxError, KStream, Processor, ProcessorContext, Record};

use super::repartition::NULL_VALUE;
use super::{Guard, Node, Part, Relation, Scope, Slot};
use crate::budget;
use crate::data::value::{Key, Row, Value};
use crate::error::{Error, Result};
use crate::expression::{compile, problem};
use crate::functions::Call;
use crate::ksql::catalog::Catalog;
use crate::syntax::expression::{At, Expression};
use crate::syntax::statement::SelectItem;
use crate::table_functions::{is_table_function, table_function};

/// The name of the slot that has the results of the n-th table function. No user can write it.
fn slot_name(place: usize) -> String {
    format!("\u{0}exploded{place}")
}

/// The budget that one item of a function's result costs. The array that the item comes from is already charged,
/// unless it is a column.
const LISTED_BYTES: usize = size_of::<Value>() / 2;

/// Evaluates one table function for a row.
type Lister = Box<dyn Fn(&[Value]) -> Vec<Value> + Send + Sync>;

/// The table functions of a SELECT. Each appends a column.
pub(crate) struct Explode {
    functions: Vec<Lister>,
    /// The slots that the functions read.
    pub(crate) slots: Vec<usize>,
    pub(crate) shown: String,
    /// The columns of the resulting rows.
    pub(crate) scope: Scope,
}

impl Explode {
    pub(crate) fn rows(&self, row: &[Value]) -> impl Iterator<Item = Row> + use<> {
        let row = row.to_vec();
        let lists: Vec<Vec<Value>> = self.functions.iter().map(|function| function(&row)).collect();
        (0..lists.iter().map(Vec::len).max().unwrap_or(0)).map(move |place| {
            let added = lists.iter().map(|list| list.get(place).cloned().unwrap_or_default());
            Row(row.iter().cloned().chain(added).collect())
        })
    }

    pub(super) fn build(self, stream: &KStream<Key, Row>, guard: Guard) -> KStream<Key, Row> {
        let explode = Arc::new(self);
        stream.process_values(move || Exploding(explode.clone(), guard.clone()), &[])
    }
}

struct Exploding(Arc<Explode>, Guard);

impl Processor<Key, Row, Key, Row> for Exploding {
    fn process(
        &mut self,
        record: Record<'_, Key, Row>,
        context: &mut ProcessorContext<'_, Key, Row>,
    ) -> Result<(), BoxError> {
        let (Self(explode, guard), row) = (self, record.value.ok_or(NULL_VALUE)?);
        let (rows, start) = (guard.try_run(|| Ok(explode.rows(&row.0)))??, budget::output());
        for row in rows {
            // A task holds all results of one record until the last is computed, so the results share one budget.
            guard.budget.admit((budget::output() - start) as usize)?;
            context.forward(record.with_value(&row))?;
        }
        Ok(())
    }
}

pub(super) fn exploded(relation: Relation, explode: Explode) -> Result<Relation> {
    if relation.output.is_table() {
        return Err(Error::statement("Table source is not supported with table functions"));
    }
    let (scope, shown) = (explode.scope.clone(), explode.shown.clone());
    let mut exploded = relation.then(|input| Node::Explode(input, explode));
    exploded.output.scope = scope;
    Ok(exploded.labeled("Explode", shown))
}

/// Replaces the table functions of a SELECT by the names of their columns. Returns the step that computes those
/// columns, or `None` if the SELECT calls no table function.
pub(crate) fn extract(
    input: &Scope,
    select: &mut [SelectItem],
    catalog: &Catalog,
) -> Result<Option<Explode>> {
    let mut calls: Vec<(String, Vec<Expression>)> = Vec::new();
    let mut shown = Vec::new();
    for item in select {
        let SelectItem::One { value, alias, .. } = item else { continue };

        // A column or a struct's field is named after itself, even if the struct comes from a table function.
        let is_field = matches!(value, Expression::Field(..) | Expression::Column { .. });
        let changed = value.rewrite::<Error>(&mut |part| match part {
            Expression::Call { name, arguments, .. } if is_table_function(name) => {
                calls.push((name.clone(), arguments.clone()));
                shown.push(part.to_string());
                Ok(Some(Expression::Column {
                    source: None,
                    name: slot_name(calls.len() - 1),
                    at: At::default(),
                }))
            }
            _ => Ok(None),
        })?;
        // An unnamed item with a table function gets a generated name, like any other expression.
        if changed != *value && alias.is_none() && !is_field {
            *alias = Some(super::projection::GENERATED.to_owned());
        }
        *value = changed;
    }
    if calls.is_empty() {
        return Ok(None);
    }

    // Each call is compiled into a function that lists its values, and gets a slot after those of the input.
    let kinds = input.kinds();
    let mut explode =
        Explode { functions: Vec::new(), slots: Vec::new(), shown: shown.join(", "), scope: input.clone() };
    for (place, (name, arguments)) in calls.iter().enumerate() {
        let compiled = |argument| {
            let resolved = input.resolve(argument, "SELECT", catalog)?;
            explode.slots.extend(resolved.slots());
            compile(&resolved, &kinds)
        };
        let arguments = arguments.iter().map(compiled).collect::<Result<Vec<_>>>()?;
        let kinds: Vec<_> = arguments.iter().map(|argument| argument.kind.clone()).collect();
        let ((function, kind), name) = (table_function(name, &kinds)?, name.clone());

        let result = kind.clone();
        explode.functions.push(Box::new(move |row| {
            let values: Vec<Value> = arguments.iter().map(|argument| argument.evaluate(row)).collect();
            let list = function(&Call { arguments: &values, kinds: &kinds, result: &result });

            // The list counts toward the row's budget. If the function fails or exceeds the budget, that is reported,
            // and the list is empty.
            let charged = |list: Vec<Value>| Ok(budget::charge(list.len() * LISTED_BYTES).map(|()| list)?);
            list.and_then(charged).unwrap_or_else(|error| {
                problem(format!("{name}: {error}"));
                Vec::new()
            })
        }));
        explode.scope.0.push(Slot { source: None, name: slot_name(place), kind, part: Part::Pseudo });
    }
    Ok(Some(explode))
}
