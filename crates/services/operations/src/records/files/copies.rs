//! Imports whole records: an export, or the output of `consume -o json` or of another tool.

use std::collections::HashMap;

use client::{Record, RecordHeader};
use cluster_access::record_line;
use serde_json::Value as Json;

use super::Item;
use crate::records::encode::Printed;
use crate::records::frame::{Parts, header_name, part_name};
use crate::records::partitioning::Partitioning;
use crate::records::portable_schemas::Importer;
use crate::records::{Destination, Format, envelope};
use crate::{Error, Result};

/// Adds the place of the record with this index to an error.
pub(super) type Locate<'a> = &'a dyn Fn(usize, Error) -> Error;

/// Returns the records of an export, admitted to the destination. Unless this is a dry run, the export's schemas are
/// registered. `at` adds the place of a line to an error.
pub(super) fn of_export(
    destination: &mut Destination<'_>,
    lines: &[Item],
    at: Locate<'_>,
) -> Result<Vec<Record>> {
    if !destination.options.choices.iter().all(|choice| choice.is_open()) && destination.options.key.is_none()
    {
        destination.note("An export is written with its own bytes, so the chosen formats have no effect.");
    }

    let (mut importer, mut records, mut count) = (Importer::default(), Vec::new(), None);
    for (index, (_, text)) in lines.iter().enumerate() {
        let line: Json =
            serde_json::from_slice(text).map_err(|error| at(index, Error::invalid(error.to_string())))?;
        let record = record_line::record_of(&destination.topic, &line).map_err(|error| at(index, error))?;
        if !destination.options.raw {
            importer.add(&line, &record).map_err(|error| at(index, error))?;
        }

        // A line may state how many partitions the source topic had.
        count = count
            .max(line["partitions"].as_u64().and_then(|count| u16::try_from(count).ok()).map(usize::from));
        records.push(record);
    }

    // `source` is how the exported topic was partitioned, and `check` keeps only the schemas that will be registered.
    // `times` is set only if a key is in several partitions, and `in_order` then merges the partitions by time.
    let source = source_partitioning(&records, count, destination);
    importer.check(destination)?;
    let times = merge_times(&records);
    // The records are admitted once before the schemas are registered, so that a refused file registers nothing.
    if importer.has_schemas() && !destination.options.is_dry_run {
        admit(destination, records.iter().cloned(), &source, at)?;
        importer.register(destination, &mut records)?;
    }
    Ok(in_order(admit(destination, records.into_iter(), &source, at)?, times))
}

/// If a key is in several partitions, returns a time for each record by which to merge the partitions. The times never
/// decrease within a partition.
fn merge_times(records: &[Record]) -> Option<Vec<Option<i64>>> {
    let (mut first_partitions, mut latest) = (HashMap::new(), HashMap::new());
    let is_split = records.iter().any(|record| {
        record.key.is_some()
            && *first_partitions.entry(record.key.as_deref()).or_insert(record.partition) != record.partition
    });
    let time = |record: &Record| {
        let time = latest.entry(record.partition).or_insert(record.timestamp);
        *time = record.timestamp.max(*time);
        *time
    };
    is_split.then(|| records.iter().map(time).collect())
}

fn in_order(records: Vec<Record>, times: Option<Vec<Option<i64>>>) -> Vec<Record> {
    let Some(times) = times else { return records };
    let mut timed: Vec<_> = times.into_iter().zip(records).collect();
    timed.sort_by_key(|(time, _)| *time);
    timed.into_iter().map(|(_, record)| record).collect()
}

/// Admits records that may have been edited. The first batch of an input decides `source`, so that each key goes to one partition.
pub(super) fn admit_printed(
    destination: &mut Destination<'_>,
    records: Vec<Record>,
    source: &mut Option<Partitioning>,
    at: Locate<'_>,
) -> Result<Vec<Record>> {
    let mut keys = records.iter().filter_map(|record| record.key.as_ref().zip(record.partition));
    if source.as_ref().is_some_and(|source| keys.any(|(key, index)| source.find(key) != index.0)) {
        destination.note("The start of the input did not show how its keys are partitioned. --file - reads all of it first, and merges the partitions of a key by time.");
    }
    let source = &*source.get_or_insert_with(|| source_partitioning(&records, None, destination));
    let times = merge_times(&records);

    let mut admit = |mut record: Record| {
        // Printed records keep their timestamps only if the user has made a choice about timestamps.
        record.timestamp = record.timestamp.filter(|_| destination.options.timestamps.is_some());
        // A key may have been edited, so its partition counts only if the topic has or would have put it there.
        if let Some((key, index)) = record.key.as_ref().zip(record.partition) {
            let own = &destination.partitioning;
            if own.seen_in(key).contains(&index.0) || own.earlier_partition(key) == Some(index.0) {
                destination.check_outline(&record);
                return destination.admit(record);
            }
            // If no hash explains the source and the topic has no keys, the record's own partition is the only
            // evidence, and is kept.
            if own.has_keys() || source.partitioner.is_some() {
                record.partition = None;
            }
        }
        destination.admit_copy(record, source)
    };

    let admitted = records
        .into_iter()
        .enumerate()
        .map(|(index, record)| admit(record).map_err(|error| at(index, error)));
    Ok(in_order(admitted.collect::<Result<_>>()?, times))
}

fn admit(
    destination: &mut Destination<'_>,
    records: impl Iterator<Item = Record>,
    source: &Partitioning,
    at: Locate<'_>,
) -> Result<Vec<Record>> {
    destination.restart_count();
    records
        .enumerate()
        .map(|(index, record)| destination.admit_copy(record, source).map_err(|error| at(index, error)))
        .collect()
}

/// Infers how the records' source topic was partitioned. If its number of partitions is unknown, it is taken to be the
/// destination's if the keys agree, or else the least possible.
fn source_partitioning(
    records: &[Record],
    count: Option<usize>,
    destination: &Destination<'_>,
) -> Partitioning {
    let keys = || records.iter().rev().filter_map(|record| Some((record.key.as_ref()?, record.partition?.0)));
    let least = records
        .iter()
        .filter_map(|record| u16::try_from(record.partition?.0).ok())
        .max()
        .map_or(1, |last| usize::from(last) + 1);
    let alike = Partitioning::infer(keys(), destination.partitioning.count);
    match count {
        None if alike.count >= least && !alike.has_grown => alike,
        _ => Partitioning::infer(keys(), count.unwrap_or(0).max(least)),
    }
}

/// Parses a line of `consume -o json` into a record, and encodes its key and value for the destination.
pub(super) fn parse_envelope(destination: &mut Destination<'_>, line: &[u8]) -> Result<Record> {
    let invalid = || Error::invalid("it is not a record as `consume -o json` prints it");
    let text = std::str::from_utf8(line).map_err(|_| invalid())?;
    let members = formats::codec::json::members(text).map_err(|_| invalid())?;
    let raw = |name: &str| members.iter().find(|(own, _)| own == name).map(|(_, raw)| raw.get());
    let field =
        |name: &str| raw(name).and_then(|raw| serde_json::from_str::<Json>(raw).ok()).unwrap_or_default();

    let mut record = Record::new(destination.topic.clone());
    record.partition =
        field("partition").as_i64().and_then(|index| i32::try_from(index).ok()).map(Into::into);
    record.timestamp = field("timestamp").as_i64().filter(|time| *time >= 0);
    for header in field("headers").as_array().ok_or_else(invalid)? {
        let format: Format = header["format"].as_str().unwrap_or("text").parse()?;
        let value = Some(&header["value"])
            .filter(|value| !value.is_null())
            .map(|value| format.encode(value.as_str().ok_or_else(invalid)?));
        record.headers.push(RecordHeader {
            key: header["key"].as_str().ok_or_else(invalid)?.to_owned().into(),
            value: value.transpose()?,
        });
    }

    for is_key in [true, false] {
        let about = |name: &str| field(&format!("{}_{name}", part_name(is_key)));
        let (json, format) = (
            raw(part_name(is_key)).ok_or_else(invalid)?,
            about("format").as_str().unwrap_or("auto").parse()?,
        );

        // The field `key_text` or `value_text` has the exact text. It is used unless the embedded JSON has been edited
        // since.
        let text = match about("text") {
            Json::String(exact) if envelope::on_one_line(&exact) == json => exact,
            _ if json == "null" => continue,
            _ if matches!(format, Format::Json | Format::Registry) => json.to_owned(),
            _ => serde_json::from_str(json).unwrap_or_else(|_| json.to_owned()),
        };
        let id = about("schema_id").as_i64().and_then(|id| id.try_into().ok());
        let printed = Printed { format, schema_id: id, type_name: about("type").as_str().map(str::to_owned) };
        let mut encoded = destination.encode(is_key, text.as_bytes(), printed)?;

        // Bytes in hexadecimal or Base64 are not encoded again, so they keep the header with their schema id.
        if matches!(format, Format::Hex | Format::Base64) {
            encoded.header = record.last_header(header_name(is_key));
        }
        encoded.put(&mut record, is_key);
    }
    Ok(record)
}
