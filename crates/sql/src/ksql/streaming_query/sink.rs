//! The sink of a query: a topic or a client.

use std::sync::Arc;

use streams::{BoxError, KStream, Processor, ProcessorContext, Produced, Record};

use super::plan::Output;
use super::projection::{OfKey, Projection, finished, is_skipped};
use super::source::{TimeOf, key_serde, row_serde};
use super::topology::{Builder, rows_where};
use super::{Deliver, Delivered, Planner, Relation, Target, lost_nulls};
use crate::data::cast::{Cast, cast};
use crate::data::schema::Schema;
use crate::data::types::{Field, SqlType};
use crate::data::value::{Key, Row};
use crate::error::{Error, Result};
use crate::ksql::catalog::{Source, Windowing, check_timestamp, default_format, wrapped_by_default};
use crate::ksql::schema_inference;
use crate::record_formats::{Encoding, Format, check};
use crate::settings::With;
use crate::syntax::statement::{Create, Kind};

/// Sets each record's timestamp from a column, and drops records without one.
struct Timed(Arc<TimeOf>);

impl Processor<Key, Row, Key, Row> for Timed {
    fn process(
        &mut self,
        record: Record<'_, Key, Row>,
        context: &mut ProcessorContext<'_, Key, Row>,
    ) -> Result<(), BoxError> {
        let time =
            if record.value.is_some() { self.0.find(record.key, record.value) } else { record.timestamp };
        if time < 0 {
            Err("the TIMESTAMP column is null, negative or unreadable".into())
        } else {
            context.forward(record.with_timestamp(time))
        }
    }
}

/// Drops the rows that a table's projection has [skipped](is_skipped).
struct DropSkipped;

impl Processor<Key, Row, Key, Row> for DropSkipped {
    fn process(
        &mut self,
        record: Record<'_, Key, Row>,
        context: &mut ProcessorContext<'_, Key, Row>,
    ) -> Result<(), BoxError> {
        if record.value.is_some_and(is_skipped) { Ok(()) } else { context.forward(record) }
    }
}

struct Delivering {
    deliver: Deliver,
    /// The part of the key that each column comes from, if any.
    marks: Arc<[Option<OfKey>]>,
}

impl Processor<Key, Row, Key, Row> for Delivering {
    fn process(
        &mut self,
        record: Record<'_, Key, Row>,
        _: &mut ProcessorContext<'_, Key, Row>,
    ) -> Result<(), BoxError> {
        match (record.value, record.key) {
            (Some(row), _) => (self.deliver)(Delivered { row, is_gone: false }),
            (None, Some(key)) => {
                (self.deliver)(Delivered { row: &Projection::tombstone(&self.marks, key), is_gone: true });
            }
            (None, None) => {}
        }
        Ok(())
    }
}

fn results(builder: &Builder, relation: Relation, projection: &Projection) -> Result<KStream<Key, Row>> {
    let is_table = relation.output.is_table();
    let stream = finished(builder.flow(relation)?, projection, &builder.guard);
    Ok(if is_table { stream.process_values(|| DropSkipped, &[]) } else { stream })
}

impl Planner<'_> {
    /// Adds the sink steps. Returns the source that the statement creates, if any.
    pub(super) fn sink(
        &mut self,
        builder: &Builder,
        relation: Relation,
        projection: &Projection,
        target: Target<'_>,
    ) -> Result<Option<Source>> {
        match target {
            Target::Client(deliver) => {
                // Only a table has deletions, so the records of a stream that have a null value are dropped.
                let is_table = relation.output.is_table();
                let marks: Arc<[_]> = projection.marks().into();
                let stream = results(builder, relation, projection)?;
                let stream = if is_table { stream } else { rows_where(&stream, |_| Ok(true)) };

                // `Delivering` hands the rows to the client. The step stays in the topology although its result is
                // dropped.
                let end: KStream<Key, Row> = stream
                    .process(move || Delivering { deliver: deliver.clone(), marks: marks.clone() }, &[]);
                drop(end);
                Ok(None)
            }
            Target::Create { create, sql } => {
                let source = self.created(&relation.output, projection, create, sql)?;
                let stream = results(builder, relation, projection)?;
                write(&stream, &source, builder)?;
                Ok(Some(source))
            }
            Target::Insert(source) => {
                if source.kind == Kind::Table {
                    let name = &source.name;
                    return Err(Error::statement(format!(
                        "INSERT INTO can only be used to insert into a stream. {name} is a table."
                    )));
                }
                if source.is_read_only {
                    return Err(Error::statement(format!(
                        "Cannot insert into read-only stream: {}",
                        source.name
                    )));
                }
                if self.catalog.plan_version().validates_windows() {
                    check_windows(relation.output.windowing, &source)?;
                }

                let schema = projection.schema();
                let casts = adapted(&schema, &source.schema)?;
                self.notes.extend(rounding_notes(&schema, &source.schema));

                let stream = results(builder, relation, projection)?;
                let stream = if casts.iter().all(Option::is_none) {
                    stream
                } else {
                    stream.try_map_values(move |row| {
                        let cast_value = |(value, cast): (_, &Option<Cast>)| match cast {
                            Some(cast) => cast(value),
                            None => Ok(value.clone()),
                        };
                        Ok(Row(row.0.iter().zip(&casts).map(cast_value).collect::<Result<_, _>>()?))
                    })
                };
                write(&stream, &source, builder)?;
                Ok(None)
            }
        }
    }

    /// Returns the source that `CREATE … AS SELECT` creates.
    fn created(
        &self,
        relation: &Output,
        projection: &Projection,
        create: &Create,
        sql: &str,
    ) -> Result<Source> {
        let (with, schema) = (With::read(&create.settings)?, projection.schema());

        // Without a key format in the statement, the key inherits that of the input. It has none without key columns,
        // and falls back to JSON if KAFKA cannot hold it. In this function, a `true` argument selects the record's
        // key, and `false` its value.
        let key = with.encoding(true, || match relation.key.format {
            Format::None => Ok(Encoding::new(default_format(self.properties, true)?)),
            _ => Ok(relation.key.inherited()),
        })?;
        let named = with.format(true)?;
        let key = if schema.keys().is_empty() && named.is_none() { Encoding::new(Format::None) } else { key };
        let needs_json = named.is_none()
            && key.format == Format::Kafka
            && self.catalog.plan_version().falls_back_to_json_keys()
            && check(&key, &schema.keys(), true).is_err();
        let key = if needs_json { Encoding::new(Format::Json) } else { key };
        let value = with.encoding(false, || Ok(relation.value.inherited()))?;
        let value = wrapped_by_default(value, &schema.values(), self.properties);

        let refused = |error: Error| {
            let message = format!(
                "Key format does not support schema.\nformat: {}\nreason: {}",
                key.format.name(),
                error.message
            );
            Error { message, ..error }
        };
        check(&key, &schema.keys(), true).map_err(refused)?;
        check(&value, &schema.values(), false)?;

        // With a schema id in the WITH clause, the results are written with that registered schema, so they must fit
        // it.
        let schemas = &self.catalog.schemas;
        schema_inference::check_registered(&key, &schema.keys(), true, schemas)?;
        schema_inference::check_registered(&value, &schema.values(), false, schemas)?;
        let timestamp = with.timestamp();
        if let Some(timestamp) = &timestamp {
            check_timestamp(timestamp, &schema)?;
        }

        let prefix = self.properties.get("ksql.output.topic.name.prefix").unwrap_or_default();
        let topic = with.text("KAFKA_TOPIC").unwrap_or_else(|| format!("{prefix}{}", create.name));

        // A table keeps writing to the number of partitions that it began with, so that a key's new row stays in the
        // partition of its old row.
        let pinned_partitions =
            (self.catalog.sources.get(&create.name).and_then(|replaced| replaced.pinned_partitions))
                .or(self.catalog.partitions.get(&topic).copied())
                .filter(|_| {
                    create.kind == Kind::Table && self.catalog.plan_version().pins_table_partitions()
                });
        let number = |name: &str| with.number(name);

        Ok(self.catalog.with_length_prefix(Source {
            id: self.catalog.id_of(&create.name),
            name: create.name.clone(),
            kind: create.kind,
            schema,
            topic,
            key,
            value,
            windowing: relation.windowing,
            timestamp,
            partitions: number("PARTITIONS")?.map(|number| number as i32).or(relation.partitions),
            replicas: number("REPLICAS")?.map(|number| number as i16),
            is_read_only: false,
            topic_configs: with.topic_configs(),
            is_filled_by_query: true,
            is_undeclared: false,
            time_texts: Vec::new(),
            retention: create.query.as_ref().and_then(|query| query.window?.retention()),
            pinned_partitions,
            initial_row: projection.initial_row.clone(),
            schemas: schemas.clone(),
            sql: sql.to_owned(),
        }))
    }
}

fn write(stream: &KStream<Key, Row>, source: &Source, builder: &Builder) -> Result<()> {
    let Builder { guard, throttle, .. } = builder;
    let mut produced = Produced::with(
        throttle.writing(lost_nulls::keys(key_serde(source, None)?, source, guard)),
        throttle.writing(lost_nulls::values(row_serde(source)?, source, guard)),
    );
    if let Some(count) = source.pinned_partitions {
        produced = produced.partitions_max(count);
    }
    match &source.timestamp {
        None => stream.to_with(&source.topic, produced),
        Some(column) => {
            let time = Arc::new(TimeOf::new(column, &source.schema)?);
            let timed: KStream<Key, Row> = stream.process_values(move || Timed(time.clone()), &[]);
            timed.to_with(&source.topic, produced);
        }
    }
    Ok(())
}

/// Checks that the results have the same kind of windows as the sink. A window is part of the key, so the readers of
/// the stream could not decode keys with another kind.
fn check_windows(results: Option<Windowing>, sink: &Source) -> Result<()> {
    let shown = |windowing| match windowing {
        None => "no windows".to_owned(),
        Some(Windowing::Session) => "session windows".to_owned(),
        Some(Windowing::Time { size, .. }) => format!("windows of {size} ms"),
    };
    let (found, wanted) = (shown(results), shown(sink.windowing));
    if found == wanted {
        return Ok(());
    }
    Err(Error::statement(format!(
        "Incompatible windows: the results have {found}, but {} has {wanted}.",
        sink.name
    )))
}

/// Points out each implicit cast that can lose digits.
fn rounding_notes(result: &Schema, sink: &Schema) -> Vec<String> {
    let mut notes = Vec::new();
    for (from, to) in result.values().iter().zip(&sink.values()) {
        let rounds = match (&from.kind, &to.kind) {
            (SqlType::Decimal { scale, .. }, SqlType::Decimal { scale: kept, .. }) => scale > kept,
            (SqlType::Decimal { precision, .. }, SqlType::Double) => *precision > f64::DIGITS,
            (SqlType::Bigint, SqlType::Double) => true,
            _ => false,
        };
        if rounds {
            notes.push(format!(
                "The column {} is {}, and is rounded to the sink's {}.",
                from.name, from.kind, to.kind
            ));
        }
    }
    notes
}

/// Returns the casts from a query's value columns to those of the stream that it inserts into, with `None` where the
/// types are equal. Fails unless the keys are equal, the values have the same names, and each cast is between numbers
/// in an allowed direction.
fn adapted(result: &Schema, sink: &Schema) -> Result<Vec<Option<Cast>>> {
    let refused = || {
        Error::statement(format!(
            "Incompatible schema between results and sink.\nResult schema is {result}\nSink schema is {sink}"
        ))
    };
    let same = |(a, b): (&Field, &Field)| a.name == b.name;
    let (keys, values) = ((result.keys(), sink.keys()), (result.values(), sink.values()));
    let fits = keys.0.len() == keys.1.len()
        && values.0.len() == values.1.len()
        && keys.0.iter().zip(&keys.1).all(|(a, b)| a == b)
        && values.0.iter().zip(&values.1).all(same);
    if !fits {
        return Err(refused());
    }

    let cast_of = |(from, to): (&Field, &Field)| {
        if from.kind == to.kind {
            return Ok(None);
        }
        let is_wider = matches!(
            (&from.kind, &to.kind),
            (SqlType::Integer, SqlType::Bigint)
                | (SqlType::Decimal { .. }, SqlType::Decimal { .. } | SqlType::Double)
                | (SqlType::Integer | SqlType::Bigint, SqlType::Decimal { .. } | SqlType::Double)
        );
        cast(&from.kind, &to.kind).filter(|_| is_wider).map(Some).ok_or_else(refused)
    };
    values.0.iter().zip(&values.1).map(cast_of).collect()
}
