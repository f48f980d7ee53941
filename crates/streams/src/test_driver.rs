//! Runs a topology without a cluster, synchronously and with a mock wall clock.
//!
//! The whole topology is one task, as in Kafka Streams' `TopologyTestDriver`, so results match it record by
//! record.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use base::sync::RwLock;
use bytes::Bytes;
use client::{Record, RecordHeader};

use crate::error::{Error, Result};
use crate::error_handler::{Failed, OnError};
use crate::serdes::{DefaultSerde, SerdeRef, from_bytes};
use crate::store::{Log, StateStore, StoreSpec};
use crate::task::{Input, Task, TaskId};
use crate::topology::{Globals, Topics, Topology, matches};
use crate::window_definitions::ms;

/// A test input key or value: a string, a number, a reference to a type with a default serde, or `()` for
/// null.
pub trait TestData {
    /// Returns the serialized form, or `None` for null.
    fn to_bytes(&self, topic: &str) -> Option<Bytes>;
}

fn bytes_of<T: DefaultSerde>(topic: &str, data: &T) -> Option<Bytes> {
    let bytes = crate::serdes::to_bytes(&*T::default_serde(), topic, Some(data));
    bytes.expect("test data is serializable with its default serde")
}

impl TestData for &str {
    fn to_bytes(&self, _topic: &str) -> Option<Bytes> {
        Some(Bytes::copy_from_slice(self.as_bytes()))
    }
}

impl<T: DefaultSerde> TestData for &T {
    fn to_bytes(&self, topic: &str) -> Option<Bytes> {
        bytes_of(topic, *self)
    }
}

impl TestData for i64 {
    fn to_bytes(&self, topic: &str) -> Option<Bytes> {
        bytes_of(topic, self)
    }
}

impl TestData for f64 {
    fn to_bytes(&self, topic: &str) -> Option<Bytes> {
        bytes_of(topic, self)
    }
}

impl TestData for () {
    fn to_bytes(&self, _topic: &str) -> Option<Bytes> {
        None
    }
}

impl<T: TestData> TestData for Option<T> {
    fn to_bytes(&self, topic: &str) -> Option<Bytes> {
        self.as_ref()?.to_bytes(topic)
    }
}

/// A record that the topology wrote.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TestRecord<K, V> {
    /// The key.
    pub key: Option<K>,
    /// The value; `None` is a tombstone.
    pub value: Option<V>,
    /// The timestamp, in milliseconds since the epoch.
    pub timestamp: i64,
    /// The record headers.
    pub headers: Vec<RecordHeader>,
}

/// Tests a topology without a cluster, like Kafka Streams' `TopologyTestDriver`.
///
/// ```
/// use streams::{StreamsBuilder, TestDriver};
///
/// let builder = StreamsBuilder::new();
/// builder.stream::<String, String>("in").map_values(|text| text.to_uppercase()).to("out");
/// let mut driver = TestDriver::new(&builder.build()?)?;
/// driver.pipe("in", "key", "value")?;
/// assert_eq!(driver.read_pairs::<String, String>("out")?, [("key".to_owned(), "VALUE".to_owned())]);
/// # Ok::<(), streams::Error>(())
/// ```
pub struct TestDriver {
    task: Task,
    global: Task,
    /// All topics that match a source's pattern share one queue.
    patterns: Vec<(regex_lite::Regex, Arc<str>)>,
    output: BTreeMap<Arc<str>, VecDeque<Record>>,
    offsets: HashMap<Arc<str>, i64>,
    now: i64,
    globals: Globals,
}

impl fmt::Debug for TestDriver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TestDriver").field("now", &self.now).finish_non_exhaustive()
    }
}

/// The application id, which prefixes internal topic names.
const APPLICATION_ID: &str = "test";

impl TestDriver {
    /// Creates a driver whose wall clock starts at the epoch.
    ///
    /// # Errors
    /// [`Error::Topology`] if the nodes cannot be instantiated, or the error of a processor's `init`.
    pub fn new(topology: &Topology) -> Result<Self> {
        let mut globals = Globals::new();
        let (mut task_nodes, mut global) = (Vec::new(), Vec::new());
        for group in topology.subtopologies(APPLICATION_ID, &[]) {
            if group.is_global {
                for store in &group.stores {
                    globals.insert(store.name.clone(), Arc::new(RwLock::new(open(topology, store))));
                }
                global.extend(group.nodes);
            } else {
                task_nodes.extend(group.nodes);
            }
        }

        // A task needs its nodes in the topology's order, and those of different sub-topologies may interleave.
        task_nodes.sort_unstable();
        global.sort_unstable();

        // There is no cluster to match a pattern against, so each pattern gets one input that is named after its text.
        let mut patterns = Vec::new();
        for node in &topology.nodes {
            if let crate::topology::Kind::Source { topics: Topics::Pattern(pattern), .. } = &node.kind {
                patterns.push((pattern.clone(), pattern.as_str().into()));
            }
        }
        let inputs = |topics: &Topics| match topics {
            Topics::Names(names) => {
                let in_cluster = |name: &String| (topology.topic_name(APPLICATION_ID, name).into(), 0);
                names.iter().map(in_cluster).collect()
            }
            Topics::Pattern(pattern) => vec![(pattern.as_str().into(), 0)],
        };

        let id = TaskId { subtopology: 0, partition: 0 };
        let make = |nodes: &[usize]| {
            let store = |spec: &StoreSpec| Ok(open(topology, spec));
            topology.task(id, nodes, APPLICATION_ID, &globals, inputs, store)
        };
        let (mut task, mut global) = (make(&task_nodes)?, make(&global)?);

        // The argument is the mock wall-clock time.
        for task in [&mut task, &mut global] {
            task.start(0)?;
        }

        let (output, offsets) = Default::default();
        let mut driver = Self { task, global, patterns, output, offsets, now: 0, globals };

        // A processor's `init` may already have forwarded records.
        driver.process_until_idle()?;
        Ok(driver)
    }

    /// Sets the handler for records that fail.
    pub fn on_error(mut self, handler: impl Fn(&Failed<'_>) -> OnError + Send + Sync + 'static) -> Self {
        self.task.state.errors.handler = Some(Arc::new(handler));
        self
    }

    /// Sets the dead-letter topic for records that fail.
    pub fn dead_letter_topic(mut self, topic: &str) -> Self {
        self.task.state.errors.dead_letter_topic = Some(topic.into());
        self
    }

    /// Whether the topology reads this topic.
    pub fn reads(&self, topic: &str) -> bool {
        self.global.reads(topic, 0)
            || self.task.reads(topic, 0)
            || self.patterns.iter().any(|(pattern, _)| matches(pattern, topic))
    }

    /// Pipes a record into the topology with the current wall-clock time, and processes it to completion.
    ///
    /// # Errors
    /// Fails if the topology does not read the topic, or if processing fails.
    pub fn pipe(&mut self, topic: &str, key: impl TestData, value: impl TestData) -> Result<()> {
        self.pipe_at(self.now, topic, key, value)
    }

    /// Like [`TestDriver::pipe`], with an explicit timestamp.
    ///
    /// # Errors
    /// As [`TestDriver::pipe`].
    pub fn pipe_at(
        &mut self,
        timestamp: i64,
        topic: &str,
        key: impl TestData,
        value: impl TestData,
    ) -> Result<()> {
        let mut record = Record::new(topic).timestamp(timestamp);
        (record.key, record.value) = (key.to_bytes(topic), value.to_bytes(topic));
        self.pipe_record(record)
    }

    /// Pipes an already serialized record into the topology.
    ///
    /// # Errors
    /// As [`TestDriver::pipe`].
    pub fn pipe_record(&mut self, record: Record) -> Result<()> {
        let topic = record.topic.clone();
        if !self.take(record)? {
            return Err(Error::Topology(format!("Unknown topic: {topic}")));
        }
        self.process_until_idle()
    }

    /// Queues a record for the task that reads its topic, and applies a global table's record at once. Returns whether
    /// the topology reads the topic.
    fn take(&mut self, record: Record) -> Result<bool> {
        let offset = self.offsets.entry(record.topic.clone()).or_default();
        let mut input = Input {
            topic: record.topic.clone(),
            partition: 0,
            offset: *offset,
            timestamp: record.timestamp.unwrap_or(self.now),
            key: record.key,
            value: record.value,
            headers: record.headers,
        };
        *offset += 1;

        if self.global.reads(&input.topic, 0) {
            self.global.add(input)?;
            while self.global.process(self.now)? {}
            return Ok(true);
        }
        if !self.task.reads(&input.topic, 0) {
            let matching = self.patterns.iter().find(|(pattern, _)| matches(pattern, &input.topic));
            let Some((_, queue)) = matching else { return Ok(false) };
            input.topic = queue.clone();
        }
        self.task.add(input)?;
        Ok(true)
    }

    /// Processes until idle, feeding output back in for topics that the topology also reads.
    fn process_until_idle(&mut self) -> Result<()> {
        loop {
            self.task.state.stores.iter_mut().for_each(|store| store.flush(&mut self.task.state.outbox));
            for record in std::mem::take(&mut self.task.state.outbox) {
                self.output.entry(record.topic.clone()).or_default().push_back(record.clone());
                self.take(record)?;
            }
            if !self.task.process(self.now)? {
                return Ok(());
            }
        }
    }

    /// Advances the mock wall clock, and runs the punctuations that become due.
    ///
    /// # Errors
    /// Fails if processing fails.
    pub fn advance_wall_clock_time(&mut self, time: Duration) -> Result<()> {
        self.now += ms(time);
        self.task.advance_clock(self.now)?;
        self.process_until_idle()
    }

    /// Returns the serialized records written to a topic since the last read.
    pub fn read_records(&mut self, topic: &str) -> Vec<Record> {
        self.output.remove(topic).unwrap_or_default().into()
    }

    /// Like [`TestDriver::read_records`], but deserializes with the default serdes.
    ///
    /// # Errors
    /// Fails if a key or value cannot be deserialized.
    pub fn read<K: DefaultSerde, V: DefaultSerde>(&mut self, topic: &str) -> Result<Vec<TestRecord<K, V>>> {
        self.read_with(topic, &K::default_serde(), &V::default_serde())
    }

    /// Like [`TestDriver::read`], with explicit serdes.
    ///
    /// # Errors
    /// Fails if a key or value cannot be deserialized.
    pub fn read_with<K, V>(
        &mut self,
        topic: &str,
        keys: &SerdeRef<K>,
        values: &SerdeRef<V>,
    ) -> Result<Vec<TestRecord<K, V>>> {
        let read = |record: Record| {
            let failed = |error| Error::Topology(format!("topic {topic}: {error}"));
            Ok(TestRecord {
                key: from_bytes(&**keys, topic, record.key.as_ref()).map_err(failed)?,
                value: from_bytes(&**values, topic, record.value.as_ref()).map_err(failed)?,
                timestamp: record.timestamp.unwrap_or(-1),
                headers: record.headers,
            })
        };
        self.read_records(topic).into_iter().map(read).collect()
    }

    /// Like [`TestDriver::read`], but returns only keys and values.
    ///
    /// # Errors
    /// Fails if a key or value is null or cannot be deserialized.
    pub fn read_pairs<K: DefaultSerde, V: DefaultSerde>(&mut self, topic: &str) -> Result<Vec<(K, V)>> {
        let pair = |record: TestRecord<K, V>| {
            let pair = record.key.zip(record.value);
            pair.ok_or_else(|| Error::Topology(format!("topic {topic}: a record without a key or a value")))
        };
        self.read(topic)?.into_iter().map(pair).collect()
    }

    /// Returns the topics that have unread output, including changelogs.
    pub fn produced_topics(&self) -> impl Iterator<Item = &str> {
        self.output.keys().map(|topic| &**topic)
    }

    /// Returns the value of a key in the named state store.
    ///
    /// # Errors
    /// Fails if the store does not exist or the value cannot be deserialized.
    pub fn get<K: DefaultSerde, V: DefaultSerde>(&mut self, store: &str, key: &K) -> Result<Option<V>> {
        let topic = format!("{APPLICATION_ID}-{store}-changelog");
        let failed = |error| Error::store(store, error);
        let key = K::default_serde().serialize(&topic, key).map_err(failed)?;
        let find = |candidate: &&mut StateStore| &*candidate.log().store == store;
        let found = if let Some(global) = self.globals.get(store) {
            global.write().key_value().get(&key)
        } else {
            let own = self.task.state.stores.iter_mut().find(find);
            let own = own.ok_or_else(|| Error::Topology(format!("there is no state store {store}")))?;
            match own {
                StateStore::Versioned(store) => store.get(&key),
                store => store.key_value().get(&key),
            }
        };
        let Some((value, _)) = found.map_err(failed)? else { return Ok(None) };
        V::default_serde().deserialize(&topic, &value).map(Some).map_err(failed)
    }

    /// Returns the number of records that the named node has dropped.
    pub fn dropped_records(&self, node: &str) -> u64 {
        let named = self.task.plan.names.iter().zip(&self.task.state.dropped);
        named.filter(|(name, _)| &***name == node).map(|(_, dropped)| dropped).sum()
    }
}

fn open(topology: &Topology, spec: &StoreSpec) -> StateStore {
    let log = Log {
        store: spec.name.as_str().into(),
        topic: topology.changelog_name(APPLICATION_ID, &spec.name).into(),
        partition: 0,
        enabled: topology.is_logged(&spec.name),
        is_restored: spec.logged,
    };
    StateStore::in_memory(spec, log)
}
