//! Finds the columns and formats of a `CREATE TABLE` that names only its topic, from the schemas of the topic's newest record.
//!
//! Invariant: a statement that succeeds without this inference keeps its meaning.

use std::sync::Arc;

use client::ConsumerRecord;
use formats::captured::{SCHEMA_HEADER, SchemaEntry};
use formats::codec::json::members;
use formats::schema_id::{Frame, Part};
use http_server::Operation;
use serde_json::Value as Json;

use crate::data::schema::is_pseudo;
use crate::data::types::{Field, SqlType};
use crate::error::{Error, Result};
use crate::ksql::schema_inference::InferredTable;
use crate::record_formats::schema_registry::{SchemasRef, infer, subject};
use crate::record_formats::{Encoding, Format};
use crate::server::command_replay::Entry;
use crate::server::permissions::Rejection;
use crate::server::session::Session;
use crate::server::{Server, topics};
use crate::settings::With;
use crate::syntax::print::quoted;
use crate::syntax::statement::{Kind, Statement};

/// What Connect's converters declare for a decimal without a precision.
const PRECISION_DEFAULT: u32 = 64;

/// How the keys or the values of a topic are written.
struct Layout {
    encoding: Encoding,
    kind: SqlType,
}

/// Returns the SQL type for a Connect schema in JSON form. `is_text` tells whether the records were written with
/// `logical.format=text`.
fn sql_type(schema: &Json, is_text: bool) -> SqlType {
    let name = schema["name"].as_str().unwrap_or_default();
    let parameter = |name: &str| schema["parameters"][name].as_str()?.parse::<u32>().ok();

    // The last part of a schema's name is its logical type, if it has one. Strings, and all types without a
    // counterpart, become STRING.
    match (name.rsplit('.').next().unwrap_or_default(), schema["type"].as_str().unwrap_or_default()) {
        ("Decimal", "bytes") if is_text && let Some(scale) = parameter("scale") => SqlType::decimal(
            parameter("connect.decimal.precision").unwrap_or(PRECISION_DEFAULT).max(scale),
            scale,
        ),
        ("Decimal", "bytes") if is_text => SqlType::decimal(PRECISION_DEFAULT, 0),
        ("VariableScaleDecimal", "struct") if is_text => SqlType::decimal(50, 20),
        ("Date", "int32") => SqlType::Date,
        ("Time", "int32") => SqlType::Time,
        ("MicroTime", "int64") if is_text => SqlType::Time,
        ("Timestamp", "int64") | ("ZonedTimestamp", "string") => SqlType::Timestamp,
        ("MicroTimestamp", "int64") if is_text => SqlType::Timestamp,
        (_, "boolean") => SqlType::Boolean,
        (_, "int8" | "int16" | "int32") => SqlType::Integer,
        (_, "int64") => SqlType::Bigint,
        (_, "float" | "double") => SqlType::Double,
        (_, "bytes") => SqlType::Bytes,
        (_, "array") => SqlType::array(sql_type(&schema["items"], is_text)),
        (_, "map") if schema["keys"]["type"] == "string" => {
            SqlType::map(SqlType::String, sql_type(&schema["values"], is_text))
        }
        (_, "struct") => {
            let fields = schema["fields"].as_array().into_iter().flatten();
            SqlType::structure(
                fields.map(|field| (field["field"].as_str().unwrap_or_default(), sql_type(field, is_text))),
            )
        }
        _ => SqlType::String,
    }
}

/// Puts names in upper case, as those of a registered schema are, unless that would make two alike or give a reserved one.
fn folded(kind: &SqlType) -> SqlType {
    match kind {
        SqlType::Array(item) => SqlType::array(folded(item)),
        SqlType::Map(key, value) => SqlType::map(folded(key), folded(value)),
        SqlType::Struct(fields) => SqlType::structure(fields.iter().map(|field| {
            let upper = field.name.to_ascii_uppercase();
            let spellings = fields.iter().filter(|other| other.name.eq_ignore_ascii_case(&upper)).count();
            (if spellings > 1 || is_pseudo(&upper) { field.name.clone() } else { upper }, folded(&field.kind))
        })),
        other => other.clone(),
    }
}

/// Returns the schema in the envelope of `JsonConverter`.
fn embedded_schema(bytes: &[u8]) -> Option<Json> {
    match &members(std::str::from_utf8(bytes).ok()?).ok()?[..] {
        [(first, schema), (second, _)] if first == "schema" && second == "payload" => {
            serde_json::from_str::<Json>(schema.get()).ok().filter(Json::is_object)
        }
        _ => None,
    }
}

/// Whether a value is the change event of a deletion. Only JSON counts, because the other formats take their subject's
/// latest schema.
fn is_delete_event(value: &[u8]) -> bool {
    let Ok(event) = serde_json::from_slice::<Json>(value) else { return false };
    event.get("payload").unwrap_or(&event)["op"] == "d"
}

fn registered_layout(topic: &str, part: Part, schemas: &SchemasRef) -> Option<Layout> {
    let (_, schema) = schemas.0.latest(&subject(topic, part == Part::Key)).ok()??;
    let format = match *schema {
        registry::Schema::Avro(..) => Format::Avro,
        registry::Schema::Protobuf(_) => Format::Protobuf,
        registry::Schema::Json(..) => Format::JsonSr,
    };
    Some(Layout { encoding: Encoding::new(format), kind: infer(&schema, None).ok()? })
}

/// Returns the type of the row, if `kind` is the type of a change event.
fn row_of_event(kind: &SqlType) -> Option<&SqlType> {
    let SqlType::Struct(fields) = kind else { return None };
    let field = |name: &str| fields.iter().find(|field| field.name == name).map(|field| &field.kind);
    field("before")
        .and(field("op"))
        .and(field("source"))
        .and(field("after"))
        .filter(|row| matches!(row, SqlType::Struct(_)))
}

/// Returns the columns of a key or a row.
fn columns(layout: &mut Layout, single_name: &str) -> Vec<Field> {
    let (columns, is_wrapped) = match folded(&layout.kind) {
        SqlType::Struct(fields) => (fields.to_vec(), true),
        kind => (vec![Field { name: single_name.to_owned(), kind }], false),
    };
    let is_default = layout.encoding.is_wrapped(columns.len(), single_name == "ROWKEY") == is_wrapped;
    layout.encoding.wrap = (!is_default).then_some(is_wrapped);
    columns
}

fn table_of(mut key: Layout, mut value: Layout) -> InferredTable {
    if let Some(row) = row_of_event(&value.kind) {
        value.kind = row.clone();
        value.encoding.envelopes.is_change_event = true;
    }

    let keys = columns(&mut key, "ROWKEY");
    let mut values = columns(&mut value, "ROWVAL");
    values.retain(|column| keys.iter().all(|key| key.name != column.name));

    let keys = keys.iter().map(|key| format!("{} {} PRIMARY KEY", quoted(&key.name), key.kind));
    let values = values.iter().map(|column| format!("{} {}", quoted(&column.name), column.kind));
    InferredTable {
        columns: Vec::from_iter(keys.chain(values)).join(", "),
        key: key.encoding,
        value: value.encoding,
    }
}

impl Server {
    /// Finds how the keys or the values of a topic are written, from one record. Without a record, only a registered
    /// schema counts.
    async fn layout(
        &self,
        topic: &str,
        record: Option<&ConsumerRecord>,
        part: Part,
        schemas: &SchemasRef,
    ) -> Result<Option<Layout>> {
        let bytes = record
            .and_then(|record| if part == Part::Key { record.key.as_ref() } else { record.value.as_ref() });
        let Some((record, bytes)) = record.zip(bytes) else {
            return Ok(registered_layout(topic, part, schemas));
        };

        // Connect's JSON can refer to its schema in a header. The checksum shows whether the header still describes
        // these bytes.
        let mut encoding = Encoding::new(Format::Json);
        let header = record.headers.last(SCHEMA_HEADER).flatten();
        let entry = header.as_ref().and_then(|header| SchemaEntry::find(header, part));
        if let Some(entry) = entry.filter(|entry| entry.checksum == crc_fast::crc32_iscsi(bytes)) {
            let schema: Option<Arc<Json>> = self.connect_schema(entry.hash.to_owned()).await?;
            return Ok(schema.map(|schema| Layout { encoding, kind: sql_type(&schema, entry.is_text) }));
        }

        if let Some(schema) = embedded_schema(bytes) {
            encoding.envelopes.has_schema = true;
            return Ok(Some(Layout { encoding, kind: sql_type(&schema, false) }));
        }

        // The header leaves out the schema of a string.
        if header.is_some() && part == Part::Key && serde_json::from_slice::<String>(bytes).is_ok() {
            return Ok(Some(Layout { encoding, kind: SqlType::String }));
        }

        // The registered schema counts only if the record has a schema id, as a prefix or in a header.
        let has_id = Frame::parse(bytes, part.consumed_header(&record.headers).as_deref()).is_ok();
        Ok(has_id.then(|| registered_layout(topic, part, schemas)).flatten())
    }

    /// Infers the columns and formats of a table. Returns `None` unless the statement declares a table without
    /// columns, and would fail as it is. `entry` is the statement's entry for the command topic.
    pub(crate) async fn infer_table(
        &self,
        statement: &Statement,
        entry: &Entry,
        session: &Session,
    ) -> Result<Option<InferredTable>, Rejection> {
        let Statement::Create(create) = statement else { return Ok(None) };
        if create.kind != Kind::Table || create.query.is_some() || !create.elements.is_empty() {
            return Ok(None);
        }
        let with = With::read(&create.settings)?;
        let Some(topic) = with.text("KAFKA_TOPIC") else { return Ok(None) };

        // Nothing is inferred if the statement succeeds as it is, or if the caller cannot see the topic.
        if self.read(|state| state.attempt(&mut entry.clone()).is_ok())
            || !session.caller.sees_topic(&topic)
            || topics::describe(&self.0.admin, &topic).await?.is_none()
        {
            return Ok(None);
        }

        session.caller.topic(Operation::Read, &topic)?;
        let sample = self.sample(&topic, session).await?;
        // Other records are preferred to delete events, because the delete event of a repair has the schema of the
        // record that it deletes.
        let rank = |record: &&ConsumerRecord| {
            (!record.value.as_deref().is_some_and(is_delete_event), record.timestamp)
        };
        let newest = sample.iter().filter(|record| record.value.is_some()).max_by_key(rank);

        // `restricted` shows only the schemas that the user may read. In the calls of `format` below, `true` selects
        // the key's format, and `false` the value's.
        let schemas =
            self.read(|state| state.restricted(state.engine.catalog.schemas.clone(), session.user.as_ref()));
        let names_format = with.format(false)?.is_some();
        let Some(value) = self.layout(&topic, newest, Part::Value, &schemas).await? else {
            // A statement that names its format gets its ordinary error about the missing columns, instead of the one
            // below.
            if names_format {
                return Ok(None);
            }
            let cause =
                if newest.is_some() { "Its newest record has no schema" } else { "It has no records yet" };
            return Err(Error::statement(format!(
                "The columns of the topic '{topic}' are unknown. {cause}. Declare the columns and the VALUE_FORMAT."
            ))
            .into());
        };

        // A key without a schema is taken for a string if it is UTF-8 without NUL bytes.
        let has_text_key = newest
            .and_then(|record| record.key.as_ref())
            .is_some_and(|key| std::str::from_utf8(key).is_ok_and(|text| !text.contains('\0')));
        let text_key =
            has_text_key.then(|| Layout { encoding: Encoding::new(Format::Kafka), kind: SqlType::String });
        let Some(key) = self.layout(&topic, newest, Part::Key, &schemas).await?.or(text_key) else {
            return Ok(None);
        };

        // A format that the statement names must agree with the format that was found.
        let is_named_otherwise = |is_key, found: &Layout| {
            Ok::<_, Error>(with.format(is_key)?.is_some_and(|format| format != found.encoding.format))
        };
        if is_named_otherwise(true, &key)? || is_named_otherwise(false, &value)? {
            return Ok(None);
        }
        Ok(Some(table_of(key, value)))
    }
}
