//! Adds the columns that do not come from a record's value: the record's key as the row's id, and the record's
//! timestamp, partition and offset.

use connect::{Config, Error, Result, Schema, SchemaAndValue, SchemaRef, SinkRecord, Struct, Value};

pub(super) struct AddedColumns {
    /// The column that lets a key without fields identify a row.
    key_column: Option<String>,
    /// Whether other columns identify the rows, so that a key with fields must keep them.
    has_other_ids: bool,
    /// Whether rows get the `_kafka_*` columns.
    has_record_columns: bool,
    /// The names and schemas of the added columns. The key column comes first.
    columns: Vec<(String, SchemaRef)>,
    /// A cache of the last struct's schema, and of that schema with the added columns.
    schemas: Option<(SchemaRef, SchemaRef)>,
}

/// Returns a key of any type as text.
fn key_as_text(key: &Value) -> Value {
    match key {
        Value::Null => Value::Null,
        Value::Bytes(bytes) => match std::str::from_utf8(bytes) {
            Ok(text) => text.into(),
            Err(_) => format!("\\x{}", hex::encode(bytes)).into(),
        },
        nested @ (Value::Struct(_) | Value::Map(_) | Value::Array(_)) => {
            crate::common::json::text(nested).into()
        }
        plain => plain.to_string().into(),
    }
}

impl AddedColumns {
    /// Returns `None` if the settings add no column.
    pub(super) fn of(config: &Config) -> Option<Self> {
        let key_column = config.optional("iceberg.tables.key-column").filter(|name| !name.is_empty());
        let has_record_columns = config.boolean("iceberg.tables.record-columns");
        let mut columns = Vec::from_iter(key_column.map(|name| (name, Schema::string())));
        if has_record_columns {
            columns.extend([
                ("_kafka_timestamp", Schema::timestamp().optional()),
                ("_kafka_partition", Schema::int32().optional()),
                ("_kafka_offset", Schema::int64().optional()),
                ("_kafka_key", Schema::string().optional()),
            ]);
        }
        let columns =
            Vec::from_iter(columns.into_iter().map(|(name, schema)| (name.to_owned(), schema.into())));

        let ids = config.string("iceberg.tables.default-id-columns").trim();
        (!columns.is_empty()).then(|| Self {
            has_other_ids: !ids.is_empty() && ids.split(',').all(|name| Some(name.trim()) != key_column),
            key_column: key_column.map(str::to_owned),
            has_record_columns,
            columns,
            schemas: None,
        })
    }

    /// Returns the schemas of the added columns, which cannot be inferred from a schemaless row.
    pub(super) fn columns(&self) -> &[(String, SchemaRef)] {
        &self.columns
    }

    /// Notes the columns that already identify a table's rows. The key column would not find those rows.
    pub(super) fn follow_ids(&mut self, names: &[String]) {
        let Some(key_column) = &self.key_column else { return };
        self.has_other_ids |=
            !names.is_empty() && !names.iter().any(|name| name.eq_ignore_ascii_case(key_column));
    }

    /// Returns a copy of the record whose value has the added columns. If the key column identifies the row, the
    /// copy's key has that column as its only field.
    pub(super) fn apply(&mut self, original: &SinkRecord) -> Result<SinkRecord> {
        if let Some((name, _)) =
            self.columns.iter().find(|(name, _)| original.record.value.value.field(name).is_some())
        {
            let remedy = if self.key_column.as_ref() == Some(name) {
                "choose another iceberg.tables.key-column"
            } else {
                "rename it"
            };
            return Err(Error::data(format!("the value has a field {name}; {remedy}")));
        }

        let key = key_as_text(&original.record.key.value);
        let mut extended = original.clone();
        let mut added = Vec::new();
        if let Some(name) = &self.key_column {
            if key.is_null() {
                return Err(Error::data(format!("the record has no key for the column {name}")));
            }

            // `has_other_ids` means that `iceberg.tables.default-id-columns` names other columns, which a key with
            // fields may hold.
            let has_fields = matches!(original.record.key.value, Value::Struct(_) | Value::Map(_));
            if !(self.has_other_ids && has_fields) {
                extended.record.key = SchemaAndValue::schemaless(Value::map([(name.as_str(), key.clone())]));
            }
            added.push(key.clone());
        }

        if self.has_record_columns {
            let timestamp = original.record.timestamp.map_or(Value::Null, Value::Timestamp);
            added.extend([timestamp, original.origin.partition.0.into(), original.offset.into(), key]);
        }

        extended.record.value = match std::mem::take(&mut extended.record.value.value) {
            Value::Struct(row) => {
                let schema = self.extended(row.schema());
                let mut values = row.into_values();
                values.extend(added);
                SchemaAndValue::new(schema.clone(), Struct::of(schema, values)?)
            }
            Value::Map(mut row) => {
                row.extend(self.columns.iter().map(|(name, _)| name.as_str().into()).zip(added));
                SchemaAndValue::schemaless(Value::Map(row))
            }

            // A tombstone, or any other value without fields, gets no columns.
            other => SchemaAndValue::schemaless(other),
        };
        Ok(extended)
    }

    /// Returns `schema` followed by the added columns.
    fn extended(&mut self, schema: &SchemaRef) -> SchemaRef {
        if let Some((last, extended)) = &self.schemas
            && (SchemaRef::ptr_eq(last, schema) || last == schema)
        {
            return extended.clone();
        }

        let fields = schema.fields().iter().map(|(name, field)| (name.clone(), field.clone()));
        let added = self.columns.iter().map(|(name, column)| (name.as_str().into(), column.clone()));
        let extended: SchemaRef = Schema::structure(fields.chain(added)).into();
        self.schemas = Some((schema.clone(), extended.clone()));
        extended
    }
}
