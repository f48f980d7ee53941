//! Puts the schema id of an inserted key where the topic's other keys have theirs: in a prefix or in a header. A
//! prefix is part of a key's bytes, so it decides the partition, and which records compaction takes for the same key.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use base::sync::Mutex;
use client::Record;
use formats::schema_id::{Frame, Part};
use registry::Kind;

use crate::error::{Error, Result};
use crate::ksql::catalog::Source;
use crate::server::Server;
use crate::server::topic_scan::TopicScan;

/// This many offsets are read at the end of each partition. Some may be transaction markers.
const SAMPLE_OFFSETS: i64 = 10;
const SAMPLE_TIMEOUT: Duration = Duration::from_secs(10);
const SAMPLE_AGE_MAX: Duration = Duration::from_secs(10);

/// Where a key has its schema id.
#[derive(Clone, Copy)]
pub(crate) enum KeyFraming {
    /// In a prefix, if the format has schema ids.
    AsSerialized,
    Header(Kind),
}

impl KeyFraming {
    /// Moves the schema id of the record's key from its prefix to a header, if this framing asks for that.
    pub(crate) fn apply(self, mut record: Record) -> Result<Record> {
        let (Self::Header(kind), Some(key)) = (self, &mut record.key) else { return Ok(record) };
        let body = Frame::parse(key, None).and_then(|frame| match kind {
            Kind::Protobuf => frame.protobuf().map(|(_, message)| message),
            Kind::Avro | Kind::Json => Ok(frame.body()),
        });
        let body = body.map_err(|error| Error::statement(error.to_string()))?;
        let prefix_length = key.len() - body.len();
        let prefix = key.split_to(prefix_length);
        Ok(record.header(Part::Key.header_name(), prefix))
    }
}

struct Sample {
    taken_at: Instant,
    has_header: bool,
}

/// The recent samples by topic, so that a script of INSERT statements does not read the topic for each statement.
#[derive(Default)]
pub(crate) struct KeySamples(Mutex<HashMap<String, Sample>>);

impl KeySamples {
    fn has_header(&self, topic: &str) -> Option<bool> {
        let mut samples = self.0.lock();
        samples.retain(|_, sample| sample.taken_at.elapsed() < SAMPLE_AGE_MAX);
        samples.get(topic).map(|sample| sample.has_header)
    }
}

impl Server {
    pub(crate) async fn key_framing(&self, target: &Source) -> KeyFraming {
        let Some(kind) = target.key.format.registers() else { return KeyFraming::AsSerialized };
        if self.has_key_headers(&target.topic).await {
            KeyFraming::Header(kind)
        } else {
            KeyFraming::AsSerialized
        }
    }

    /// Whether the last records of a topic have the schema id of their key in a header.
    async fn has_key_headers(&self, topic: &str) -> bool {
        if let Some(known) = self.0.key_samples.has_header(topic) {
            return known;
        }

        let found = tokio::time::timeout(SAMPLE_TIMEOUT, self.find_key_header(topic)).await;
        let found = found.unwrap_or_else(|elapsed| Err(Error::server(elapsed.to_string())));
        // The server may be allowed to write a topic that it cannot read.
        let has_header = found.unwrap_or_else(|error| {
            tracing::warn!(
                topic,
                error = error.message,
                "cannot read the topic, so inserted keys get a schema id prefix"
            );
            false
        });

        self.0.key_samples.0.lock().insert(topic.to_owned(), Sample { taken_at: Instant::now(), has_header });
        has_header
    }

    async fn find_key_header(&self, topic: &str) -> Result<bool> {
        let mut scan = TopicScan::connect(self, &Arc::default()).await?;
        let mut ranges = scan.ranges(topic, &(0..=i64::MAX), 0).await?;
        for range in ranges.values_mut() {
            range.start = range.start.max(range.end - SAMPLE_OFFSETS);
        }
        scan.add(ranges)?;
        while let Some(records) = scan.next().await? {
            if records.iter().any(|record| Part::Key.consumed_header(&record.headers).is_some()) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
