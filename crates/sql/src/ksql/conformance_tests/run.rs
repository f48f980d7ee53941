//! One case: its statements go to an engine, each query gets a test driver, and records flow from one to the next.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use client::{Record, RecordHeader};
use formats::codec::{CodecError, SchemaError};
use serde_json::Value as Json;
use streams::{OnError, TestDriver, Topology};

use super::cases::{Case, Message};
use super::compare::{json_of, parse, same, text};
use super::memory::{self, Memory};
use crate::data::schema::Role;
use crate::data::types::{Field, SqlType};
use crate::data::value::Value;
use crate::error::Error;
use crate::http_client::HttpError;
use crate::ksql::catalog::{Source, Windowing};
use crate::ksql::engine::{Effect, Engine, Persistent};
use crate::record_formats::schema_registry::{self, SchemasRef};
use crate::record_formats::{Codec, Format, codec, json};
use crate::settings::Properties;
use crate::syntax::statement::{Constraint, Query, Statement};

pub(super) struct Failure {
    pub(super) text: String,
    /// The engine's error, if it rejected a statement.
    pub(super) error: Option<Error>,
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self { text: format!("ERROR {error}"), error: Some(error) }
    }
}

impl From<HttpError> for Failure {
    fn from(error: HttpError) -> Self {
        error.to_string().into()
    }
}

impl From<CodecError> for Failure {
    fn from(error: CodecError) -> Self {
        error.to_string().into()
    }
}

impl From<SchemaError> for Failure {
    fn from(error: SchemaError) -> Self {
        error.to_string().into()
    }
}

impl From<String> for Failure {
    fn from(text: String) -> Self {
        Self { text, error: None }
    }
}

/// The sources and queries that a case has created, and the records in its topics.
#[derive(Default)]
pub(super) struct World {
    pub(super) engine: Engine,
    pub(super) topics: BTreeMap<String, Vec<Record>>,
    /// Includes dropped sources, whose formats are still needed to encode the case's records.
    pub(super) sources: Vec<Arc<Source>>,
    pub(super) started: Vec<Persistent>,
    /// The client queries, in order.
    pub(super) asked: Vec<Query>,
}

impl World {
    pub(super) fn of(case: &Case) -> Result<Self, Failure> {
        let schemas = SchemasRef(Arc::new(Memory::of(&case.schemas)?));
        let mut engine = Engine { properties: Properties(case.properties.clone()), ..Engine::default() };
        engine.catalog.schemas = schemas;
        engine
            .catalog
            .partitions
            .extend(case.topics.iter().filter_map(|(name, count)| Some((name.clone(), (*count)?))));
        let mut world = Self {
            engine,
            topics: BTreeMap::new(),
            sources: Vec::new(),
            started: Vec::new(),
            asked: Vec::new(),
        };
        for sql in &case.statements {
            for (statement, text) in world.engine.prepare(sql)? {
                match world.engine.execute(&statement, &text, 0)? {
                    Effect::Started(id) => world.started.push(world.engine.queries[&id].clone()),
                    Effect::Insert(record) => {
                        world.topics.entry(record.topic.to_string()).or_default().push(record);
                    }
                    Effect::Ask(Statement::Select(query)) => world.asked.push(query),
                    Effect::Ask(other) => {
                        return Err(Error::syntax(0, format!("no statement for a file: {other:?}")).into());
                    }
                    _ => {}
                }
                for source in world.engine.catalog.sources.values() {
                    if !world.sources.iter().any(|known| known.topic == source.topic) {
                        world.sources.push(source.clone());
                    }
                }
            }
        }
        Ok(world)
    }

    fn source(&self, topic: &str) -> Result<&Arc<Source>, Failure> {
        let found = self.sources.iter().find(|source| source.topic == topic);
        found.ok_or_else(|| format!("no source has the topic {topic}").into())
    }

    /// Serializes a case's input records in their sources' formats.
    pub(super) fn inputs(&self, case: &Case) -> Result<Vec<Record>, Failure> {
        case.inputs.iter().map(|message| written(message, self.source(&message.topic)?)).collect()
    }

    /// Runs the queries in sequence, each reading the output of the earlier ones.
    pub(super) fn flow(&mut self, inputs: &[Record]) -> Result<(), Failure> {
        for query in &self.started {
            let mut driver = driver(&query.planned.topology)?;
            let read: Vec<&str> = query.planned.reads.iter().map(|source| source.topic.as_str()).collect();
            let given = |topic: &str| inputs.iter().any(|record| *record.topic == *topic);
            for record in inputs.iter().filter(|record| read.contains(&&*record.topic)) {
                driver.pipe_record(record.clone()).map_err(|error| error.to_string())?;
            }
            for topic in read.iter().filter(|topic| !given(topic)) {
                for record in self.topics.get(*topic).cloned().unwrap_or_default() {
                    driver.pipe_record(record).map_err(|error| error.to_string())?;
                }
            }
            let results = driver.read_records(&query.sink.topic);
            self.topics.entry(query.sink.topic.clone()).or_default().extend(results);
        }
        Ok(())
    }

    pub(super) fn compare(&self, outputs: &[Message], in_order: bool) -> Result<(), Failure> {
        let mut expected: BTreeMap<&str, Vec<&Message>> = BTreeMap::new();
        outputs.iter().for_each(|message| expected.entry(&message.topic).or_default().push(message));
        if let Some(last) = self.started.last().filter(|_| outputs.is_empty()) {
            expected.insert(&last.sink.topic, Vec::new());
        }
        for (topic, expected) in expected {
            compare(
                topic,
                self.source(topic)?,
                &expected,
                &self.topics.get(topic).cloned().unwrap_or_default(),
                in_order,
            )?;
        }
        Ok(())
    }
}

/// Returns a driver that skips unreadable records, as a server does.
pub(super) fn driver(topology: &Topology) -> Result<TestDriver, String> {
    let driver = TestDriver::new(topology).map_err(|error| error.to_string())?;
    Ok(driver.on_error(|_: &streams::Failed<'_>| OnError::Continue))
}

pub(super) fn attempt(case: &Case) -> Result<(), Failure> {
    let mut world = World::of(case)?;
    if let Some(query) = world.asked.first() {
        return Err(Error::syntax(0, format!("no statement for a file: {query:?}")).into());
    }
    let inputs = world.inputs(case)?;
    world.flow(&inputs)?;
    world.compare(&case.outputs, true)?;
    for (name, schema) in &case.sources {
        check_schema(&world.engine, name, schema)?;
    }
    Ok(())
}

pub(super) fn check_schema(engine: &Engine, name: &str, schema: &str) -> Result<(), Failure> {
    let source = engine.catalog.source(name)?;
    let mut expected = Vec::new();
    for element in crate::syntax::parser::elements(schema)? {
        let role = if element.constraint == Constraint::None { Role::Value } else { Role::Key };
        expected.push((element.name, element.kind, role == Role::Key));
    }
    let found: Vec<_> = source
        .schema
        .0
        .iter()
        .map(|column| (column.name.clone(), column.kind.clone(), column.role == Role::Key))
        .collect();
    if expected == found {
        return Ok(());
    }
    Err(format!("SCHEMA of {name} expected {schema} found {}", source.schema).into())
}

/// A codec for keys or values, and their columns.
type Encoding = (Format, Vec<Field>, Box<dyn Codec>);

fn format(source: &Source, is_key: bool) -> Result<Encoding, Failure> {
    let (encoding, columns) =
        if is_key { (&source.key, source.schema.keys()) } else { (&source.value, source.schema.values()) };
    Ok((encoding.format, columns, source.codec(is_key)?))
}

/// Serializes data with the topic's schema if it has one, and otherwise with the schema of the columns.
fn with_schema(data: &Json, source: &Source, is_key: bool) -> Result<Option<Bytes>, Failure> {
    let (encoding, columns) =
        if is_key { (&source.key, source.schema.keys()) } else { (&source.value, source.schema.values()) };
    let mut encoding = encoding.clone();
    let known = match encoding.format.registers() {
        Some(_) => memory::of_topic(source, is_key, encoding.schema_id)?,
        None => None,
    };
    let columns = match known {
        None => columns,
        Some((id, schema)) => {
            encoding.schema_id = Some(id);
            match schema_registry::infer(&schema, encoding.full_name.as_deref())? {
                SqlType::Struct(fields) => {
                    encoding.wrap = (fields.len() == 1).then_some(true);
                    fields.to_vec()
                }
                kind => {
                    encoding.wrap = Some(false);
                    vec![Field { name: "DATA".to_owned(), kind }]
                }
            }
        }
    };
    if columns.is_empty() {
        return Ok(None);
    }
    let values = if encoding.is_wrapped(columns.len(), is_key) {
        match json::read_value(&text(data), &SqlType::Struct(columns.clone().into()))? {
            Value::Struct(values) => values.to_vec(),
            _ => return Ok(None),
        }
    } else {
        vec![json::read_value(&text(data), &columns[0].kind)?]
    };
    // A single wrapped column takes the name of the record's field.
    let codec = codec(&encoding, &columns, is_key, &source.topic, &source.schemas)?;
    Ok(codec.write(&values)?)
}

fn bytes(data: &Json, source: &Source, is_key: bool) -> Result<Option<Bytes>, Failure> {
    if data.is_null() {
        return Ok(None);
    }
    let (format, columns, codec) = format(source, is_key)?;
    Ok(match format {
        Format::Json => Some(text(data).into()),
        Format::Avro | Format::Protobuf | Format::JsonSr | Format::ProtobufNosr => {
            with_schema(data, source, is_key)?
        }
        Format::Kafka if !columns.is_empty() => {
            let value = json::read_value(&text(data), &columns[0].kind)?;
            codec.write(&[value])?
        }
        _ => Some(super::cases::text(data).into()),
    })
}

fn written(message: &Message, source: &Source) -> Result<Record, Failure> {
    let mut record = Record::new(message.topic.as_str()).timestamp(message.timestamp.unwrap_or(0));
    record.key = bytes(&message.key, source, true)?;
    if let (Some(windowing), Some((start, end))) = (source.windowing, message.window) {
        let mut key = record.key.unwrap_or_default().to_vec();
        if windowing == Windowing::Session {
            key.extend(end.to_be_bytes());
        }
        key.extend(start.to_be_bytes());
        record.key = Some(key.into());
    }
    record.value = bytes(&message.value, source, false)?;
    let header = |(key, value): &(String, Option<Vec<u8>>)| RecordHeader {
        key: key.clone().into(),
        value: value.clone().map(Bytes::from),
    };
    record.headers = message.headers.iter().map(header).collect();
    Ok(record)
}

/// Deserializes data into the JSON form that the cases use.
fn shown(data: Option<&Bytes>, source: &Source, is_key: bool) -> Result<Json, Failure> {
    let Some(data) = data else { return Ok(Json::Null) };
    let (format, columns, codec) = format(source, is_key)?;
    let to_json = |value: &Value, kind: &SqlType| json_of(value, kind, false);
    let text = || String::from_utf8_lossy(data).into_owned();
    Ok(match format {
        Format::Json => parse(&text())?,
        Format::Kafka if !columns.is_empty() => to_json(&codec.read(data)?[0], &columns[0].kind),
        Format::Avro | Format::Protobuf | Format::JsonSr | Format::ProtobufNosr if !columns.is_empty() => {
            let encoding = if is_key { &source.key } else { &source.value };
            let values = codec.read(data)?;
            if encoding.is_wrapped(columns.len(), is_key) {
                to_json(&Value::Struct(values.into()), &SqlType::Struct(columns.into()))
            } else {
                to_json(&values[0], &columns[0].kind)
            }
        }
        _ => Json::String(text()),
    })
}

fn compare(
    topic: &str,
    source: &Source,
    expected: &[&Message],
    found: &[Record],
    in_order: bool,
) -> Result<(), Failure> {
    let suffix = match source.windowing {
        None => 0,
        Some(Windowing::Session) => 16,
        Some(Windowing::Time { .. }) => 8,
    };
    let mut lines = Vec::new();
    for record in found {
        let key = record.key.as_ref().map(|key| key.slice(..key.len().saturating_sub(suffix)));
        let start = record
            .key
            .as_ref()
            .filter(|_| suffix > 0)
            .and_then(|key| key[key.len() - 8..].first_chunk().copied());
        let start = start.map(i64::from_be_bytes);
        lines.push((
            shown(key.as_ref(), source, true)?,
            shown(record.value.as_ref(), source, false)?,
            record.timestamp,
            start,
        ));
    }
    // Several partitions keep the order of each key only, and none among records without a key.
    for (index, message) in expected.iter().enumerate().filter(|_| !in_order) {
        let next = lines.iter().skip(index).position(|(key, value, time, _)| {
            same(&message.key, key)
                && (!key.is_null() || same(&message.value, value) && message.timestamp.or(*time) == *time)
        });
        if let Some(next) = next {
            lines[index..=index + next].rotate_right(1);
        }
    }
    let list = || {
        let mut text = String::new();
        for message in expected {
            text.push_str(&format!(
                "\n  expected {} {} @{:?} {:?}",
                message.key, message.value, message.timestamp, message.window
            ));
        }
        for (key, value, time, start) in &lines {
            text.push_str(&format!("\n  found    {key} {value} @{time:?} {start:?}"));
        }
        text
    };
    if expected.len() != found.len() {
        let counts = if found.is_empty() {
            "nothing came".to_owned()
        } else {
            format!("{} instead of {}", found.len(), expected.len())
        };
        return Err(format!("COUNT records of {topic}: {counts}{}", list()).into());
    }
    for (message, (key, value, time, start)) in expected.iter().zip(&lines) {
        let what = if !same(&message.key, key) {
            "KEY"
        } else if !same(&message.value, value) {
            "VALUE"
        } else if message.timestamp.is_some() && message.timestamp != *time {
            "TIME"
        } else if message.window.is_some_and(|(expected, _)| Some(expected) != *start) {
            "WINDOW"
        } else {
            continue;
        };
        let (expected, found) = (format!("{} {}", message.key, message.value), format!("{key} {value}"));
        return Err(format!("{what} differs: expected {expected} found {found}{}", list()).into());
    }
    Ok(())
}
