//! The types that the user or the topic gives the columns of a table.

use std::collections::BTreeMap;

use formats::data::types::SqlType;
use serde_json::{Map, Value as Json};

use crate::records::Destination;
use crate::{Error, Result};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ColumnType {
    Text,
    Number,
    Boolean,
    /// A date, written as text. A number is doubtful, because it could count days from any date.
    Date,
    /// Text, or a number since the epoch in a unit with this many decimal places of a second.
    Timestamp(u32),
}

/// What gives a column its type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TypeSource {
    User,
    Schema,
    /// The topic's JSON values.
    Sample,
}

/// The types of some columns.
#[derive(Clone, Debug, Default)]
pub struct ColumnTypes {
    chosen: Vec<(String, ColumnType)>,
    of_schema: BTreeMap<String, ColumnType>,
    of_sample: BTreeMap<String, ColumnType>,
}

/// Normalizes a name, so that columns match regardless of case and underscores, as a schema's fields do.
fn fold(name: &str) -> String {
    name.trim().replace('_', "").to_lowercase()
}

impl ColumnTypes {
    /// Gives a column the type `text`, `number` or `boolean`.
    ///
    /// # Errors
    /// Another type.
    pub fn set(&mut self, column: &str, kind: &str) -> Result<()> {
        let kind = match &*fold(kind) {
            "text" | "string" => ColumnType::Text,
            "number" => ColumnType::Number,
            "boolean" => ColumnType::Boolean,
            _ => return Err(Error::invalid(format!("'{kind}' is not one of text, number and boolean."))),
        };
        self.chosen.push((column.to_owned(), kind));
        Ok(())
    }

    /// Takes column types from the topic's value schema, or else from its JSON values.
    pub(super) fn add_schema(&mut self, destination: &mut Destination<'_>) {
        // An unclear encoding is reported for the first record that needs it.
        let candidates = destination
            .encoder(false, Default::default())
            .into_iter()
            .flat_map(|encoder| &encoder.candidates);
        let types = candidates.filter_map(|candidate| Some(&candidate.schema()?.record_type));
        for (own, field) in types.flat_map(|own| own.fields().into_iter().map(move |field| (own, field))) {
            let kind = match field.kind {
                SqlType::String | SqlType::Bytes => ColumnType::Text,
                SqlType::Timestamp => ColumnType::Timestamp(3),
                SqlType::Bigint if let Some(places) = own.timestamp_precision(&field.name) => {
                    ColumnType::Timestamp(places)
                }
                SqlType::Integer | SqlType::Double | SqlType::Decimal { .. } => ColumnType::Number,
                SqlType::Date => ColumnType::Date,
                _ => continue,
            };
            self.of_schema.entry(fold(&field.name)).or_insert(kind);
        }

        if self.of_schema.is_empty() {
            self.add_values(destination);
        }
    }

    /// Without a schema, a field keeps the type that it has in all JSON values of the topic.
    fn add_values(&mut self, destination: &Destination<'_>) {
        let objects = destination
            .sample
            .with(false)
            .filter_map(|(_, bytes)| serde_json::from_slice::<Map<String, Json>>(bytes).ok());
        let mut kinds = BTreeMap::new();
        for (name, value) in objects.flatten() {
            let kind = match value {
                Json::Null => continue,
                Json::String(_) => Some(ColumnType::Text),
                Json::Number(_) => Some(ColumnType::Number),
                Json::Bool(_) => Some(ColumnType::Boolean),
                _ => None,
            };
            kinds.entry(fold(&name)).or_insert(kind).take_if(|known| Some(*known) != kind);
        }
        self.of_sample.extend(kinds.into_iter().filter_map(|(name, kind)| Some((name, kind?))));
    }

    pub(super) fn check_names(&self, columns: &[String]) -> Result<()> {
        match self.chosen.iter().find(|(name, _)| !columns.iter().any(|column| fold(column) == fold(name))) {
            Some((name, _)) => Err(Error::invalid(format!("there is no column '{name}' to give a type"))),
            None => Ok(()),
        }
    }

    pub(super) fn get(&self, column: &str) -> Option<(ColumnType, TypeSource)> {
        let chosen = self.chosen.iter().rfind(|(name, _)| fold(name) == fold(column));
        let of_schema = self.of_schema.get(&fold(column)).map(|kind| (*kind, TypeSource::Schema));
        let of_sample = self.of_sample.get(&fold(column)).map(|kind| (*kind, TypeSource::Sample));
        chosen.map(|(_, kind)| (*kind, TypeSource::User)).or(of_schema).or(of_sample)
    }
}
