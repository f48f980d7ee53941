//! `SELECT … FROM topic` without CREATE STREAM. The stream exists for that one query.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use client::ConsumerRecord;
use formats::schema_id::{Frame, Part};
use http_server::{Operation, ResourceType};

use super::permissions::Rejection;
use super::session::Session;
use super::topic_scan::{Ranges, TopicScan};
use super::{Server, unreachable};
use crate::data::schema::is_pseudo;
use crate::data::types::{Field, SqlType};
use crate::error::{Error, Result};
use crate::ksql::catalog::Source;
use crate::ksql::engine::{Engine, Owner};
use crate::record_formats::Format;
use crate::record_formats::json_column_inference;
use crate::record_formats::schema_registry::{Readers, subject};
use crate::syntax::statement::{Constraint, Create, Element, Kind, Setting, Statement};

/// This many of the oldest and of the newest records are sampled, spread over the partitions.
const SAMPLE_RECORDS: i64 = 1000;
const SAMPLE_BYTES: usize = 8 << 20;
const TOPIC_LIST_AGE_MAX: Duration = Duration::from_secs(2);

type Names = Arc<[Arc<str>]>;

/// The names of all topics, and when they were requested. Lookups by key are too frequent for a request each.
#[derive(Default)]
pub(crate) struct RecentTopics(tokio::sync::Mutex<Option<(Instant, Names)>>);

/// Whether a name in FROM can mean this topic.
fn names_topic(name: &str, topic: &str) -> bool {
    topic == name || (topic.eq_ignore_ascii_case(name) && topic.to_uppercase() == name)
}

/// Returns the existing sources that a statement reads, writes, describes or keeps with IF NOT EXISTS. DROP is left
/// out, because it is the remedy for an ambiguous source.
pub(crate) fn named_sources(statement: &Statement) -> Vec<&str> {
    match statement {
        Statement::Create(create) => {
            let kept = create.if_not_exists.then_some(&*create.name);
            create.query.iter().flat_map(|query| query.sources()).chain(kept).collect()
        }
        Statement::InsertSelect { target, query, .. } => {
            query.sources().into_iter().chain([&**target]).collect()
        }
        Statement::InsertValues { target: name, .. }
        | Statement::Alter { name, .. }
        | Statement::Describe { name, .. } => {
            vec![name]
        }
        Statement::Explain(inner) => named_sources(inner),
        _ => Vec::new(),
    }
}

/// Returns those sources among `names` that the caller sees and that another user has named differently from their
/// topics, each with its owner.
fn foreign_sources(names: &[&str], engine: &Engine, session: &Session) -> Vec<(Arc<Source>, Owner)> {
    let foreign = |name: &&str| {
        let (source, owner) = (engine.catalog.sources.get(*name)?, engine.source_owners.get(*name)?);
        let is_foreign = session.user.as_ref()?.principal != owner.principal && source.topic != *name;
        (is_foreign && session.caller.sees_topic(&source.topic)).then(|| (source.clone(), owner.clone()))
    };
    names.iter().filter_map(foreign).collect()
}

impl Server {
    async fn recent_topics(&self) -> Result<Names> {
        let mut recent = self.0.recent_topics.0.lock().await;
        if let Some((_, topics)) = recent.as_ref().filter(|(at, _)| at.elapsed() < TOPIC_LIST_AGE_MAX) {
            return Ok(topics.clone());
        }
        let at = Instant::now();
        let topics = self.0.admin.list_topics(false).await.map_err(unreachable)?;
        Ok(recent.insert((at, topics.into())).1.clone())
    }

    /// Refuses another user's source that has the name of a topic which that user may not read. Otherwise any user could
    /// supply the rows of a statement that means the topic, or receive them.
    pub(crate) async fn check_not_shadowing(&self, names: &[&str], session: &Session) -> Result<()> {
        if names.is_empty() || !self.0.owners.has_acls() {
            return Ok(());
        }
        self.check_sources(self.read(|state| foreign_sources(names, &state.engine, session)), session).await
    }

    /// Applies the check of [`Self::check_not_shadowing`] to sources of other users.
    pub(crate) async fn check_sources(
        &self,
        foreign: Vec<(Arc<Source>, Owner)>,
        session: &Session,
    ) -> Result<()> {
        for (source, owner) in foreign {
            let (name, topics) = (&source.name, self.recent_topics().await?);
            for topic in topics.iter().filter(|topic| names_topic(name, topic) && ***topic != *source.topic) {
                if session.caller.sees_topic(topic)
                    && !self.0.owners.permissions(&owner).await?.allows(
                        Operation::Read,
                        ResourceType::Topic,
                        topic,
                    )
                {
                    return Err(Error::statement(format!(
                        "{name} could be the topic {topic}, or the source that {} has declared over the topic {}. Drop that source, or declare the topic under another name.",
                        owner.principal, source.topic
                    )));
                }
            }
        }
        Ok(())
    }

    /// Adds a stream for each name that matches no source which the caller may see, but matches a topic which the
    /// caller may see.
    pub(crate) async fn declare_topics(
        &self,
        mut names: Vec<&str>,
        engine: &mut Engine,
        session: &Session,
    ) -> Result<(), Rejection> {
        let caller = &session.caller;
        let visible =
            |name: &str| engine.catalog.sources.get(name).filter(|source| caller.sees_topic(&source.topic));

        // Another user's source must not stand in for a topic of the same name that its owner may not read.
        if self.0.owners.has_acls() {
            self.check_sources(foreign_sources(&names, engine, session), session).await?;
        }

        names.retain(|name| visible(name).is_none());
        if names.is_empty() {
            return Ok(());
        }

        let mut topics = self.0.admin.list_topics(false).await.map_err(unreachable)?;
        topics.retain(|topic| caller.sees_topic(topic) && topic.as_ref() != self.0.options.command_topic());

        // Columns are inferred only from the registered schemas that the user may read.
        self.restrict_schemas(engine, session);

        names.sort_unstable();
        names.dedup();
        for name in names {
            // An unquoted name is in upper case, so a topic also matches in any other case, unless one matches
            // exactly.
            let similar: Vec<&str> =
                topics.iter().map(|topic| &**topic).filter(|topic| topic.to_uppercase() == name).collect();
            let topic = match (topics.iter().any(|topic| **topic == *name), &similar[..]) {
                (true, _) => name,
                (_, []) => continue,
                (_, [topic]) => topic,
                _ => {
                    return Err(Error::statement(format!(
                        "{name} could be the topic {}. Put its name in quotes.",
                        similar.join(" or ")
                    ))
                    .into());
                }
            };

            caller.topic(Operation::Read, topic)?;
            let sample = self.sample(topic, session).await?;
            let source = declare(name, topic, &sample, engine)?;

            // If Connect wrote the records, its schema widens the column types that the sample suggests.
            engine.catalog.insert(self.with_connect_types(source, &sample).await);
        }
        Ok(())
    }

    /// Makes an engine infer columns only from schemas that the user may read.
    pub(crate) fn restrict_schemas(&self, engine: &mut Engine, session: &Session) {
        let schemas = engine.catalog.schemas.clone();
        engine.catalog.schemas = self.read(|state| state.restricted(schemas, session.user.as_ref()));
    }

    /// Returns the oldest and the newest records of a topic, in the order of partitions and offsets.
    pub(crate) async fn sample(&self, topic: &str, session: &Session) -> Result<Vec<ConsumerRecord>> {
        let tenant = self.0.tenants.of_session(session).await;
        let _slot = tenant.slot().await?;
        let mut scan = TopicScan::connect(self, &tenant.quotas).await?;

        // These are all partitions (`0..=i64::MAX`), with no lower bound on the timestamp (0).
        let mut all = scan.ranges(topic, &(0..=i64::MAX), 0).await?;
        all.retain(|_, range| !range.is_empty());

        let count = (SAMPLE_RECORDS / all.len().max(1) as i64).max(10);
        let oldest: Ranges = all
            .iter()
            .map(|(partition, range)| (partition.clone(), range.start..range.end.min(range.start + count)))
            .collect();
        let others = all
            .iter()
            .map(|(partition, range)| (partition.clone(), range.start + count..range.end - count))
            .collect();
        let newest = all
            .into_iter()
            .map(|(partition, range)| (partition, (range.start + count).max(range.end - count)..range.end))
            .collect();

        let (mut sample, mut bytes) = (Vec::new(), 0);
        // Both ends can consist of aborted records and tombstones. Only then are the offsets between them read: their
        // limit of 1 byte is exceeded as soon as any value has been found.
        for (ranges, limit) in [(oldest, SAMPLE_BYTES), (newest, 2 * SAMPLE_BYTES), (others, 1)] {
            scan.add(ranges)?;
            while bytes < limit
                && let Some(records) = scan.next().await?
            {
                bytes +=
                    records.iter().filter_map(|record| record.value.as_ref()).map(Bytes::len).sum::<usize>();
                sample.extend(records);
            }
        }

        // The order of the columns must not depend on which partition responded first.
        sample.sort_by_key(|record| (record.partition, record.offset));
        Ok(sample)
    }
}

/// Returns the name of the Protobuf message that the sampled values have, which need not be the first message of their
/// file.
fn sampled_message(topic: &str, sample: &[ConsumerRecord], engine: &Engine) -> Result<Option<String>> {
    let readers = Readers::new(&engine.catalog.schemas);
    let look_up = |id| engine.catalog.schemas.0.schema(readers.number(id).ok()?).ok();
    let mut schemas = std::collections::BTreeMap::new();
    let names = sample.iter().filter_map(|record| {
        let header = Part::Value.consumed_header(&record.headers);
        let frame = Frame::parse(record.value.as_ref()?, header.as_deref()).ok()?;
        let schema = schemas.entry(frame.id).or_insert_with(|| look_up(frame.id)).as_deref()?;
        let registry::Schema::Protobuf(file) = schema else { return None };
        let (indexes, _) = frame.protobuf().ok()?;
        Some(formats::codec::protobuf::message_at(file, indexes).ok()?.full_name().to_owned())
    });
    let mut names = Vec::from_iter(std::collections::BTreeSet::from_iter(names));
    if names.len() > 1 {
        return Err(Error::statement(format!(
            "The topic '{topic}' has the messages {}. Declare its columns with CREATE STREAM.",
            names.join(", ")
        )));
    }
    Ok(names.pop())
}

/// Returns a stream over a topic, with the formats and columns that a sample of its records and its registered schemas
/// show.
pub(crate) fn declare(name: &str, topic: &str, sample: &[ConsumerRecord], engine: &Engine) -> Result<Source> {
    let keys: Vec<&Bytes> = sample.iter().filter_map(|record| record.key.as_ref()).collect();
    let values: Vec<&Bytes> = sample.iter().filter_map(|record| record.value.as_ref()).collect();

    // Returns the format of the registered schema, if there is one and the sampled keys or values can have been
    // written with it.
    let registered = |is_key: bool, data: &[&Bytes]| {
        let has_prefix = data.is_empty() || data.iter().any(|bytes| Frame::parse(bytes, None).is_ok());
        let has_header =
            sample.iter().any(|record| Part::of(is_key).consumed_header(&record.headers).is_some());
        if !has_prefix && !has_header {
            return None;
        }
        let (_, schema) = engine.catalog.schemas.0.latest(&subject(topic, is_key)).ok()??;
        match *schema {
            registry::Schema::Avro(..) => Some(Format::Avro),
            registry::Schema::Protobuf(_) => Some(Format::Protobuf),
            // Without a prefix it is plain JSON, whose records can have more fields than the schema.
            registry::Schema::Json(..) => has_prefix.then_some(Format::JsonSr),
        }
    };

    // Data without a structure is one column: STRING if all of it is text, and BYTES otherwise.
    let plain = |name: &str, data: &[&Bytes]| {
        let is_text =
            data.iter().all(|bytes| std::str::from_utf8(bytes).is_ok_and(|text| !text.contains('\0')));
        Field { name: name.to_owned(), kind: if is_text { SqlType::String } else { SqlType::Bytes } }
    };

    let json_column_inference::Inferred { columns: mut inferred, time_texts } =
        json_column_inference::infer(&values);
    inferred.retain(|field| !is_pseudo(&field.name));
    let (value_format, columns) = match registered(false, &values) {
        Some(format) => (format, Vec::new()),
        None if values.is_empty() => {
            return Err(Error::statement(format!(
                "The topic '{topic}' has neither records nor a registered schema to infer columns from. Declare them with CREATE STREAM."
            )));
        }
        None if inferred.is_empty() => (Format::Kafka, vec![plain("ROWVAL", &values)]),
        None => (Format::Json, inferred),
    };

    // The key column needs a name that no value column has. If ROWKEY is taken, the key's registered schema is not
    // used, and the key is read as a plain column under the free name.
    let mut key_name = "ROWKEY".to_owned();
    while columns.iter().any(|column| column.name == key_name) {
        key_name.push('_');
    }
    let (key_format, key) = match registered(true, &keys).filter(|_| key_name == "ROWKEY") {
        _ if keys.is_empty() => (Format::None, None),
        Some(format) => (format, None),
        None => (Format::Kafka, Some(plain(&key_name, &keys))),
    };

    let element =
        |Field { name, kind }, constraint| Element { name, kind, constraint, at: Default::default() };
    let settings =
        [("KAFKA_TOPIC", topic), ("KEY_FORMAT", key_format.name()), ("VALUE_FORMAT", value_format.name())];
    let message =
        if value_format == Format::Protobuf { sampled_message(topic, sample, engine)? } else { None };
    let settings =
        settings.into_iter().chain(message.as_deref().map(|name| ("VALUE_SCHEMA_FULL_NAME", name)));

    let create = Create {
        kind: Kind::Stream,
        name: name.to_owned(),
        or_replace: false,
        if_not_exists: false,
        is_source: true,
        elements: key
            .map(|key| element(key, Constraint::Key))
            .into_iter()
            .chain(columns.into_iter().map(|column| element(column, Constraint::None)))
            .collect(),
        settings: settings.map(|(name, value)| (name.to_owned(), Setting::Text(value.to_owned()))).collect(),
        query: None,
    };
    Ok(Source {
        pinned_partitions: None,
        initial_row: None,
        is_undeclared: true,
        time_texts,
        retention: None,
        ..engine.catalog.declared(&create, &Default::default(), "")?
    })
}
