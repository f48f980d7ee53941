//! The node that turns the changes of a table into a stream, through the record cache if the application has one.

use client::Record;

use crate::error::BoxError;
use crate::processor_node::{Context, Flow, Node, erase};
use crate::record_cache::RecordCache;
use crate::serdes::{SerdeRef, from_bytes, to_bytes};

pub(super) struct ToStream<K, V> {
    pub(super) keys: SerdeRef<K>,
    pub(super) values: SerdeRef<V>,
    /// The topic name passed to serdes.
    pub(super) topic: std::sync::Arc<str>,
    /// False for a versioned table, all of whose updates must be forwarded.
    pub(super) is_cacheable: bool,
    pub(super) cache: RecordCache,
}

impl<K: 'static, V: 'static> ToStream<K, V> {
    fn evict(&mut self, context: &mut Context<'_>, limit: usize) -> Result<(), BoxError> {
        while let Some(record) = self.cache.evict(limit) {
            let key = from_bytes(&*self.keys, &self.topic, record.key.as_ref())?;
            let value = from_bytes(&*self.values, &self.topic, record.value.as_ref())?;
            let timestamp = record.timestamp.unwrap_or(0);
            context.forward(&Flow {
                key: erase(key.as_ref()),
                value: erase(value.as_ref()),
                old: None,
                is_latest: true,
                timestamp,
                headers: &record.headers,
            })?;
        }
        Ok(())
    }
}

impl<K: 'static, V: 'static> Node for ToStream<K, V> {
    fn process(&mut self, context: &mut Context<'_>, flow: &Flow<'_>) -> Result<(), BoxError> {
        let limit = context.state.output_cache_bytes;
        if limit == 0 || !self.is_cacheable {
            return context.forward(&flow.with_value(flow.value::<V>()));
        }
        let mut record = Record::new(self.topic.clone());
        record.key = to_bytes(&*self.keys, &self.topic, flow.key::<K>())?;
        record.value = to_bytes(&*self.values, &self.topic, flow.value::<V>())?;
        (record.timestamp, record.headers) = (Some(flow.timestamp), flow.headers.to_vec());
        self.cache.put(record);
        self.evict(context, limit)
    }

    fn flush(&mut self, context: &mut Context<'_>) -> Result<(), BoxError> {
        self.evict(context, 0)
    }
}
