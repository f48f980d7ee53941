//! Reads the records that a broker appends to `__consumer_offsets` and `__transaction_state` for a scenario.
//!
//! Invariant: only a record's offset and timestamp are omitted. A record whose bytes differ from the
//! canonical encoding of its fields is flagged.

use base::error_code::ErrorCode;
use base::uuid::Uuid;
use bytes::{Buf, Bytes};
use protocol::api::ApiKey;
use protocol::coordinator_record::{CoordinatorLog, CoordinatorRecord};
use protocol::json::{bytes_to_json, json_to_bytes};
use protocol::messages::describe_transactions_request::DescribeTransactionsRequest;
use protocol::messages::describe_transactions_response::DescribeTransactionsResponse;
use protocol::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic};
use protocol::messages::fetch_response::FetchResponse;
use protocol::messages::find_coordinator_request::FindCoordinatorRequest;
use protocol::messages::find_coordinator_response::FindCoordinatorResponse;
use protocol::messages::heartbeat_request::HeartbeatRequest;
use protocol::messages::heartbeat_response::HeartbeatResponse;
use protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use protocol::messages::list_offsets_response::ListOffsetsResponse;
use protocol::schema::Schema;
use serde_json::Value;
use wire::batch::Batch;
use wire::compress::Decompressors;
use wire::output::Output;
use wire::reader::Reader;
use wire::record::{Record, Records};

use crate::message::{Form, show};
use crate::names::Names;
use crate::notation;
use crate::player::call;
use crate::site::{ConnectionId, Site};
use crate::topics;

/// Returns the internal topic of a coordinator log.
pub fn topic(log: CoordinatorLog) -> &'static str {
    match log {
        CoordinatorLog::Group => "__consumer_offsets",
        CoordinatorLog::Transaction => "__transaction_state",
        CoordinatorLog::Share => "__share_group_state",
    }
}

/// The maximum decompressed size of a batch.
const LIMIT: usize = 1 << 20;

/// A reader of a coordinator log, with its position in each partition.
pub struct Offsets {
    log: CoordinatorLog,
    group: String,
    positions: Vec<i64>,
}

impl Offsets {
    /// Starts at the current end of every partition of a log, and also returns the topic id. `group` is the
    /// prefix of the group ids or transactional ids to report.
    ///
    /// # Errors
    /// The broker's coordinator does not become available.
    pub fn open<S: Site>(
        site: &mut S,
        own: ConnectionId,
        log: CoordinatorLog,
        group: &str,
    ) -> Result<(Self, Uuid), String> {
        let topic_name = topic(log);
        let key_type = i8::from(log == CoordinatorLog::Transaction);
        let request =
            FindCoordinatorRequest { key: group.to_owned(), key_type, ..FindCoordinatorRequest::default() };
        // The first FindCoordinator creates the topic, and its coordinators then need time to load.
        until_it_is_there(site, |site| {
            let response: FindCoordinatorResponse = call(site, own, (ApiKey::FIND_COORDINATOR, 3), &request)?;
            Ok(response.error_code)
        })?;
        let topic = topics::wait_for(site, own, topic_name)?;
        let count = topic.partitions.len();
        until_it_is_there(site, |site| look(site, own, log, group))?;
        let partitions = (0..count).map(|index| ListOffsetsPartition {
            partition_index: index as i32,
            timestamp: -1,
            ..ListOffsetsPartition::default()
        });
        let topics = vec![ListOffsetsTopic { name: topic_name.to_owned(), partitions: partitions.collect() }];
        let request = ListOffsetsRequest { replica_id: -1, topics, ..ListOffsetsRequest::default() };
        let mut positions = vec![0; count];
        until_it_is_there(site, |site| {
            let response: ListOffsetsResponse = call(site, own, (ApiKey::LIST_OFFSETS, 5), &request)?;
            for partition in response.topics.iter().flat_map(|topic| &topic.partitions) {
                positions[partition.partition_index as usize] = partition.offset;
                if !partition.error_code.is_none() {
                    return Ok(partition.error_code);
                }
            }
            Ok(ErrorCode::NONE)
        })?;
        Ok((Self { log, group: group.to_owned(), positions }, topic.topic_id))
    }

    /// Returns the records appended since the last call, sorted by group and in log order within each.
    ///
    /// # Errors
    /// They cannot be fetched or decoded.
    pub fn read<S: Site>(&mut self, site: &mut S, own: ConnectionId) -> Result<Vec<Written>, String> {
        let mut written = Vec::new();
        while self.read_some(site, own, &mut written)? {}
        written.sort_by(|a, b| a.group().cmp(b.group()));
        Ok(written)
    }

    /// Fetches once. Returns whether there were any records.
    fn read_some<S: Site>(
        &mut self,
        site: &mut S,
        own: ConnectionId,
        written: &mut Vec<Written>,
    ) -> Result<bool, String> {
        let partitions = self.positions.iter().enumerate().map(|(index, position)| FetchPartition {
            partition: index as i32,
            fetch_offset: *position,
            partition_max_bytes: 1 << 20,
            ..FetchPartition::default()
        });
        let name = topic(self.log);
        let topic =
            FetchTopic { topic: name.to_owned(), partitions: partitions.collect(), ..FetchTopic::default() };
        let request = FetchRequest { topics: vec![topic], max_bytes: 1 << 24, ..FetchRequest::default() };
        let response: FetchResponse = call(site, own, (ApiKey::FETCH, 12), &request)?;
        let mut any = false;
        for partition in response.responses.into_iter().flat_map(|topic| topic.partitions) {
            if !partition.error_code.is_none() {
                return Err(format!("{name}-{}: {}", partition.partition_index, partition.error_code));
            }
            let position = &mut self.positions[partition.partition_index as usize];
            let Some(records) = partition.records else { continue };
            let bytes = records.to_bytes().map_err(|error| error.to_string())?;
            for record in read_batches(bytes)? {
                *position = record.offset.0 + 1;
                any = true;
                let of_scenario = Written::of(self.log, &record);
                written.extend(of_scenario.filter(|record| record.group().starts_with(&self.group)));
            }
        }
        Ok(any)
    }
}

/// Probes the coordinator of the group or transactional id, and returns its error code.
fn look<S: Site>(
    site: &mut S,
    own: ConnectionId,
    log: CoordinatorLog,
    group: &str,
) -> Result<ErrorCode, String> {
    if log == CoordinatorLog::Transaction {
        let request = DescribeTransactionsRequest { transactional_ids: vec![group.to_owned()] };
        let response: DescribeTransactionsResponse =
            call(site, own, (ApiKey::DESCRIBE_TRANSACTIONS, 0), &request)?;
        return Ok(response.transaction_states.first().map_or(ErrorCode::NONE, |state| state.error_code));
    }
    let request = HeartbeatRequest { group_id: group.to_owned(), ..HeartbeatRequest::default() };
    let response: HeartbeatResponse = call(site, own, (ApiKey::HEARTBEAT, 3), &request)?;
    Ok(response.error_code)
}

/// Retries a request while it returns a retriable error.
fn until_it_is_there<S: Site>(
    site: &mut S,
    mut ask: impl FnMut(&mut S) -> Result<ErrorCode, String>,
) -> Result<(), String> {
    for _ in 0..600 {
        if !ask(site)?.retriable() {
            return Ok(());
        }
        site.pass(100)?;
    }
    Err("the coordinator did not become available".to_owned())
}

fn read_batches(mut bytes: Bytes) -> Result<Vec<Record>, String> {
    let mut decompressors = Decompressors::new();
    let mut all = Vec::new();
    // The last batch may be cut off.
    while let Ok(batch) = Batch::parse(&bytes) {
        let records = Records::new(&bytes, &mut decompressors, LIMIT).map_err(|error| error.to_string())?;
        for record in records {
            all.push(record.map_err(|error| error.to_string())?);
        }
        let size = batch.size();
        bytes.advance(size);
    }
    Ok(all)
}

/// Renders one line per record. Consecutive records of one type are sorted, because Apache Kafka takes their
/// order from a hash map.
pub fn show_all(written: &[Written], names: &mut Names) -> Vec<String> {
    let mut lines = Vec::new();
    for run in written.chunk_by(|a, b| a.group() == b.group() && a.kind.record_type == b.kind.record_type) {
        let mut run: Vec<String> = run.iter().map(|record| record.show(names)).collect();
        run.sort();
        lines.extend(run);
    }
    lines
}

/// A decoded coordinator record.
pub struct Written {
    kind: &'static CoordinatorRecord,
    key: Value,
    /// The value and its version; `None` for a tombstone.
    value: Option<(i16, Value)>,
    /// Whether encoding the fields reproduces the record's bytes.
    is_canonical: bool,
}

impl Written {
    /// Decodes a record. Returns `None` if it is not a coordinator record, such as a control record.
    fn of(log: CoordinatorLog, record: &Record) -> Option<Self> {
        let (record_type, key_bytes) = versioned(record.key.as_ref()?)?;
        let kind = CoordinatorRecord::find(log, record_type)?;
        let (key, is_key_canonical) = open(kind.key, 0, key_bytes)?;
        let (value, is_canonical) = match &record.value {
            None => (None, true),
            Some(value) => {
                let (version, bytes) = versioned(value)?;
                let (value, is_canonical) = open(kind.value, version, bytes)?;
                (Some((version, value)), is_canonical)
            }
        };
        Some(Self { kind, key, value, is_canonical: is_canonical && is_key_canonical })
    }

    fn group(&self) -> &str {
        let names = ["group", "groupId", "transactionalId"];
        let named = names.iter().find_map(|name| self.key.get(name));
        named.and_then(Value::as_str).unwrap_or_default()
    }

    /// Renders the record as a line: its type, its key unless that is only the scenario's group id, and its
    /// value.
    fn show(&self, names: &mut Names) -> String {
        let mut line = self.kind.key.name.trim_end_matches("Key").to_owned();
        let mut key = show(self.kind.key, 0, &self.key, names).fields;
        key.retain(|name, value| {
            !(name.starts_with("group") || name == "transactionalId") || value != "$group"
        });
        if !key.is_empty() {
            line.push_str(&format!(" {{{}}}", notation::fields(&key)));
        }
        match &self.value {
            None => line.push_str(" is gone"),
            Some((version, value)) => {
                let Form { fields, .. } = show(self.kind.value, *version, value, names);
                line.push_str(&format!(" v{version} {}", notation::fields(&fields)));
            }
        }
        if !self.is_canonical {
            line.push_str(" in bytes that do not follow from that");
        }
        line.trim_end().to_owned()
    }
}

fn versioned(bytes: &Bytes) -> Option<(i16, Bytes)> {
    let version = bytes.first_chunk().map(|version| i16::from_be_bytes(*version))?;
    Some((version, bytes.slice(2..)))
}

fn open(schema: &Schema, version: i16, bytes: Bytes) -> Option<(Value, bool)> {
    let value = bytes_to_json(schema, version, &mut Reader::new(bytes.clone())).ok()?;
    let mut out = Output::new();
    json_to_bytes(schema, version, &value, &mut out).ok()?;
    Some((value, out.to_bytes().ok()? == bytes))
}
