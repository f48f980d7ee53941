//! The table definitions at one binlog position, for servers without `binlog_row_metadata=FULL`. They are stored in the offset.
//!
//! Invariant: a definition is exact or marked as unknown.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::sync::{Arc, OnceLock};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value as Json, json};

const FORMAT: u64 = 1;
/// A longer encoding is left out of the offset, which must fit in one record.
const ENCODED_MAX: usize = 512 << 10;
const DECODED_MAX: u64 = 256 << 20;

/// What a table map event omits about a column.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ColumnDefinition {
    pub(super) name: String,
    pub(super) is_unsigned: bool,
    pub(super) is_point: bool,
    /// `binary` for bytes, and `None` for types other than strings.
    pub(super) charset: Option<String>,
    /// Of an ENUM or a SET.
    pub(super) labels: Vec<String>,
    /// Its position in the primary key.
    pub(super) key: Option<i32>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct TableDefinition {
    pub(super) columns: Vec<ColumnDefinition>,
    /// The default for new columns.
    pub(super) charset: String,
    pub(super) has_primary_key: bool,
    /// Whether it may have other unique keys. One can stand in for the primary key, or add a hidden column in MariaDB.
    pub(super) has_unique_keys: bool,
}

/// A database and a table.
pub(super) type TableName = (String, String);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Definitions {
    /// The tables of the captured databases. `None` is one that may exist, with an unknown definition.
    pub(super) tables: BTreeMap<TableName, Option<Arc<TableDefinition>>>,
    /// The include and exclude lists for which the tables were listed.
    pub(super) filters: String,
    /// The default character set of each database. The empty name has the server's.
    pub(super) charsets: BTreeMap<String, String>,
}

/// Definitions with their encoding, which is computed once for all offsets until the next DDL statement.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct History {
    definitions: Arc<Definitions>,
    encoded: Arc<OnceLock<Option<String>>>,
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
    pub(super) fn encode(&self) -> Option<&str> {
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
                    json!([table.charset, table.has_primary_key, table.has_unique_keys, columns])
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
            Some(text)
        };
        self.encoded.get_or_init(encode).as_deref()
    }

    pub(super) fn decode(text: &str) -> Option<Self> {
        type Column = (String, bool, bool, Option<String>, Vec<String>, Option<i32>);
        type Table = (String, bool, bool, Vec<Column>);
        let mut json = Vec::new();
        flate2::read::DeflateDecoder::new(&*STANDARD.decode(text).ok()?)
            .take(DECODED_MAX)
            .read_to_end(&mut json)
            .ok()?;
        let (format, filters, charsets, tables): (u64, _, _, Vec<(_, _, Option<Table>)>) =
            serde_json::from_slice(&json).ok()?;
        let column = |(name, is_unsigned, is_point, charset, labels, key): Column| ColumnDefinition {
            name,
            is_unsigned,
            is_point,
            charset,
            labels,
            key,
        };
        let table = |(charset, has_primary_key, has_unique_keys, columns): Table| {
            let columns = columns.into_iter().map(column).collect();
            Arc::new(TableDefinition { columns, charset, has_primary_key, has_unique_keys })
        };
        let tables = tables.into_iter().map(|(database, name, known)| ((database, name), known.map(table)));
        let definitions = Definitions { tables: tables.collect(), filters, charsets };
        (format == FORMAT).then(|| Self { definitions: definitions.into(), encoded: Arc::default() })
    }
}
