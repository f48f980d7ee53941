//! Turns the items of a file or stream into records. The first item decides what all of them are.

use client::Record;
use cluster_access::record_line;

use super::{Item, copies, dump};
use crate::records::filter::FieldPath;
use crate::records::partitioning::Partitioning;
use crate::records::{Destination, envelope};
use crate::{Error, Result};

/// What each item is.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    Value,
    /// A record of `consume --export`.
    Export,
    /// A record of `consume -o json`.
    Envelope,
    /// A record of another tool.
    Dump,
}

impl Form {
    pub(super) fn of(first: &[u8], has_key_field: bool, destination: &mut Destination<'_>) -> Self {
        let first = String::from_utf8_lossy(first);
        if record_line::is_line(&first) {
            Self::Export
        } else if has_key_field {
            Self::Value
        } else if envelope::is_line(&first) {
            Self::Envelope
        } else if dump::is_line(&first) && destination.options.choices[1].is_open() {
            destination.note("The input is read as records that kcat or rpk printed. --value-format json stores each as a value instead.");
            Self::Dump
        } else {
            Self::Value
        }
    }
}

pub(super) struct Import {
    pub(super) form: Form,
    key_field: Option<(FieldPath, String)>,
    /// What precedes an item's number in an error, such as `a.csv, line`.
    place: String,
    /// How the topic that the records come from is partitioned.
    source: Option<Partitioning>,
}

impl Import {
    pub(super) fn new(form: Form, key_field: Option<String>, place: String) -> Self {
        Self { form, key_field: key_field.map(|name| (FieldPath::parse(&name), name)), place, source: None }
    }

    /// Returns the records of the next items. An export must come all at once.
    pub(super) fn records(
        &mut self,
        destination: &mut Destination<'_>,
        items: &[Item],
    ) -> Result<Vec<Record>> {
        let at = |index: usize, error: Error| error.at(format!("{} {}", self.place, items[index].0));
        if self.form != Form::Value && self.key_field.is_some() {
            destination.note("The records have their own keys, so --key-field has no effect.");
        }
        let mut records = Vec::new();
        for (index, (_, item)) in items.iter().enumerate() {
            let record = match self.form {
                Form::Export => return copies::of_export(destination, items, &at),
                Form::Value => self.record_of_value(destination, item),
                Form::Envelope => copies::parse_envelope(destination, item),
                Form::Dump => dump::parse(destination, item),
            };
            records.push(record.map_err(|error| at(index, error))?);
        }
        if self.form == Form::Value {
            return Ok(records);
        }
        copies::admit_printed(destination, records, &mut self.source, &at)
    }

    fn record_of_value(&self, destination: &mut Destination<'_>, value: &[u8]) -> Result<Record> {
        let Some((path, name)) = &self.key_field else { return destination.record(None, Some(value)) };
        let key = key(value, path, name)?;
        if key.is_none() {
            destination.note("The key field of some records is empty, so they have no key.");
        }
        destination.record(key.as_deref().map(str::as_bytes), Some(value))
    }
}

/// Returns the text of a JSON object's field, or `None` if it is null.
fn key(value: &[u8], path: &FieldPath, name: &str) -> Result<Option<String>> {
    let no_object = || {
        Error::invalid(
            "it is not a JSON object, so it has no key field; a table needs --file with --file-type csv",
        )
    };
    let json = std::str::from_utf8(value).map_err(|_| no_object())?;
    let Some(raw) = path.find(json) else {
        let members = formats::codec::json::members(json).map_err(|_| no_object())?;
        let names: Vec<_> = members.iter().map(|(name, _)| &**name).collect();
        return Err(Error::invalid(format!("there is no field '{name}', only {}", names.join(", "))));
    };
    Ok(serde_json::from_str::<Option<String>>(raw).unwrap_or_else(|_| Some(raw.to_owned())))
}
