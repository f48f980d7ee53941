//! The node that turns the changes of a table into a stream, through the record cache if the application has one.

use std::time::{Duration, Instant};

use bytes::Bytes;
use client::{Record, RecordHeader};

use crate::error::BoxError;
use crate::processor_node::{Context, Flow, Node, erase};
use crate::record_cache::RecordCache;
use crate::serdes::{SerdeRef, from_bytes, to_bytes};
use crate::task::{Current, Resource};

/// The time that a commit should need to forward the records of one cache.
const FLUSH_TIME: Duration = Duration::from_millis(100);

/// A cache may always hold this many records, also before the time to forward one is known.
const RECORDS_MIN: usize = 8;

pub(super) struct ToStream<K, V> {
    pub(super) keys: SerdeRef<K>,
    pub(super) values: SerdeRef<V>,
    /// The topic name passed to serdes.
    pub(super) topic: std::sync::Arc<str>,
    /// False for a versioned table, all of whose updates must be forwarded.
    pub(super) is_cacheable: bool,
    /// The cached updates, each with the input record that caused it. Errors are attributed to that input record.
    pub(super) cache: RecordCache<Current>,
    /// The recent time to forward a cached record.
    pub(super) forward_time: Option<Duration>,
}

impl<K: 'static, V: 'static> ToStream<K, V> {
    /// Returns whether a commit would take too long to empty the cache.
    fn is_too_slow(&self) -> bool {
        let records = self.cache.len();
        records > RECORDS_MIN
            && self.forward_time.is_none_or(|time| time.mul_f64(records as f64) > FLUSH_TIME)
    }

    /// Forwards cached records until the cache fits into `limit` bytes and a commit could empty it in time.
    fn evict(&mut self, context: &mut Context<'_>, limit: usize) -> Result<(), BoxError> {
        while let Some((record, cause)) = self.cache.evict(if self.is_too_slow() { 0 } else { limit }) {
            let began = Instant::now();
            let key = from_bytes(&*self.keys, &self.topic, record.key.as_ref())?;
            let value = from_bytes(&*self.values, &self.topic, record.value.as_ref())?;
            let timestamp = record.timestamp.unwrap_or(0);

            // While the update is forwarded, the input record that caused it is the task's current record.
            let current = std::mem::replace(&mut context.state.record, cause);
            let forwarded = context.forward(&Flow {
                key: erase(key.as_ref()),
                value: erase(value.as_ref()),
                old: None,
                is_latest: true,
                timestamp,
                headers: &record.headers,
            });
            context.state.record = current;
            forwarded?;

            // The estimate at most doubles per record, so that one preemption of the thread does not empty the cache.
            let estimate_max =
                self.forward_time.map_or(Duration::MAX, |time| time * 2 + Duration::from_micros(1));
            self.forward_time = Some(estimate_max.min(began.elapsed()));
        }
        Ok(())
    }
}

impl<K: 'static, V: 'static> Node for ToStream<K, V> {
    fn start(&mut self, context: &mut Context<'_>) -> Result<(), BoxError> {
        // Updates are not cached if a downstream node has a store or makes async calls. A delayed update would see
        // later state in the store, and a commit would have to wait for the update's call.
        let needs_every_record_in_time = |node: usize| {
            context.plan.resources[node].iter().any(|resource| matches!(resource, Resource::Store(_)))
                || context.nodes[node].as_ref().is_some_and(|node| node.concurrency().is_some())
        };
        self.is_cacheable &=
            !context.plan.descendants(context.node, |_| false).into_iter().any(needs_every_record_in_time);
        Ok(())
    }

    fn process(&mut self, context: &mut Context<'_>, flow: &Flow<'_>) -> Result<(), BoxError> {
        let limit = context.state.output_cache_bytes;
        if limit == 0 || !self.is_cacheable {
            return context.forward(&flow.with_value(flow.value::<V>()));
        }

        let mut record = Record::new(self.topic.clone());
        record.key = to_bytes(&*self.keys, &self.topic, flow.key::<K>())?;
        record.value = to_bytes(&*self.values, &self.topic, flow.value::<V>())?;
        (record.timestamp, record.headers) = (Some(flow.timestamp), flow.headers.to_vec());

        // The input record is needed only for error handling. Its bytes are copied, so that the cache does not keep
        // whole fetch responses in memory.
        let (errors, mut cause) = (&context.state.errors, context.state.record.clone());
        let is_needed = errors.handler.is_some() || errors.dead_letter_topic.is_some();
        for bytes in [&mut cause.key, &mut cause.value] {
            *bytes = bytes.as_deref().filter(|_| is_needed).map(Bytes::copy_from_slice);
        }
        let copy = |header: &RecordHeader| RecordHeader {
            key: Bytes::copy_from_slice(&header.key),
            value: header.value.as_deref().map(Bytes::copy_from_slice),
        };
        let headers = cause.original_headers.take().filter(|_| is_needed);
        cause.original_headers = headers.map(|headers| headers.iter().map(copy).collect());

        self.cache.put(record, cause);
        self.evict(context, limit)
    }

    fn flush(&mut self, context: &mut Context<'_>) -> Result<(), BoxError> {
        self.evict(context, 0)
    }
}
