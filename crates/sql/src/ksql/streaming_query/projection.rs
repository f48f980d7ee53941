//! The projection of SELECT: the result's columns, their names, and which of them form the key.

use streams::{BoxError, KStream, Processor, ProcessorContext, Record, Windowed};

use super::plan::{Node, Output};
use super::topology::Flow;
use super::{Columns, Guard, KeyColumn, Part, Relation, Scope, Slot};
use crate::data::schema::{Column, Role, Schema, is_pseudo, is_window_bound};
use crate::data::types::{Field, SqlType};
use crate::data::value::{Key, Row, Span, Value};
use crate::error::{Error, Result};
use crate::expression::{self, Compiled};
use crate::ksql::catalog::{Catalog, Source};
use crate::ksql::stored_plan::Step;
use crate::plan_size::RowWidth;
use crate::record_formats::schema_registry::SchemasRef;
use crate::syntax::expression::Expression;
use crate::syntax::print::quoted;
use crate::syntax::statement::{Kind, SelectItem};

/// A placeholder for an alias that must be generated. No user can write this name.
pub(super) const GENERATED: &str = "\u{0}generated";

/// A result column, before key columns are determined.
pub(crate) struct Item {
    pub(crate) name: String,
    pub(crate) value: Expression,
    pub(crate) at: usize,
}

/// A part of a record's key, which is still known for a tombstone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OfKey {
    Column(usize),
    WindowStart,
    WindowEnd,
}

/// The columns of the result.
pub(crate) struct Projection {
    /// Names and types, in the order of the records' keys.
    pub(super) keys: Vec<Field>,
    pub(super) values: Vec<(Field, Compiled)>,
    /// For client queries: the part of the key that each value comes from, if any.
    marks: Vec<Option<OfKey>>,
    /// The result for no input, of an aggregate without GROUP BY.
    pub(super) initial_row: Option<(Key, Row)>,
}

impl Projection {
    pub(crate) fn schema(&self) -> Schema {
        let column =
            |field: &Field, role| Column { name: field.name.clone(), kind: field.kind.clone(), role };
        let keys = self.keys.iter().map(|key| column(key, Role::Key));
        let values = self.values.iter().enumerate().map(|(place, (value, _))| {
            let is_key = matches!(self.marks.get(place), Some(Some(OfKey::Column(_))));
            column(value, if is_key { Role::Key } else { Role::Value })
        });
        Schema(keys.chain(values).collect())
    }
}

impl Projection {
    /// Builds the row that a client receives for a tombstone.
    pub(super) fn tombstone(marks: &[Option<OfKey>], key: &Key) -> Row {
        let bound =
            |take: fn(Span) -> i64| key.window.map_or(Value::Null, |window| Value::Bigint(take(window)));
        let value = |mark: &Option<OfKey>| match mark {
            None => Value::Null,
            Some(OfKey::Column(place)) => key.columns.get(*place).cloned().unwrap_or_default(),
            Some(OfKey::WindowStart) => bound(|window| window.start),
            Some(OfKey::WindowEnd) => bound(|window| window.end),
        };
        Row(marks.iter().map(value).collect())
    }

    pub(super) fn outline(&self, input: &Relation) -> Step {
        let names: Vec<String> = self.schema().0.into_iter().map(|column| column.name).collect();
        Step::new("Project", names.join(", "), vec![input.outline()])
    }

    pub(super) fn marks(&self) -> Vec<Option<OfKey>> {
        self.marks.clone()
    }
}

/// Generates aliases such as `KSQL_COL_0`, skipping names in use.
struct Names<'a> {
    scope: &'a Scope,
    next: usize,
}

impl Names<'_> {
    fn generate(&mut self) -> String {
        loop {
            let name = format!("KSQL_COL_{}", self.next);
            self.next += 1;
            if self.scope.named(None, &name).is_empty() {
                return name;
            }
        }
    }
}

pub(super) fn check_not_reserved(name: &str, at: usize) -> Result<()> {
    if !is_pseudo(name) {
        return Ok(());
    }
    let message =
        format!("Reserved column name in select: {}. Please remove or alias the column.", quoted(name));
    Err(Error::statement(message).at(at))
}

/// Returns the items of a SELECT, with stars expanded. `new_keys` are the keys of PARTITION BY. `is_client` says that
/// the results go to a client rather than a topic. `free_names` allows columns with reserved names such as ROWTIME.
pub(crate) fn items(
    scope: &Scope,
    new_keys: Option<&[KeyColumn]>,
    select: &[SelectItem],
    catalog: &Catalog,
    is_client: bool,
    free_names: bool,
) -> Result<Vec<Item>> {
    let mut names = Names { scope, next: 0 };
    let mut items: Vec<Item> = Vec::new();
    let mut width = RowWidth::default();

    for item in select {
        let first = items.len();
        match item {
            SelectItem::All { source, at } => {
                if let Some(source) = source {
                    scope.check_source(source, at.0)?;
                }
                let all = star(scope, new_keys, source.as_deref(), is_client, &mut names);
                items.extend(all.into_iter().map(|(name, value)| Item { name, value, at: at.0 }));
            }
            SelectItem::AllFields { value } => {
                let resolved = scope.resolve(value, "SELECT", catalog)?;
                let Some(SqlType::Struct(fields)) = scope.compile(&resolved)?.kind else {
                    return Err(Error::statement(format!("{value}->* expects a STRUCT")));
                };
                items.extend(fields.iter().map(|field| {
                    let value = Expression::Field(Box::new(resolved.clone()), field.name.clone());
                    Item { name: field.name.clone(), value, at: 0 }
                }));
            }
            SelectItem::One { value, alias, at } => {
                let resolved = scope.resolve(value, "SELECT", catalog)?;
                let name = match alias {
                    Some(alias) if alias == GENERATED => names.generate(),
                    Some(alias) if is_pseudo(alias) && !free_names => {
                        return Err(Error::statement(format!(
                            "{} is a reserved column name. You cannot use it as an alias for a column.",
                            quoted(alias)
                        ))
                        .at(at.0));
                    }
                    Some(alias) => alias.clone(),
                    None => match (value, &resolved) {
                        (_, Expression::Slot(slot)) => column_name(scope, *slot),
                        (Expression::Field(_, field), _) => unused_name(field, &items, scope),
                        _ => names.generate(),
                    },
                };
                if !free_names {
                    check_not_reserved(&name, at.0)?;
                }
                items.push(Item { name, value: resolved, at: at.0 });
            }
        }

        // This fails if the result has too many columns. Their types are not known yet.
        items[first..].iter().try_for_each(|item| width.add(&item.name, None))?;
    }
    Ok(items)
}

/// Returns the name of a struct's field, with a numeric suffix if an item or a column already has that name.
fn unused_name(field: &str, items: &[Item], scope: &Scope) -> String {
    let is_taken =
        |name: &str| items.iter().any(|item| item.name == name) || !scope.named(None, name).is_empty();
    let numbered = (1..).map(|number| format!("{field}_{number}"));
    let mut candidates = std::iter::once(field.to_owned()).chain(numbered);
    candidates.find(|name| !is_taken(name)).unwrap_or_default()
}

/// Returns a column's name, which is qualified if another source has the same one.
pub(super) fn column_name(scope: &Scope, place: usize) -> String {
    let Slot { source, name, .. } = &scope.0[place];
    match source {
        Some(source) if scope.named(None, name).len() > 1 => format!("{source}_{name}"),
        _ => name.clone(),
    }
}

/// Expands `*`, or `source.*`, into the name and the value of each column. `new_keys` are the keys of PARTITION BY.
/// Without PARTITION BY, window bounds are included for a join, and for a query whose results go to a client
/// (`is_client`). With it, a join includes all pseudocolumns of its sources, and any other query includes none.
fn star(
    scope: &Scope,
    new_keys: Option<&[KeyColumn]>,
    source: Option<&str>,
    is_client: bool,
    names: &mut Names<'_>,
) -> Vec<(String, Expression)> {
    let slots = &scope.0;
    let is_join = scope.sources().len() > 1;
    let name = |slot: &Slot| match &slot.source {
        Some(source) if is_join => format!("{source}_{}", slot.name),
        _ => slot.name.clone(),
    };
    let mut all: Vec<(String, Expression)> = Vec::new();
    let wanted = |slot: &Slot| source.is_none() || slot.source.as_deref() == source;

    // After PARTITION BY, the new keys come first, followed by the remaining columns.
    if let Some(keys) = new_keys {
        for key in keys.iter().filter_map(|key| key.candidates.first()).filter(|_| source.is_none()) {
            match key {
                Expression::Slot(slot) => all.push((name(&slots[*slot]), key.clone())),
                other => all.push((names.generate(), other.clone())),
            }
        }
        for (place, slot) in
            slots.iter().enumerate().filter(|(_, slot)| wanted(slot) && slot.source.is_some())
        {
            let value = Expression::Slot(place);
            let is_shown = slot.part != Part::Pseudo || is_join;
            if is_shown && !all.iter().any(|(_, known)| *known == value) {
                all.push((name(slot), value));
            }
        }
        return all;
    }

    // Otherwise a synthetic key, which a join adds if no column holds its key, comes first. Each source's keys, window
    // bounds and values follow.
    let mut take = |takes: &dyn Fn(&Slot) -> bool| {
        for (place, slot) in slots.iter().enumerate().filter(|(_, slot)| wanted(slot) && takes(slot)) {
            all.push((name(slot), Expression::Slot(place)));
        }
    };
    take(&|slot| slot.part == Part::Synthetic);
    for alias in scope.sources() {
        let own = |slot: &Slot| slot.source.as_deref() == Some(alias);
        take(&|slot| own(slot) && slot.part == Part::Key);
        if is_join || is_client {
            take(&|slot| own(slot) && is_window_bound(&slot.name) && slot.part == Part::Pseudo);
        }
        take(&|slot| own(slot) && slot.part == Part::Value);
    }
    all
}

fn compile_item(item: &Item, kinds: &[SqlType], scope: &Scope) -> Result<Compiled> {
    expression::compile(&item.value, kinds).map_err(|error| {
        let error = scope.with_names(&item.value, error);
        let message = format!("Invalid Select: {}", error.message);
        Error { message, ..error }.at(item.at)
    })
}

/// Decides which items are keys, and compiles the value columns. `kinds` are the types of the rows that the items are
/// computed from. `is_client` says that the results go to a client; otherwise the query is persistent.
pub(super) fn assemble(
    items: Vec<Item>,
    keys: &[KeyColumn],
    kinds: &[SqlType],
    scope: &Scope,
    is_client: bool,
) -> Result<Projection> {
    // Each key column is matched with the items that select it. A persistent query must select it exactly once.
    let mut of_key: Vec<Option<usize>> = vec![None; items.len()];
    let mut fields: Vec<Field> = Vec::new();
    for (number, key) in keys.iter().enumerate() {
        let places = |candidate: &Expression| -> Vec<usize> {
            items
                .iter()
                .enumerate()
                .filter(|(_, item)| item.value == *candidate)
                .map(|(place, _)| place)
                .collect()
        };
        let found = key.candidates.iter().map(places).find(|places| !places.is_empty()).unwrap_or_default();
        match found[..] {
            _ if is_client => found.iter().for_each(|place| of_key[*place] = Some(number)),
            [place] => {
                of_key[place] = Some(number);
                fields.push(Field { name: items[place].name.clone(), kind: key.kind.clone() });
            }
            [] => {
                // An invalid item is reported first, because it may be the intended key.
                items.iter().try_for_each(|item| compile_item(item, kinds, scope).map(drop))?;
                return Err(missing_key(keys, scope));
            }
            ref several => {
                let names: Vec<String> = several.iter().map(|place| quoted(&items[*place].name)).collect();
                return Err(Error::statement(format!(
                    "The projection contains a key column more than once: {}.",
                    names.join(" and ")
                )));
            }
        }
    }

    // The other items are the value columns. A client receives the key columns among the values. A mark says which
    // part of the key a value comes from, since the key is still known for a tombstone.
    let (mut values, mut marks, mut width) = (Vec::new(), Vec::new(), RowWidth::default());
    for (item, of_key) in items.into_iter().zip(of_key) {
        if of_key.is_some() && !is_client {
            continue;
        }
        let mark = match (&item.value, of_key) {
            (_, Some(number)) => Some(OfKey::Column(number)),
            (Expression::Slot(slot), None) => match scope.0.get(*slot).map(|slot| slot.name.as_str()) {
                Some("WINDOWSTART") => Some(OfKey::WindowStart),
                Some("WINDOWEND") => Some(OfKey::WindowEnd),
                _ => None,
            },
            _ => None,
        };

        let compiled = compile_item(&item, kinds, scope)?;
        let Some(kind) = compiled.kind.clone() else {
            let text = "Can't infer a type of null. Please explicitly cast it to a required type, e.g. CAST(null AS VARCHAR).";
            return Err(Error::statement(text).at(item.at));
        };
        width.add(&item.name, Some(&kind))?;
        let taken = values.iter().any(|(field, _): &(Field, Compiled)| field.name == item.name)
            || fields.iter().any(|key| key.name == item.name);
        if taken && !is_client {
            return Err(Error::statement(format!(
                "Duplicate value columns found in schema: {} {kind}",
                quoted(&item.name)
            ))
            .at(item.at));
        }
        values.push((Field { name: item.name, kind }, compiled));
        marks.push(mark);
    }

    if values.is_empty() {
        return Err(Error::statement("The projection contains no value columns."));
    }
    Ok(Projection {
        keys: fields,
        values,
        marks: if is_client { marks } else { Vec::new() },
        initial_row: None,
    })
}

/// The error for a SELECT that lacks a key column.
fn missing_key(keys: &[KeyColumn], scope: &Scope) -> Error {
    let alternatives = |key: &KeyColumn| {
        let shown: Vec<String> = key.candidates.iter().map(|candidate| scope.shown(candidate)).collect();
        shown.join(" or ")
    };
    let all: Vec<String> = keys.iter().map(alternatives).collect();
    Error::statement(format!(
        "Key missing from projection (ie, SELECT). The query must include the key {} in its projection (eg, SELECT {}...).",
        all.join(" and "),
        keys.iter().map(|key| scope.shown(&key.candidates[0])).collect::<Vec<_>>().join(", ")
    ))
}

/// The SELECT of a query without aggregates.
pub(super) fn project(
    relation: &Output,
    select: &[SelectItem],
    catalog: &Catalog,
    is_client: bool,
) -> Result<Projection> {
    let items = items(&relation.scope, relation.new_keys(), select, catalog, is_client, is_client)?;
    let (keys, items) = if catalog.plan_version().tracks_optional_keys() && !is_client {
        without_optional_keys(relation.keys.clone(), items)
    } else {
        (relation.keys.clone(), items)
    };
    assemble(items, &keys, &relation.scope.kinds(), &relation.scope, is_client)
}

/// Keeps the columns of an outer join's optional side from naming the key. Such a column is null where the key is not,
/// so it must be a value. If no other selected column names the key, the key is called ROWKEY.
fn without_optional_keys(mut keys: Vec<KeyColumn>, mut items: Vec<Item>) -> (Vec<KeyColumn>, Vec<Item>) {
    for (number, key) in keys.iter_mut().enumerate() {
        let is_selected = |key: &KeyColumn| items.iter().any(|item| key.candidates.contains(&item.value));
        let was_selected = is_selected(key);
        if was_selected {
            key.candidates.retain(|candidate| !key.optional.contains(candidate));
        }
        if was_selected && !is_selected(key) {
            let mut names = (0..)
                .map(|suffix| if suffix == 0 { "ROWKEY".to_owned() } else { format!("ROWKEY_{suffix}") });
            let name =
                names.find(|name| items.iter().all(|item| item.name != *name)).expect("they are endless");
            // The values of key columns are never computed, so any expression that is not selected will do.
            key.candidates = vec![Expression::Slot(usize::MAX - number)];
            items.push(Item { name, value: key.candidates[0].clone(), at: 0 });
        }
    }
    (keys, items)
}

/// Moves the window of a `Windowed` key into the SQL key.
struct Unwindow;

impl Processor<Windowed<Key>, Row, Key, Row> for Unwindow {
    fn process(
        &mut self,
        record: Record<'_, Windowed<Key>, Row>,
        context: &mut ProcessorContext<'_, Key, Row>,
    ) -> Result<(), BoxError> {
        let Some(Windowed { key, window }) = record.key else { return Ok(()) };
        let window = Some(Span { start: window.start, end: window.end });
        let key = Key { columns: key.columns.clone(), window };
        context.forward(Record {
            key: Some(&key),
            value: record.value,
            timestamp: record.timestamp,
            headers: record.headers,
        })
    }
}

/// Whether a table's projection has exceeded its budget for this row. Such a row is empty; every other result has at
/// least one column.
///
/// A table's steps cannot drop a record, and an extra step would renumber the stores of stored plans, so the following
/// step drops the row.
pub(super) fn is_skipped(row: &Row) -> bool {
    row.0.is_empty()
}

/// Applies the projection to the records. The rows of a table may be [skipped](is_skipped).
pub(super) fn finished(flow: Flow, projection: &Projection, guard: &Guard) -> KStream<Key, Row> {
    let values: Vec<Compiled> = projection.values.iter().map(|(_, value)| value.clone()).collect();
    let project = move |input: &Row| {
        let mut row = Vec::with_capacity(values.len());
        expression::project(&values, &input.0, &mut row).map(|()| Row(row))
    };

    let guard = guard.clone();
    if let Flow::Stream(stream) = flow {
        return stream.try_map_values(move |row| Ok(guard.try_run(|| project(row))??));
    }

    let or_skipped = move |row: &Row| {
        let outcome = guard.run_exactly(|| project(row));
        guard.problems.collect();
        Ok(outcome?.map_err(|exceeded| guard.problems.add(exceeded.into())).unwrap_or_default())
    };
    match flow {
        Flow::Table(table) => table.try_map_values_with_key(move |_, row| or_skipped(row)).to_stream(),
        Flow::Windows(table) => {
            table.try_map_values_with_key(move |_, row| or_skipped(row)).to_stream().process(|| Unwindow, &[])
        }
        Flow::Stream(_) => unreachable!("a stream was handled above"),
    }
}

/// Returns the records of a query's result, for use as a subquery.
pub(super) fn as_records(input: Relation, projection: Projection, name: &str) -> Relation {
    let relation = &input.output;

    // The result is described as a source without a topic, so that it gets the same columns as any other source. Its
    // id is -1, because no statement has created it.
    let source = Source {
        id: -1,
        name: name.to_owned(),
        kind: if relation.is_table() { Kind::Table } else { Kind::Stream },
        schema: projection.schema(),
        topic: String::new(),
        key: relation.key.clone(),
        value: relation.value.inherited(),
        windowing: relation.windowing,
        timestamp: None,
        partitions: relation.partitions,
        replicas: None,
        topic_configs: Vec::new(),
        is_read_only: false,
        is_filled_by_query: false,
        is_undeclared: false,
        time_texts: Vec::new(),
        retention: None,
        pinned_partitions: None,
        initial_row: None,
        schemas: SchemasRef::default(),
        sql: String::new(),
    };

    let (columns, scope, keys) = Columns::of(&source, name);

    // A key that an outer join can leave null stays marked as optional outside the subquery.
    let is_optional = |key: &KeyColumn| !key.optional.is_empty();
    let keys = keys.into_iter().zip(&relation.keys).map(|(mut key, before)| {
        key.optional.extend(is_optional(before).then_some(Expression::Null));
        key
    });
    let output = Output {
        scope,
        keys: keys.collect(),
        value: source.value,
        placement: None,
        time_spread: 0,
        is_partitioned: false,
        ..relation.clone()
    };
    Relation::new(Node::Subquery(input, projection, columns), output)
}
