//! Foreign-key table-table joins.
//!
//! ```text
//! left row ──► subscription (foreign key → primary key, hash of the row) ──► subscription store (right)
//! right row ─► each subscriber ──► response (primary key → right value, hash) ──► left side ──► result
//! ```
//! Both directions use internal topics, because the two tables are partitioned by different keys.
//!
//! Invariant: a response is discarded as stale unless its hash matches the current left row. In an inner join, most
//! subscriptions without a match get no response. So when an inner join discards a response that would have deleted a
//! result, the left row subscribes again.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::{Buf, BufMut, Bytes};

use super::consumed_and_produced::{Produced, TimestampExtractor};
use super::graph::{GraphNode, Placement, Role, no_stores, stores};
use super::store_request::StoreUse;
use super::table::{Getter, KTable, OpenView};
use super::table_source::TableSource;
use crate::error::BoxError;
use crate::murmur3::hash128;
use crate::processor_node::{Context, Flow, Node, step};
use crate::serdes::{DefaultSerde, Serde, SerdeRef};
use crate::source_and_sink::{TopicSink, TopicSource};
use crate::store::engine::after_prefix;
use crate::store::{Kind, Layout, StoreSpec};
use crate::topology::{NodeFactory, Topics, Topology};

/// The Murmur3 hash of a serialized left row; `None` if the row was deleted.
type Hash = Option<[u8; 16]>;

/// What a subscription message asks of the right side. The numbers are those of the wire format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Instruction {
    /// Remove the subscription and send no response, because the row's foreign key changed.
    Unsubscribe = 0,
    /// Remove the subscription and respond with null, so that the row's result is deleted.
    UnsubscribeAndRespond = 1,
    /// Store the subscription, and respond even if there is no right row.
    SubscribeAndRespond = 2,
    /// Store the subscription, and respond only if there is a right row.
    Subscribe = 3,
}

impl Instruction {
    fn read(byte: u8) -> Result<Self, BoxError> {
        let all =
            [Self::Unsubscribe, Self::UnsubscribeAndRespond, Self::SubscribeAndRespond, Self::Subscribe];
        all.get(usize::from(byte))
            .copied()
            .ok_or_else(|| format!("unknown subscription instruction {byte}").into())
    }
}

/// The subscription message from a left row to the right side.
///
/// ```text
/// version 1, highest bit: no hash | instruction | hash | primary key | partition of the left row i32
/// ```
#[derive(Clone, Debug)]
struct Subscription {
    hash: Hash,
    instruction: Instruction,
    /// The left row's primary key.
    key: Bytes,
    partition: Option<i32>,
}

/// The right side's subscription response.
///
/// ```text
/// version 0, highest bit: no hash | hash | value
/// ```
#[derive(Debug)]
struct Response<V> {
    hash: Hash,
    value: Option<V>,
    partition: Option<i32>,
}

/// The bit of a message's version byte that is set if the message has no hash.
const NO_HASH: u8 = 0x80;

/// Reads the hash, unless the version byte says that there is none.
fn take_hash(bytes: &mut Bytes, version_byte: u8) -> Result<Hash, BoxError> {
    if version_byte & NO_HASH != 0 {
        return Ok(None);
    }
    let hash = *bytes.first_chunk().ok_or("truncated hash")?;
    bytes.advance(16);
    Ok(Some(hash))
}

struct SubscriptionSerde;

impl Serde<Subscription> for SubscriptionSerde {
    fn serialize(&self, _topic: &str, data: &Subscription) -> Result<Bytes, BoxError> {
        let mut out = vec![if data.hash.is_some() { 1 } else { 1 | NO_HASH }, data.instruction as u8];
        out.put_slice(data.hash.as_ref().map_or(&[], |hash| &hash[..]));
        out.put_slice(&data.key);
        out.put_i32(data.partition.unwrap_or_default());
        Ok(out.into())
    }

    fn deserialize(&self, _topic: &str, bytes: &Bytes) -> Result<Subscription, BoxError> {
        let mut bytes = bytes.clone();
        let version_byte = bytes.try_get_u8()?;
        let instruction = Instruction::read(bytes.try_get_u8()?)?;
        let hash = take_hash(&mut bytes, version_byte)?;

        let partition = match version_byte & !NO_HASH {
            0 => None,
            1 => {
                let at = bytes.len().checked_sub(4).ok_or("truncated subscription")?;
                Some(bytes.split_off(at).get_i32())
            }
            version => return Err(format!("unknown subscription version {version}").into()),
        };
        Ok(Subscription { hash, instruction, key: bytes, partition })
    }
}

struct ResponseSerde<V>(SerdeRef<V>);

impl<V> Serde<Response<V>> for ResponseSerde<V> {
    fn serialize(&self, topic: &str, data: &Response<V>) -> Result<Bytes, BoxError> {
        let mut out = vec![if data.hash.is_some() { 0 } else { NO_HASH }];
        out.put_slice(data.hash.as_ref().map_or(&[], |hash| &hash[..]));
        if let Some(value) = &data.value {
            out.put_slice(&self.0.serialize(topic, value)?);
        }
        Ok(out.into())
    }

    fn deserialize(&self, topic: &str, bytes: &Bytes) -> Result<Response<V>, BoxError> {
        let mut bytes = bytes.clone();
        let version_byte = bytes.try_get_u8()?;
        let hash = take_hash(&mut bytes, version_byte)?;
        let value = if bytes.is_empty() { None } else { Some(self.0.deserialize(topic, &bytes)?) };
        Ok(Response { hash, value, partition: None })
    }
}

/// Returns the key prefix of a foreign key's subscriptions. Store keys are
/// `length of the foreign key i32 | foreign key | primary key`.
fn subscription_prefix(foreign_key: &[u8]) -> Vec<u8> {
    let mut prefix = Vec::with_capacity(4 + foreign_key.len());
    prefix.put_i32(foreign_key.len() as i32);
    prefix.put_slice(foreign_key);
    prefix
}

type ForeignKey<K, V, F> = Arc<dyn Fn(&K, &V) -> Option<F> + Send + Sync>;
type Join<V, R, J> = Arc<dyn Fn(&V, Option<&R>) -> Option<J> + Send + Sync>;

impl<K: DefaultSerde, V: DefaultSerde> KTable<K, V> {
    /// Foreign-key inner join: joins each row with the row of `other` that its foreign key refers to.
    pub fn join_on<F: DefaultSerde, R: DefaultSerde + Clone, J: DefaultSerde>(
        &self,
        other: &KTable<F, R>,
        foreign_key: impl Fn(&K, &V) -> Option<F> + Send + Sync + 'static,
        join: impl Fn(&V, &R) -> J + Send + Sync + 'static,
    ) -> KTable<K, J> {
        let join = move |value: &V, row: Option<&R>| Some(join(value, row?));
        self.join_foreign(other, Arc::new(foreign_key), Arc::new(join), false)
    }

    /// Foreign-key left join: like [`join_on`](Self::join_on), but keeps rows without a match.
    pub fn left_join_on<F: DefaultSerde, R: DefaultSerde + Clone, J: DefaultSerde>(
        &self,
        other: &KTable<F, R>,
        foreign_key: impl Fn(&K, &V) -> Option<F> + Send + Sync + 'static,
        join: impl Fn(&V, Option<&R>) -> J + Send + Sync + 'static,
    ) -> KTable<K, J> {
        let join = move |value: &V, row: Option<&R>| Some(join(value, row));
        self.join_foreign(other, Arc::new(foreign_key), Arc::new(join), true)
    }

    /// Adds all nodes and internal topics of a foreign-key join, as drawn at the top of this file. `self` is the left
    /// table and `other` the right. `is_left` selects a left join rather than an inner join.
    fn join_foreign<F: DefaultSerde, R: DefaultSerde + Clone, J: DefaultSerde>(
        &self,
        other: &KTable<F, R>,
        foreign_key: ForeignKey<K, V, F>,
        join: Join<V, R, J>,
        is_left: bool,
    ) -> KTable<K, J> {
        // Both tables must send old values. `true` materializes a table if that is needed for it.
        other.table.send_old_values(true);
        self.table.send_old_values(true);

        let next = &self.place.next;
        let mut graph = self.place.graph.lock();

        // Each name consumes an index, so the names are generated in the order of Kafka Streams.
        let mut part = |suffix: &str, prefix: &str| {
            graph.name_part(next.name.as_deref(), suffix, &format!("KTABLE-{prefix}"))
        };
        let registration = "FK-JOIN-SUBSCRIPTION-REGISTRATION-";
        let processor = "FK-JOIN-SUBSCRIPTION-PROCESSOR-";
        let topic = format!("{}-topic", part("-subscription-registration", registration));
        let send = part("-subscription-registration-processor", registration);
        let sink = part("-subscription-registration-sink", "SINK-");
        let source = part("-subscription-registration-source", "SOURCE-");
        let store = part("-subscription-store", "FK-JOIN-SUBSCRIPTION-STATE-STORE-");
        let receive = part("-subscription-receive", processor);
        let answer = part("-subscription-join-foreign", processor);
        let fan_out = part("-foreign-join-subscription", processor);
        let response = part("-subscription-response", "FK-JOIN-SUBSCRIPTION-RESPONSE-");
        let response_topic = format!("{response}-topic");
        let response_sink = part("-subscription-response-sink", "SINK-");
        let response_source = part("-subscription-response-source", "SOURCE-");
        let resolve =
            part("-subscription-response-resolver", "FK-JOIN-SUBSCRIPTION-RESPONSE-RESOLVER-PROCESSOR-");
        let result = part("-result", "FK-JOIN-OUTPUT-");
        let materialized = next.store(StoreUse::Table).unwrap_or_default();
        let result_store = graph.store_name(&materialized, "KTABLE-FK-JOIN-OUTPUT-");
        graph.add_internal_topic(&topic);
        graph.add_internal_topic(&response_topic);

        let subscriptions: SerdeRef<Subscription> = Arc::new(SubscriptionSerde);
        let responses: SerdeRef<Response<R>> = Arc::new(ResponseSerde(other.values.clone()));
        let subscribers = Subscribers {
            store: StoreSpec { name: store, layout: Layout::KeyValue, kind: Kind::Default, logged: true },
            foreign_keys: other.keys.clone(),
            keys: self.keys.clone(),
            topic: topic.clone(),
        };
        let (left, right) = (self.table.view(), other.table.view());
        let own_stores = stores(vec![subscribers.store.clone()]);

        // Left side: send a subscription for each changed row, through the subscription topic.
        let (make, role) = self.subscribe(&other.keys, foreign_key.clone(), is_left, topic.clone());
        let node = GraphNode::processor(&send, make, no_stores(), Vec::new()).with_role(role);
        let node = graph.add_below(&[self.place.node], node);
        let produced = Produced::with(other.keys.clone(), subscriptions.clone());
        let node = graph.add_below(&[node], write_to(&sink, &topic, produced.clone()));

        // Only an inner join subscribes again after a stale response.
        let retry = (!is_left).then_some(Retry { foreign_key, keys: self.keys.clone(), produced });
        let reader = read_from(&source, &topic, other.keys.clone(), subscriptions);
        let node = graph.add_below(&[node], reader);

        // Right side: store each subscription and respond to it, and notify the subscribers of each changed row.
        let make = subscribers.receive();
        let node =
            graph.add_below(&[node], GraphNode::processor(&receive, make, own_stores.clone(), Vec::new()));
        let make = respond_to_subscription::<K, F, R>(right.open, self.keys.clone(), topic.clone());
        let node = graph.add_below(&[node], GraphNode::processor(&answer, make, no_stores(), right.stores));
        let (make, role) = subscribers.fan_out::<R>();
        let fan_out = GraphNode::processor(&fan_out, make, own_stores, Vec::new()).with_role(role);
        let fan_out = graph.add_below(&[other.place.node], fan_out);

        // A response goes through the response topic to the partition that its subscription came from.
        let produced = Produced::with(self.keys.clone(), responses.clone());
        let produced = produced.partitioned_if(|_, response: Option<&Response<R>>, _| response?.partition);
        let node = graph.add_below(&[node, fan_out], write_to(&response_sink, &response_topic, produced));
        let reader = read_from(&response_source, &response_topic, self.keys.clone(), responses);
        let node = graph.add_below(&[node], reader);

        // Left side again: join each response with its row, and put the result into a table.
        let make = resolve_with(left.open, self.values.clone(), join, retry, topic);
        let node = graph.add_below(&[node], GraphNode::processor(&resolve, make, no_stores(), left.stores));
        let table =
            Arc::new(TableSource::new(result_store, &materialized, self.keys.clone(), J::default_serde()));
        let mut last = GraphNode::processor(&result, table.make(), table.specs(), Vec::new());
        last.is_versioned = Some(materialized.history.is_some());
        let node = graph.add_below(&[node], last);

        // Each table must be co-partitioned with the internal topic that its side reads.
        let mut foreign = other.place.sources.clone();
        foreign.insert(source);
        graph.copartition(foreign);
        let mut sources = self.place.sources.clone();
        sources.insert(response_source);
        graph.copartition(sources.clone());
        drop(graph);

        let mut place = self.place.at(node, result);
        place.sources = sources;
        KTable::new(place, table, self.keys.clone(), J::default_serde())
    }

    /// Builds the node that sends subscriptions to the right side. `is_left` selects a left join. The returned role is
    /// the callback with which the graph tells the node that its input table is versioned.
    fn subscribe<F: 'static>(
        &self,
        foreign_keys: &SerdeRef<F>,
        foreign_key: ForeignKey<K, V, F>,
        is_left: bool,
        topic: String,
    ) -> (NodeFactory, Role) {
        let has_versioned_input = Arc::new(AtomicBool::new(false));
        let versions = has_versioned_input.clone();
        let (keys, values, foreign_keys) = (self.keys.clone(), self.values.clone(), foreign_keys.clone());
        let make: NodeFactory = Arc::new(move |setup| {
            let (keys, values) = (keys.clone(), values.clone());
            let (foreign_keys, foreign_key) = (foreign_keys.clone(), foreign_key.clone());
            let has_versioned_input = versions.load(Ordering::Relaxed);
            let topic = setup.topic(&topic);

            // These names are passed to the serdes as the topic of the hashed value, the foreign key and the primary
            // key.
            let [value_topic, foreign_key_topic, primary_key_topic] =
                ["vh", "fk", "pk"].map(|part| format!("{topic}-{part}"));
            Ok(step(move |context, flow| {
                let Some(key) = flow.key::<K>() else {
                    context.drop_record("it has no key");
                    return Ok(());
                };
                if has_versioned_input && !flow.is_latest {
                    context.drop_record("it is out of order in a versioned table");
                    return Ok(());
                }

                let (new, old) = (flow.value::<V>(), flow.old::<V>());
                let new_key = new.and_then(|value| foreign_key(key, value));
                let old_key = old.and_then(|value| foreign_key(key, value));

                // The hash of the left row comes back in the response, and shows whether the row has changed in the
                // meantime.
                let hash = match new {
                    Some(value) => Some(hash128(&values.serialize(&value_topic, value)?)),
                    None => None,
                };

                let bytes = |key: &Option<F>| {
                    key.as_ref().map(|key| foreign_keys.serialize(&foreign_key_topic, key)).transpose()
                };
                let foreign_key_changed = old_key.is_some() && bytes(&old_key)? != bytes(&new_key)?;
                if !is_left && new.is_some() && new_key.is_none() {
                    context.drop_record("its foreign key is null");
                }

                let primary = keys.serialize(&primary_key_topic, key)?;
                let partition = Some(context.state.record.partition);
                let mut send = |to: &Option<F>, instruction| {
                    let subscription = Subscription { hash, instruction, key: primary.clone(), partition };
                    context.forward(&flow.with_key(to.as_ref()).with_value(Some(&subscription)))
                };
                use Instruction::{Subscribe, SubscribeAndRespond, Unsubscribe, UnsubscribeAndRespond};

                // A left join has a result even without a right row or a foreign key, so it always asks for a
                // response.
                if is_left {
                    if new.is_none() && old.is_none() {
                        return Ok(());
                    }
                    if foreign_key_changed {
                        send(&old_key, Unsubscribe)?;
                    }
                    return send(&new_key, SubscribeAndRespond);
                }

                // In an inner join, `Subscribe` gets a response only if there is a right row. The instructions with
                // `AndRespond` always get one, which can delete the row's previous result.
                match (&new_key, &old_key) {
                    (Some(_), Some(_)) if foreign_key_changed => {
                        send(&old_key, Unsubscribe)?;
                        send(&new_key, SubscribeAndRespond)
                    }
                    (Some(_), _) => send(&new_key, Subscribe),
                    (None, Some(_)) => send(&old_key, UnsubscribeAndRespond),
                    (None, None) => Ok(()),
                }
            }))
        });

        let mark_versioned = Arc::new(move |_: &str| {
            has_versioned_input.store(true, Ordering::Relaxed);
        });
        (make, Role::Versioned(mark_versioned))
    }
}

/// The subscription store: the left rows that subscribe to each right row.
struct Subscribers<K, F> {
    store: StoreSpec,
    foreign_keys: SerdeRef<F>,
    keys: SerdeRef<K>,
    topic: String,
}

impl<K: 'static, F: 'static> Subscribers<K, F> {
    /// Builds the node that updates the subscription store.
    fn receive(&self) -> NodeFactory {
        let (name, foreign_keys, topic) =
            (self.store.name.clone(), self.foreign_keys.clone(), self.topic.clone());
        Arc::new(move |setup| {
            let (store, foreign_keys) = (setup.store(&name)?, foreign_keys.clone());
            let topic = setup.topic(&topic);
            let foreign_key_topic = format!("{topic}-fk");
            Ok(step(move |context, flow| {
                let Some(subscription) = flow.value::<Subscription>() else {
                    return Err("a subscription without a value".into());
                };

                // A row of a left join can have a null foreign key. Nothing is stored for it, but it still needs a
                // response.
                let Some(foreign_key) = flow.key::<F>() else {
                    if subscription.instruction == Instruction::SubscribeAndRespond {
                        return context.forward(flow);
                    }
                    context.drop_record("its foreign key is null");
                    return Ok(());
                };

                // The store key is the foreign key followed by the primary key, so that `fan_out` finds all
                // subscribers of a right row with one range scan.
                let mut store_key =
                    subscription_prefix(&foreign_keys.serialize(&foreign_key_topic, foreign_key)?);
                store_key.put_slice(&subscription.key);
                let is_subscribed = matches!(
                    subscription.instruction,
                    Instruction::Subscribe | Instruction::SubscribeAndRespond
                );
                let value =
                    is_subscribed.then(|| SubscriptionSerde.serialize(&topic, subscription)).transpose()?;
                let store = context.state.stores[store].key_value();
                store.put(&mut context.state.outbox, &store_key.into(), value, flow.timestamp)?;

                context.forward(flow)
            }))
        })
    }

    /// Builds the node that sends a response to every subscriber of a changed right row. The returned role is the
    /// callback with which the graph tells the node that its input table is versioned.
    fn fan_out<R: Clone + 'static>(&self) -> (NodeFactory, Role) {
        let (name, topic) = (self.store.name.clone(), self.topic.clone());
        let (foreign_keys, keys) = (self.foreign_keys.clone(), self.keys.clone());
        let has_versioned_input = Arc::new(AtomicBool::new(false));
        let versions = has_versioned_input.clone();
        let make: NodeFactory = Arc::new(move |setup| {
            let (store, foreign_keys, keys) = (setup.store(&name)?, foreign_keys.clone(), keys.clone());
            let topic = setup.topic(&topic);
            let [foreign_key_topic, primary_key_topic] = ["fk", "pk"].map(|part| format!("{topic}-{part}"));
            let has_versioned_input = versions.load(Ordering::Relaxed);
            Ok(step(move |context, flow| {
                let Some(key) = flow.key::<F>() else {
                    context.drop_record("it has no key");
                    return Ok(());
                };
                if has_versioned_input && !flow.is_latest {
                    context.drop_record("it is out of order in a versioned table");
                    return Ok(());
                }

                // All subscriptions to this foreign key share a prefix. The rest of a store key is the subscriber's
                // primary key.
                let prefix = subscription_prefix(&foreign_keys.serialize(&foreign_key_topic, key)?);
                let end = after_prefix(&prefix);
                let found = context.state.stores[store].key_value().range(&prefix, end.as_deref())?;
                for (store_key, subscription) in found {
                    let key = keys.deserialize(&primary_key_topic, &store_key.slice(prefix.len()..))?;
                    let Subscription { hash, partition, .. } =
                        SubscriptionSerde.deserialize(&topic, &subscription)?;
                    let response = Response { hash, value: flow.value::<R>().cloned(), partition };
                    context.forward(&flow.with_key(Some(&key)).with_value(Some(&response)))?;
                }
                Ok(())
            }))
        });

        let mark_versioned = Arc::new(move |_: &str| has_versioned_input.store(true, Ordering::Relaxed));
        (make, Role::Versioned(mark_versioned))
    }
}

/// Builds the node that responds to a new subscription with the current right row.
fn respond_to_subscription<K: 'static, F: 'static, R: 'static>(
    rows: OpenView<F, R>,
    keys: SerdeRef<K>,
    topic: String,
) -> NodeFactory {
    Arc::new(move |setup| {
        let (mut rows, keys) = (rows(setup)?, keys.clone());
        let primary_key_topic = format!("{}-pk", setup.topic(&topic));
        Ok(step(move |context, flow| {
            let Some(subscription) = flow.value::<Subscription>() else { return Ok(()) };
            let row = match flow.key::<F>() {
                Some(key) => rows(context, key, None)?,
                None => None,
            };
            let timestamp = row.as_ref().map_or(flow.timestamp, |(_, time)| flow.timestamp.max(*time));

            let value = match subscription.instruction {
                Instruction::Unsubscribe => return Ok(()),
                Instruction::Subscribe if row.is_none() => return Ok(()),
                Instruction::UnsubscribeAndRespond => None,
                Instruction::Subscribe | Instruction::SubscribeAndRespond => row.map(|(value, _)| value),
            };

            let response = Response { hash: subscription.hash, value, partition: subscription.partition };
            let key = keys.deserialize(&primary_key_topic, &subscription.key)?;
            context.forward(&flow.with_key(Some(&key)).with_value(Some(&response)).at(timestamp))
        }))
    })
}

/// What an inner join needs to subscribe again.
struct Retry<K, V, F> {
    foreign_key: ForeignKey<K, V, F>,
    keys: SerdeRef<K>,
    produced: Produced<F, Subscription>,
}

/// Builds the node that joins a response with its left row.
fn resolve_with<K: 'static, V: 'static, F: 'static, R: 'static, J: 'static>(
    rows: OpenView<K, V>,
    values: SerdeRef<V>,
    join: Join<V, R, J>,
    retry: Option<Retry<K, V, F>>,
    topic: String,
) -> NodeFactory {
    let retry = retry.map(Arc::new);
    Arc::new(move |setup| {
        let topic = setup.topic(&topic);
        let [value_topic, primary_key_topic] = ["vh", "pk"].map(|part| format!("{topic}-{part}"));
        // This sink is not in the topology, whose description must equal that of Kafka Streams.
        let sink =
            |retry: &Retry<K, V, F>| TopicSink::new(Arc::new(move |_, _| topic.clone()), &retry.produced);
        let retry = retry.as_deref().map(sink).zip(retry.clone());
        Ok(Box::new(Resolver {
            rows: rows(setup)?,
            values: values.clone(),
            join: join.clone(),
            retry,
            value_topic,
            primary_key_topic,
        }))
    })
}

type RetryWithSink<K, V, F> = (TopicSink<F, Subscription>, Arc<Retry<K, V, F>>);

/// The node that joins a response with the current left row, unless the response is stale.
struct Resolver<K, V, F, R, J> {
    rows: Getter<K, V>,
    values: SerdeRef<V>,
    join: Join<V, R, J>,
    retry: Option<RetryWithSink<K, V, F>>,
    /// The topic name that the serde of left values receives.
    value_topic: String,
    /// The topic name that the serde of primary keys receives.
    primary_key_topic: String,
}

impl<K: 'static, V: 'static, F: 'static, R: 'static, J: 'static> Resolver<K, V, F, R, J> {
    /// Returns the current left row of a key, and the row's hash.
    fn current_row(&mut self, context: &mut Context<'_>, key: &K) -> Result<(Option<V>, Hash), BoxError> {
        let row = (self.rows)(context, key, None)?.map(|(value, _)| value);
        let bytes = row.as_ref().map(|value| self.values.serialize(&self.value_topic, value)).transpose()?;
        Ok((row, bytes.map(|bytes| hash128(&bytes))))
    }
}

impl<K: 'static, V: 'static, F: 'static, R: 'static, J: 'static> Node for Resolver<K, V, F, R, J> {
    /// Joins a response with the current left row, unless the response is stale. `retry` is set only in an inner join.
    fn process(&mut self, context: &mut Context<'_>, flow: &Flow<'_>) -> Result<(), BoxError> {
        let (Some(key), Some(response)) = (flow.key::<K>(), flow.value::<Response<R>>()) else {
            return Err("a response without a key or a value".into());
        };

        let (row, hash) = self.current_row(context, key)?;
        if hash == response.hash {
            let joined = row.as_ref().and_then(|row| (self.join)(row, response.value.as_ref()));
            return context.forward(&flow.with_value(joined.as_ref()));
        }

        // The response is stale. Only an inner join that thereby misses the deletion of a result has more to do.
        context.drop_record("the left row has changed since the subscription");
        if response.value.is_some() || self.retry.is_none() {
            return Ok(());
        }

        // If the same row hashed differently each time, every response would be stale and cause another subscription.
        if self.current_row(context, key)?.1 != hash {
            return Err("a foreign-key join needs a serde that gives equal left values equal bytes".into());
        }

        let Some((sink, retry)) = &mut self.retry else { return Ok(()) };

        // If the row is gone or has no foreign key now, it has no result.
        let Some(foreign_key) = row.as_ref().and_then(|row| (retry.foreign_key)(key, row)) else {
            return context.forward(&flow.with_value(None::<&J>));
        };

        // Subscribe again instead of deleting the result. A deletion could be wrong, because the response to the
        // current row may already have arrived from another partition.
        let subscription = Subscription {
            hash,
            instruction: Instruction::SubscribeAndRespond,
            key: retry.keys.serialize(&self.primary_key_topic, key)?,
            partition: Some(context.state.record.partition),
        };
        sink.process(context, &flow.with_key(Some(&foreign_key)).with_value(Some(&subscription)))
    }
}

/// Creates a sink node that writes to an internal topic.
fn write_to<K: 'static, V: 'static>(name: &str, topic: &str, produced: Produced<K, V>) -> GraphNode {
    let (node, topic) = (name.to_owned(), topic.to_owned());
    let write = move |topology: &mut Topology, placement: &Placement| {
        let (name, produced) = (topic.clone(), produced.clone());
        let make: NodeFactory = Arc::new(move |setup| {
            let topic = setup.topic(&name);
            Ok(Box::new(TopicSink::new(Arc::new(move |_, _| topic.clone()), &produced)))
        });
        topology.add_sink(&node, Some(topic.clone()), &placement.parents, make)
    };
    GraphNode::new(name, Arc::new(write))
}

/// Creates a source node that reads an internal topic.
fn read_from<K: 'static, V: 'static>(
    name: &str,
    topic: &str,
    keys: SerdeRef<K>,
    values: SerdeRef<V>,
) -> GraphNode {
    let source = Arc::new(TopicSource { keys, values, times: TimestampExtractor::FailOnInvalid });
    let (node, topic) = (name.to_owned(), topic.to_owned());
    let write = move |topology: &mut Topology, _: &Placement| {
        topology.add_source(&node, Topics::Names(vec![topic.clone()]), source.clone(), None, false)
    };
    GraphNode::new(name, Arc::new(write))
}
