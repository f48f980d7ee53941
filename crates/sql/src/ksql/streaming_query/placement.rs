//! Where Kafka's default partitioner puts the keys of a topic. Plans of version 1 rely on this placement, and report
//! keys that are elsewhere.
//!
//! A key's partition follows from its bytes, and so from its format. One side of a join stays where it is, and the
//! other side is repartitioned by the bytes that the first side has for the key. Repartition topics and stores keep
//! the internal key encoding.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use streams::{BoxError, DefaultSerde, KStream, Processor, ProcessorContext, Record, Serde, SerdeRef};

use super::key_serde;
use super::plan::Output;
use super::repartition::{NullKeys, Rekey};
use super::topology::Flow;
use crate::data::types::{Field, SqlType};
use crate::data::value::{Key, Row};
use crate::error::{Error, Result};
use crate::ksql::catalog::{Catalog, Source};
use crate::processing_errors::Problems;
use crate::record_formats::Format;
use crate::record_formats::schema_registry::subject;
use crate::syntax::expression::Expression;
use crate::syntax::statement::Kind;

/// How a relation's keys map to partitions.
#[derive(Clone)]
pub(crate) struct Placement {
    keys: SerdeRef<Key>,
    /// Equal for placements that give a key the same bytes.
    pub(super) format: String,
    pub(super) partitions: Option<i32>,
    /// Set once a join sends other records by this placement.
    is_relied_on: Arc<std::sync::OnceLock<()>>,
    /// Whether an aggregate groups by these keys.
    is_grouped: Arc<AtomicBool>,
    /// Whether a misplaced key of that aggregate has been reported.
    is_reported: Arc<AtomicBool>,
}

impl Placement {
    pub(super) fn of(source: &Source, catalog: &Catalog) -> Result<Self> {
        let key = &source.key;
        let id = match key.format.registers() {
            Some(_) if key.schema_id.is_none() && !catalog.is_legacy() => {
                catalog.schemas.0.latest(&subject(&source.topic, true))?.map(|(id, _)| id)
            }
            _ => key.schema_id,
        };
        let is_prefixed = key.has_length_prefix
            && key.format == Format::Avro
            && matches!(
                source.schema.keys()[..],
                [Field { kind: SqlType::Bytes | SqlType::Decimal { .. }, .. }]
            );

        Ok(Self {
            keys: key_serde(source, None)?,
            partitions: source.partitions,
            format: format!("{} {id:?} {is_prefixed}", key.format.name()),
            is_relied_on: Arc::default(),
            is_grouped: Arc::default(),
            is_reported: Arc::default(),
        })
    }

    pub(super) fn rely_on(&self) {
        self.is_relied_on.get_or_init(|| ());
    }

    pub(super) fn group_in_place(&self) {
        self.is_grouped.store(true, Ordering::Relaxed);
    }

    fn internal() -> Self {
        Self {
            keys: Key::default_serde(),
            format: String::new(),
            partitions: None,
            is_relied_on: Arc::default(),
            is_grouped: Arc::default(),
            is_reported: Arc::default(),
        }
    }

    /// Returns a check that reports the records that a join or an aggregate cannot use: those without a key, and those
    /// outside the partition that this placement gives their key.
    pub(super) fn check(&self, source: &Source, problems: Arc<Problems>) -> Check {
        const REMEDY: &str = "Create the query again, so that it repartitions its input, or with librdkafka set \
             partitioner=murmur2_random";
        let (placement, topic, count) = (self.clone(), source.topic.clone(), source.partitions.unwrap_or(1));
        let is_table = source.kind == Kind::Table;

        Arc::new(move |key, partition| {
            // The flags are read for each record, because the join or aggregate that sets them is planned after this
            // check is made.
            let (is_joined, is_grouped) =
                (placement.is_relied_on.get().is_some(), placement.is_grouped.load(Ordering::Relaxed));
            let Some(key) = key else {
                if is_table || is_grouped {
                    problems
                        .add(format!("a record of {topic}-{partition} is left out, because it has no key"));
                }
                return;
            };

            if count > 1
                && (is_joined || is_grouped)
                && let Ok(Some(bytes)) = placement.routing_key(key)
                && client::producer::partition_of_key(&bytes, count as usize).0 != partition
            {
                // A misplaced key makes a join miss its match, so each is reported. An aggregate is still right if all
                // producers place keys alike, so it gets only one warning.
                if is_joined {
                    problems.add(format!(
                        "the join cannot find a key of {topic}-{partition}: its producer uses another partitioner or key \
                         encoding. {REMEDY}"
                    ));
                } else if !placement.is_reported.swap(true, Ordering::Relaxed) {
                    problems.add(format!(
                        "a key of {topic}-{partition} was not placed by Kafka's default partitioner. GROUP BY is only right \
                         if all producers use the same one, INSERT included. {REMEDY}"
                    ));
                }
            }
        })
    }
}

/// Checks a record, given its key and its partition.
pub(super) type Check = Arc<dyn Fn(Option<&Key>, i32) + Send + Sync>;

static INTERNAL: std::sync::LazyLock<SerdeRef<Key>> = std::sync::LazyLock::new(Key::default_serde);

impl Serde<Key> for Placement {
    fn serialize(&self, topic: &str, key: &Key) -> Result<Bytes, BoxError> {
        INTERNAL.serialize(topic, key)
    }

    fn deserialize(&self, topic: &str, bytes: &Bytes) -> Result<Key, BoxError> {
        INTERNAL.deserialize(topic, bytes)
    }

    fn routing_key(&self, key: &Key) -> Result<Option<Bytes>, BoxError> {
        // A key that the other format cannot hold has no match there, so any partition will do.
        Ok(self.keys.serialize("", key).ok().map(|bytes| bytes.slice_ref(self.keys.partitioned_by(&bytes))))
    }
}

/// A processor that changes nothing. Adding it with `process` makes the next stateful step repartition.
struct Forward;

impl Processor<Key, Row, Key, Row> for Forward {
    fn process(
        &mut self,
        record: Record<'_, Key, Row>,
        context: &mut ProcessorContext<'_, Key, Row>,
    ) -> Result<(), BoxError> {
        context.forward(record)
    }
}

/// Rejects a join whose sides have the same key format but different partition counts.
pub(super) fn check_partition_counts(left: &Output, right: &Output, catalog: &Catalog) -> Result<()> {
    if catalog.plan_version().joins_any_partition_counts() {
        return Ok(());
    }
    let count =
        |side: &Output| side.placement.as_ref().map_or(side.partitions, |placement| placement.partitions);
    if let (Some(a), Some(b)) = (count(left), count(right))
        && a != b
        && (left.placement.as_ref().zip(right.placement.as_ref()).is_some_and(|(a, b)| a.format == b.format))
    {
        let (shown_left, shown_right) = (left.scope.sources().join(", "), right.scope.sources().join(", "));
        return Err(Error::statement(format!(
            "Can't join `{shown_left}` with `{shown_right}` since the number of partitions don't match. `{shown_left}` partitions = {a}; `{shown_right}` partitions = {b}."
        )));
    }
    Ok(())
}

/// A side of a join, with its new key if it needs one.
type Side<'a> = (&'a Output, Option<&'a [Expression]>);

/// Returns the placement of a join's result.
pub(super) fn common(left: Side<'_>, right: Side<'_>) -> Placement {
    // A table stays in place if possible, because through a repartition topic its rows could arrive after the records
    // that look them up.
    if left.0.is_table() { own(left).or(own(right)) } else { own(right).or(own(left)) }
        .unwrap_or_else(Placement::internal)
}

/// Returns the placement that a side already has, unless the side gets a new key.
fn own((output, new_keys): Side<'_>) -> Option<Placement> {
    output.placement.clone().filter(|_| new_keys.is_none())
}

/// Moves one side of a join to the partitions of the other one.
pub(super) struct Route {
    rekey: Option<Arc<Rekey>>,
    target: Placement,
}

impl Route {
    /// Returns `None` if the side stays. A legacy plan gets no further step, which would rename its stores.
    pub(super) fn of(
        side: Side<'_>,
        target: &Placement,
        is_legacy: bool,
        guard: &super::Guard,
    ) -> Result<Option<Self>> {
        let rekey = side.1.map(|keys| Rekey::new(side.0, keys, NullKeys::Removed, guard)).transpose()?;
        if rekey.is_none() && (is_legacy || own(side).is_some_and(|own| own.format == target.format)) {
            return Ok(None);
        }
        target.rely_on();
        Ok(Some(Self { rekey, target: target.clone() }))
    }

    pub(super) fn build(self, flow: Flow) -> Flow {
        let routed = |stream: KStream<Key, Row>| stream.with_key_serde(Arc::new(self.target));
        match (flow, self.rekey) {
            (Flow::Stream(stream), Some(rekey)) => Flow::Stream(routed(rekey.build(&stream))),
            (Flow::Stream(stream), None) => Flow::Stream(routed(stream.process(|| Forward, &[]))),
            (Flow::Table(table), _) => {
                Flow::Table(routed(table.to_stream().process(|| Forward, &[])).to_table())
            }
            (windows, _) => windows,
        }
    }
}
