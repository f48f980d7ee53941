//! The columns of a stream or table, with the key columns first.

use std::fmt;

use crate::data::types::{Field, SqlType};
use crate::syntax::print::quoted;

/// The part of a record that a column comes from.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(crate) enum Role {
    Key,
    Value,
    /// All headers of the record.
    Headers,
    /// The last header of this name.
    Header(String),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Column {
    pub(crate) name: String,
    pub(crate) kind: SqlType,
    pub(crate) role: Role,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Schema(pub(crate) Vec<Column>);

/// The names and types of the pseudocolumns, which a query can use although no schema declares them.
pub(crate) static PSEUDO: [(&str, SqlType); 5] = [
    ("ROWTIME", SqlType::Bigint),
    ("ROWPARTITION", SqlType::Integer),
    ("ROWOFFSET", SqlType::Bigint),
    ("WINDOWSTART", SqlType::Bigint),
    ("WINDOWEND", SqlType::Bigint),
];

pub(crate) fn is_pseudo(name: &str) -> bool {
    PSEUDO.iter().any(|(known, _)| *known == name)
}

pub(crate) fn is_window_bound(name: &str) -> bool {
    name == "WINDOWSTART" || name == "WINDOWEND"
}

impl Schema {
    /// Returns the schema with every column as a value column, as the header of a push query shows it.
    pub(crate) fn without_roles(&self) -> Self {
        Self(self.0.iter().map(|column| Column { role: Role::Value, ..column.clone() }).collect())
    }

    fn fields(&self, takes: impl Fn(&Role) -> bool) -> Vec<Field> {
        let taken = self.0.iter().filter(|column| takes(&column.role));
        taken.map(|column| Field { name: column.name.clone(), kind: column.kind.clone() }).collect()
    }

    pub(crate) fn keys(&self) -> Vec<Field> {
        self.fields(|role| *role == Role::Key)
    }

    /// Returns the value columns.
    pub(crate) fn values(&self) -> Vec<Field> {
        self.fields(|role| *role == Role::Value)
    }

    pub(crate) fn find(&self, name: &str) -> Option<&Column> {
        self.0.iter().find(|column| column.name == name)
    }
}

impl fmt::Display for Schema {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (place, column) in self.0.iter().enumerate() {
            let comma = if place > 0 { ", " } else { "" };
            let role = match &column.role {
                Role::Key => " KEY".to_owned(),
                Role::Value => String::new(),
                Role::Headers => " HEADERS".to_owned(),
                Role::Header(name) => format!(" HEADER('{name}')"),
            };
            write!(f, "{comma}{} {}{role}", quoted(&column.name), column.kind)?;
        }
        Ok(())
    }
}
