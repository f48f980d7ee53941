//! Warns of the parts of records that the inferred columns of an undeclared topic leave out.

use std::collections::BTreeSet;

use formats::codec::json::members;
use formats::schema_id::{Frame, SchemaId};

use super::RawRecord;
use crate::data::types::{Field, SqlType};
use crate::ksql::catalog::Source;
use crate::ksql::streaming_query::Place;
use crate::record_formats::json_column_inference::items;
use crate::record_formats::{Codec, Format, prefixed};

pub(super) struct Omissions {
    topic: String,
    format: Format,
    columns: Vec<Field>,
    used: Vec<bool>,
    /// Whether record keys are left out: the query reads whole rows, and no sampled record had a key.
    misses_keys: bool,
    checked_schemas: BTreeSet<SchemaId>,
}

impl Omissions {
    /// Returns `None` if the query reads no object as a whole. `used` starts with the columns of the value.
    pub(super) fn of(source: &Source, used: &[bool]) -> Option<Self> {
        let columns = source.is_undeclared.then(|| source.schema.values())?;
        let used = used[..columns.len()].to_vec();
        let reads_all = !used.contains(&false);
        (has_nested(&columns, &used) || reads_all).then(|| Self {
            topic: source.topic.clone(),
            format: source.value.format,
            columns,
            used,
            misses_keys: reads_all && source.key.format == Format::None,
            checked_schemas: BTreeSet::new(),
        })
    }

    /// Restricts the warnings for a view, whose columns are fixed: only a new field inside one of the columns changes
    /// a result.
    pub(super) fn within_columns(mut self) -> Option<Self> {
        let has_nested = has_nested(&self.columns, &self.used);
        // An extra unused entry stands for all top-level fields that are not columns, so that they are not reported.
        self.used.push(false);
        has_nested.then_some(Self { misses_keys: false, ..self })
    }

    fn report(&self, part: &str, record: &RawRecord<'_>) {
        let (topic, Place { partition, offset, .. }) = (&self.topic, &record.place);
        crate::expression::problem(format!(
            "{part} at {topic}-{partition} offset {offset} is not among the inferred columns: declare it with CREATE STREAM"
        ));
    }

    /// Warns of an omitted key, and of an omitted field of an Avro or Protobuf schema. Each writer schema is checked
    /// only once.
    pub(super) fn check_key_and_schema(&mut self, record: &RawRecord<'_>, codec: &dyn Codec) {
        if self.misses_keys && record.key.is_some() {
            self.report("the key", record);
        }
        let header = record.place.value_id_header();
        if matches!(self.format, Format::Avro | Format::Protobuf)
            && Frame::parse(record.value, header).is_ok_and(|frame| self.checked_schemas.insert(frame.id))
            && let Ok(value) = prefixed(codec, record.value, header)
            && let Some(name) = codec.omitted_field(&value, &self.used)
        {
            self.report(&format!("the field {name}"), record);
        }
    }

    pub(super) fn check_json(&self, record: &RawRecord<'_>) {
        let json = match self.format {
            Format::Json => Ok(&record.value[..]),
            Format::JsonSr => {
                Frame::parse(record.value, record.place.value_id_header()).map(|frame| frame.body())
            }
            _ => return,
        };
        if let Ok(Ok(text)) = json.map(std::str::from_utf8)
            && let Some(name) = omitted_member(text.trim_start_matches('\u{feff}'), &self.columns, &self.used)
        {
            self.report(&format!("the field {name}"), record);
        }
    }
}

pub(super) fn is_nested(kind: &SqlType) -> bool {
    matches!(kind, SqlType::Array(_) | SqlType::Struct(_))
}

fn has_nested(columns: &[Field], used: &[bool]) -> bool {
    columns.iter().zip(used).any(|(column, is_used)| *is_used && is_nested(&column.kind))
}

/// Returns the path of the first member of a JSON object that `fields` lack. Fields beyond the end of `used` count as
/// used.
fn omitted_member(object: &str, fields: &[Field], used: &[bool]) -> Option<String> {
    members(object).ok()?.into_iter().enumerate().find_map(|(position, (name, value))| {
        let mut places = (position..fields.len()).chain(0..position.min(fields.len()));
        match places.find(|place| fields[*place].name.eq_ignore_ascii_case(&name)) {
            Some(place) if used.get(place) == Some(&false) => None,
            Some(place) => {
                omitted_part(value.get(), &fields[place].kind).map(|inner| format!("{name}.{inner}"))
            }
            None => (value.get() != "null" && !used.contains(&false)).then(|| name.into_owned()),
        }
    })
}

fn omitted_part(raw: &str, kind: &SqlType) -> Option<String> {
    match kind {
        SqlType::Array(item) if is_nested(item) => {
            items(raw).into_iter().find_map(|element| omitted_part(element.get(), item))
        }
        SqlType::Struct(fields) => omitted_member(raw, fields, &[]),
        _ => None,
    }
}
