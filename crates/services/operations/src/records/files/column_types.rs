//! The types that the user or the topic's schema gives the columns of a table.

use std::collections::BTreeMap;

use formats::data::types::SqlType;

use crate::records::Destination;
use crate::{Error, Result};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ColumnType {
    Text,
    Number,
    Boolean,
    /// Text. A number could count days from any date.
    Date,
}

/// The types of some columns.
#[derive(Clone, Debug, Default)]
pub struct ColumnTypes {
    chosen: Vec<(String, ColumnType)>,
    of_schema: BTreeMap<String, ColumnType>,
}

/// Names match as those of a schema's fields do.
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

    pub(super) fn add_schema(&mut self, destination: &mut Destination<'_>) {
        // An unclear encoding is reported for the first record that needs it.
        let candidates = destination
            .encoder(false, Default::default())
            .into_iter()
            .flat_map(|encoder| &encoder.candidates);
        for field in candidates.filter_map(|one| one.schema()).flat_map(|typed| typed.record_type.fields()) {
            let kind = match field.kind {
                SqlType::String | SqlType::Bytes => ColumnType::Text,
                SqlType::Double | SqlType::Decimal { .. } => ColumnType::Number,
                SqlType::Date => ColumnType::Date,
                _ => continue,
            };
            self.of_schema.entry(fold(&field.name)).or_insert(kind);
        }
    }

    pub(super) fn check_names(&self, columns: &[String]) -> Result<()> {
        match self.chosen.iter().find(|(name, _)| !columns.iter().any(|column| fold(column) == fold(name))) {
            Some((name, _)) => Err(Error::invalid(format!("there is no column '{name}' to give a type"))),
            None => Ok(()),
        }
    }

    pub(super) fn get(&self, column: &str) -> Option<ColumnType> {
        let chosen = self.chosen.iter().rfind(|(name, _)| fold(name) == fold(column));
        chosen.map(|(_, kind)| kind).or(self.of_schema.get(&fold(column))).copied()
    }
}
