//! The table definitions at one binlog position, for servers without `binlog_row_metadata=FULL`. The definitions are
//! stored in the source offset.
//!
//! Invariant: a definition is exact or marked as unknown.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::sync::{Arc, OnceLock};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value as Json, json};

/// The version of the encoding. Format 1 has no types and does not list unique keys, and a lenient parser produced its
/// definitions.
const FORMAT: u64 = 2;
/// A longer encoding is left out of the offset, which must fit in one record.
const ENCODED_MAX: usize = 512 << 10;
const DECODED_MAX: u64 = 256 << 20;

/// What a table map event omits about a column.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ColumnDefinition {
    pub(super) name: String,
    /// The family of the column's type, unless the column was stored in format 1.
    pub(super) family: Option<String>,
    pub(super) is_unsigned: bool,
    pub(super) is_point: bool,
    /// `binary` for bytes, and `None` for types other than strings.
    pub(super) charset: Option<String>,
    /// The labels of an ENUM or a SET.
    pub(super) labels: Vec<String>,
    /// The column's position in the primary key.
    pub(super) key: Option<i32>,
}

impl ColumnDefinition {
    /// Whether the column's type can have a character set.
    pub(super) fn is_string(&self) -> bool {
        self.family.as_deref().map_or(self.charset.is_some(), |family| {
            matches!(family, "char" | "varchar" | "text" | "enum" | "set")
        })
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct UniqueKey {
    pub(super) name: String,
    /// The key's columns. Empty if they are unknown.
    pub(super) columns: Vec<String>,
    /// Whether the key has a prefix or an expression in place of a whole column, or may not exist. A key added with IF
    /// NOT EXISTS also yields to a non-unique key of the same name, and non-unique keys are not tracked.
    pub(super) is_partial: bool,
}

/// The definition of a table. A MariaDB sequence counts as a table without columns.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct TableDefinition {
    pub(super) columns: Vec<ColumnDefinition>,
    /// The default character set for new columns.
    pub(super) charset: String,
    /// The unique keys, which matter because one can stand in for the primary key, or add a hidden column.
    pub(super) unique_keys: Vec<UniqueKey>,
}

impl TableDefinition {
    pub(super) fn has_primary_key(&self) -> bool {
        self.columns.iter().any(|column| column.key.is_some())
    }

    pub(super) fn has_types(&self) -> bool {
        self.columns.iter().all(|column| column.family.is_some())
    }

    /// Whether both definitions give a row the same names, values and primary key. The table map decides the rest.
    pub(super) fn reads_like(&self, other: &Self) -> bool {
        let is_alike = |(column, other): (&ColumnDefinition, &ColumnDefinition)| {
            (&column.name, &column.labels, column.key) == (&other.name, &other.labels, other.key)
                && (column.family.is_none()
                    || (&column.charset, column.is_unsigned) == (&other.charset, other.is_unsigned))
        };
        self.columns.len() == other.columns.len() && self.columns.iter().zip(&other.columns).all(is_alike)
    }
}

/// A database and a table.
pub(super) type TableName = (String, String);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Definitions {
    /// The tables of the captured databases. `None` marks a table that may exist, but whose definition is unknown.
    pub(super) tables: BTreeMap<TableName, Option<Arc<TableDefinition>>>,
    /// The include and exclude lists for which the tables were listed.
    pub(super) filters: String,
    /// The default character set of each database.
    pub(super) charsets: BTreeMap<String, String>,
}

/// Definitions with their encoding, which is computed once for all offsets until the next DDL statement.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct History {
    definitions: Arc<Definitions>,
    encoded: Arc<OnceLock<Option<Arc<str>>>>,
}

impl History {
    pub(super) fn table(&self, database: &str, table: &str) -> Option<Arc<TableDefinition>> {
        self.definitions.tables.get(&(database.to_owned(), table.to_owned()))?.clone()
    }

    pub(super) fn filters(&self) -> &str {
        &self.definitions.filters
    }

    pub(super) fn edit(&mut self) -> &mut Definitions {
        self.encoded = Arc::default();
        Arc::make_mut(&mut self.definitions)
    }

    /// Returns deflated JSON in Base64, unless that is too long.
    pub(super) fn encode(&self) -> Option<&Arc<str>> {
        let encode = || {
            let column = |column: &ColumnDefinition| {
                json!([
                    column.name,
                    column.is_unsigned,
                    column.is_point,
                    column.charset,
                    column.labels,
                    column.key
                ])
            };
            let tables = self.definitions.tables.iter().map(|((database, name), table)| {
                let table = table.as_ref().map(|table| {
                    let columns: Json = table.columns.iter().map(column).collect();
                    let families: Json = table.columns.iter().map(|column| column.family.clone()).collect();
                    let keys: Json = table
                        .unique_keys
                        .iter()
                        .map(|key| json!([key.name, key.columns, key.is_partial]))
                        .collect();
                    json!([table.charset, families, keys, columns])
                });
                json!([database, name, table])
            });
            let json = json!([
                FORMAT,
                self.definitions.filters,
                self.definitions.charsets,
                tables.collect::<Json>()
            ]);

            let mut encoder = flate2::write::DeflateEncoder::new(Vec::new(), flate2::Compression::default());
            encoder.write_all(json.to_string().as_bytes()).ok()?;
            let text = STANDARD.encode(encoder.finish().ok()?);
            if text.len() > ENCODED_MAX {
                tracing::warn!(
                    "the table definitions are too large for the offset; set binlog_row_metadata=FULL"
                );
                return None;
            }
            Some(text.into())
        };
        self.encoded.get_or_init(encode).as_ref()
    }

    /// Reads the text that `encode` returns. Returns `None` if the text is malformed, or has a newer format.
    pub(super) fn decode(text: &str) -> Option<Self> {
        type Column = (String, bool, bool, Option<String>, Vec<String>, Option<i32>);
        type Table = (String, Json, Json, Vec<Column>);
        let mut json = Vec::new();
        flate2::read::DeflateDecoder::new(&*STANDARD.decode(text).ok()?)
            .take(DECODED_MAX)
            .read_to_end(&mut json)
            .ok()?;
        let (format, filters, charsets, tables): (u64, _, _, Vec<(_, _, Option<Table>)>) =
            serde_json::from_slice(&json).ok()?;

        let column = |(name, is_unsigned, is_point, charset, labels, key): Column| ColumnDefinition {
            name,
            family: None,
            is_unsigned,
            is_point,
            charset,
            labels,
            key,
        };
        let table = |(charset, families, keys, columns): Table| {
            let typed = |(index, stored): (usize, Column)| ColumnDefinition {
                family: families[index].as_str().map(str::to_owned),
                ..column(stored)
            };

            // An older format stored only whether the table has a unique key.
            let unique_keys = match keys {
                Json::Bool(has_any) => Vec::from_iter(has_any.then(UniqueKey::default)),
                keys => {
                    let keys: Vec<_> = serde_json::from_value(keys).ok()?;
                    keys.into_iter()
                        .map(|(name, columns, is_partial)| UniqueKey { name, columns, is_partial })
                        .collect()
                }
            };
            Some(Arc::new(TableDefinition {
                columns: columns.into_iter().enumerate().map(typed).collect(),
                charset,
                unique_keys,
            }))
        };

        let tables =
            tables.into_iter().map(|(database, name, known)| ((database, name), known.and_then(table)));
        // For an older format, the filters are replaced by a value that never matches, so that the tables are read
        // from the catalog again.
        let filters = if format == FORMAT { filters } else { "unknown".to_owned() };
        let definitions = Definitions { tables: tables.collect(), filters, charsets };
        (format <= FORMAT).then(|| Self { definitions: definitions.into(), encoded: Arc::default() })
    }
}
