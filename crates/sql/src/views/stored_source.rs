//! The copy of a stream, table or topic that a view keeps, so that its columns stay those of its CREATE.

use serde::{Deserialize, Serialize};

use super::Captured;
use crate::data::codec;
use crate::data::schema::{Column, Role, Schema};
use crate::data::types::SqlType;
use crate::data::value::{Key, Row};
use crate::ksql::catalog::{Source, TimestampColumn, Windowing};
use crate::ksql::engine::Owner;
use crate::record_formats::Encoding;
use crate::record_formats::schema_registry::SchemasRef;
use crate::syntax::statement::Kind;

/// What reading a [`Source`] needs. The names in it, and in the types of its fields, are part of the command topic's format.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct StoredSource {
    /// `None` for an undeclared topic.
    pub(crate) id: Option<i64>,
    pub(crate) name: String,
    pub(crate) topic: String,
    pub(crate) is_table: bool,
    /// The user whose access to the schema registry applies.
    pub(crate) owner: Option<Owner>,
    columns: Vec<(String, StoredType, Role)>,
    key: Encoding,
    value: Encoding,
    windowing: Option<Windowing>,
    timestamp: Option<TimestampColumn>,
    retention: Option<i64>,
    is_read_only: bool,
    is_filled_by_query: bool,
    time_texts: Vec<Vec<String>>,
    initial_row: Option<[Vec<u8>; 2]>,
    /// The description of a captured table, which takes the place of the columns and formats above.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) captured: Option<Captured>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
enum StoredType {
    Simple(String),
    Decimal(u32, u32),
    Array(Box<StoredType>),
    Map(Box<StoredType>, Box<StoredType>),
    Struct(Vec<(String, StoredType)>),
}

impl StoredType {
    fn of(kind: &SqlType) -> Self {
        match kind {
            SqlType::Decimal { precision, scale } => Self::Decimal(*precision, *scale),
            SqlType::Array(item) => Self::Array(Self::of(item).into()),
            SqlType::Map(key, value) => Self::Map(Self::of(key).into(), Self::of(value).into()),
            SqlType::Struct(fields) => {
                Self::Struct(fields.iter().map(|field| (field.name.clone(), Self::of(&field.kind))).collect())
            }
            simple => Self::Simple(simple.to_string()),
        }
    }

    fn load(&self) -> SqlType {
        match self {
            Self::Simple(name) => SqlType::simple(name).unwrap_or_else(|| SqlType::Named(name.clone())),
            Self::Decimal(precision, scale) => SqlType::decimal(*precision, *scale),
            Self::Array(item) => SqlType::array(item.load()),
            Self::Map(key, value) => SqlType::map(key.load(), value.load()),
            Self::Struct(fields) => SqlType::structure(fields.iter().map(|(name, kind)| (name, kind.load()))),
        }
    }
}

impl StoredSource {
    pub(crate) fn of(source: &Source, owner: Option<Owner>) -> Self {
        let column =
            |column: &Column| (column.name.clone(), StoredType::of(&column.kind), column.role.clone());
        Self {
            id: (!source.is_undeclared).then_some(source.id),
            name: source.name.clone(),
            topic: source.topic.clone(),
            is_table: source.kind == Kind::Table,
            owner,
            columns: source.schema.0.iter().map(column).collect(),
            key: source.key.clone(),
            value: source.value.clone(),
            windowing: source.windowing,
            timestamp: source.timestamp.clone(),
            retention: source.retention,
            is_read_only: source.is_read_only,
            is_filled_by_query: source.is_filled_by_query,
            time_texts: source.time_texts.clone(),
            initial_row: source
                .initial_row
                .as_ref()
                .map(|(key, row)| [codec::encode(&key.columns), codec::encode(&row.0)]),
            captured: None,
        }
    }

    pub(crate) fn of_captured(table: &Captured) -> Self {
        Self {
            id: None,
            captured: Some(table.clone()),
            ..Self::of(&table.as_source(SchemasRef::default()), None)
        }
    }

    /// Rebuilds the source from its stored copy. A copy without an id is that of a topic that was never declared.
    pub(crate) fn load(&self, schemas: SchemasRef) -> Source {
        if let Some(table) = &self.captured {
            return table.as_source(schemas);
        }
        let column = |(name, kind, role): &(String, StoredType, Role)| Column {
            name: name.clone(),
            kind: kind.load(),
            role: role.clone(),
        };
        let initial_row = |[key, row]: &[Vec<u8>; 2]| {
            Some((Key::of(codec::decode(key).ok()?), Row(codec::decode(row).ok()?)))
        };
        Source {
            id: self.id.unwrap_or_default(),
            name: self.name.clone(),
            kind: if self.is_table { Kind::Table } else { Kind::Stream },
            schema: Schema(self.columns.iter().map(column).collect()),
            key: self.key.clone(),
            value: self.value.clone(),
            windowing: self.windowing,
            timestamp: self.timestamp.clone(),
            retention: self.retention,
            is_read_only: self.is_read_only,
            is_filled_by_query: self.is_filled_by_query,
            is_undeclared: self.id.is_none(),
            time_texts: self.time_texts.clone(),
            initial_row: self.initial_row.as_ref().and_then(initial_row),
            schemas,
            ..Source::raw(&self.topic)
        }
    }
}

impl Source {
    /// A stream of keys as text and values as bytes.
    pub(crate) fn raw(topic: &str) -> Self {
        let column = |name: &str, kind, role| Column { name: name.to_owned(), kind, role };
        Self {
            id: 0,
            name: topic.to_owned(),
            kind: Kind::Stream,
            schema: Schema(vec![
                column("ROWKEY", SqlType::String, Role::Key),
                column("ROWVAL", SqlType::Bytes, Role::Value),
            ]),
            topic: topic.to_owned(),
            key: Encoding::new(crate::record_formats::Format::Kafka),
            value: Encoding::new(crate::record_formats::Format::Kafka),
            windowing: None,
            timestamp: None,
            partitions: None,
            replicas: None,
            topic_configs: Vec::new(),
            is_read_only: true,
            is_filled_by_query: false,
            is_undeclared: false,
            time_texts: Vec::new(),
            retention: None,
            pinned_partitions: None,
            initial_row: None,
            sql: String::new(),
            schemas: SchemasRef::default(),
        }
    }

    /// Makes the inferred columns that are not `used` accept any value. A view outlives the sample that they came from.
    pub(crate) fn tolerating_unused(&self, used: &[bool]) -> Self {
        let mut source = self.clone();
        let values = source.schema.0.iter_mut().filter(|column| column.role == Role::Value);
        for (column, is_used) in values.zip(used) {
            if self.is_sampled() && !is_used {
                column.kind = SqlType::String;
            }
        }
        source
    }
}
