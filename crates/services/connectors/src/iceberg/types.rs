//! Infers, reads and evolves Iceberg's schemas. They stay JSON, so that members that are unknown here survive an
//! evolution.

use connect::data::Kind;
use connect::{Release, Schema, Value};
use serde_json::{Value as Json, json};

use crate::common::column_types::{ColumnType, DecimalColumn, PRECISION_MAX};
use crate::common::schema_inference::file_schema_of;

/// The parameter with a column's field id.
pub(super) const FIELD_ID: &str = "iceberg.field.id";
/// The parameter with the name of a type that Connect lacks. Times and timestamps are microseconds in an INT64.
pub(super) const ICEBERG_TYPE: &str = "iceberg.type";

/// The prefix of the `doc` of a column that could not have its field's name. The field's name follows the prefix.
const FIELD_DOC: &str = "From the field ";
/// Spark refuses to read a column that has the name of one of its metadata columns.
const RESERVED_NAMES: [&str; 7] =
    ["_file", "_pos", "_deleted", "_spec_id", "_partition", "_row_id", "_last_updated_sequence_number"];

/// The names that a table's name mapping gives each field id.
pub(super) type Aliases = std::collections::HashMap<String, Vec<String>>;

/// Decides which column a field goes to.
#[derive(Clone, Copy)]
pub(super) struct NameMatcher<'a> {
    pub(super) ignores_case: bool,
    pub(super) aliases: &'a Aliases,
}

impl NameMatcher<'_> {
    pub(super) fn matches(&self, field: &str, column: &str, id: &str) -> bool {
        let mut names = self.aliases.get(id).into_iter().flatten().map(String::as_str).chain([column]);
        names.any(|name| name == field || self.ignores_case && name.eq_ignore_ascii_case(field))
    }

    fn is_column_of(&self, field: &str, column: &Json) -> bool {
        let name = column["name"].as_str().unwrap_or_default();
        original_name(column) == Some(field) || self.matches(field, name, &column["id"].to_string())
    }

    /// Returns the index of a field's column. A column with exactly the field's name is preferred.
    pub(super) fn position(&self, field: &str, columns: &[Json]) -> Option<usize> {
        let matching = columns.iter().enumerate().filter(|(_, column)| self.is_column_of(field, column));
        let is_inexact = |column: &Json| column["name"] != field && original_name(column) != Some(field);
        matching.min_by_key(|(_, column)| is_inexact(column)).map(|(index, _)| index)
    }

    pub(super) fn is_alias(&self, field: &str, id: &str) -> bool {
        self.aliases.get(id).is_some_and(|names| names.iter().any(|name| name == field))
    }
}

/// Returns the name of a column's field, if the column had to take another name.
fn original_name(column: &Json) -> Option<&str> {
    let name = column["doc"].as_str()?.strip_prefix(FIELD_DOC)?;
    (column["name"].as_str()?.trim_end_matches('_') == name.trim_end_matches('_')).then_some(name)
}

/// Adds the original field name as an alias of each column that had to take another name.
pub(super) fn add_original_names(kind: &Json, aliases: &mut Aliases) {
    for field in fields(kind) {
        if let Some(name) = original_name(field) {
            aliases.entry(field["id"].to_string()).or_default().push(name.to_owned());
        }
        add_original_names(&field["type"], aliases);
    }
    for part in ["element", "key", "value"].into_iter().filter_map(|part| kind.get(part)) {
        add_original_names(part, aliases);
    }
}

/// The Connect schema of a type, with what conversions need as parameters.
pub(super) fn schema(kind: &Json) -> Schema {
    let child = |kind: &Json, id: &Json, required: &Json| {
        Schema { optional: *required != true, ..schema(kind) }.parameter(FIELD_ID, id.to_string())
    };
    let name = kind.as_str().or(kind["type"].as_str()).unwrap_or_default();
    match name {
        "struct" => Schema::structure(fields(kind).map(|field| {
            (
                field["name"].as_str().unwrap_or_default(),
                child(&field["type"], &field["id"], &field["required"]),
            )
        })),
        "list" => Schema::array(child(&kind["element"], &kind["element-id"], &kind["element-required"])),
        "map" => Schema::map(
            child(&kind["key"], &kind["key-id"], &true.into()),
            child(&kind["value"], &kind["value-id"], &kind["value-required"]),
        ),
        "boolean" => Schema::boolean(),
        "int" => Schema::int32(),
        "long" => Schema::int64(),
        "float" => Schema::float32(),
        "double" => Schema::float64(),
        "string" => Schema::string(),
        "binary" => Schema::bytes(),
        "date" => Schema::date(),
        "time" | "timestamp" | "timestamptz" => Schema::int64().parameter(ICEBERG_TYPE, name),
        _ => {
            let digits =
                name.strip_prefix("decimal(").and_then(|rest| rest.strip_suffix(')')?.split_once(','));
            match digits.and_then(|(precision, scale)| Some((precision.trim(), scale.trim().parse().ok()?))) {
                Some((precision, scale)) => Schema::decimal(scale)
                    .parameter("connect.decimal.precision", precision)
                    .parameter(ICEBERG_TYPE, "decimal"),

                // Any other type, such as `uuid` or `fixed[16]`, is bytes with the type's name as a parameter.
                None => Schema::bytes().parameter(ICEBERG_TYPE, name),
            }
        }
    }
}

fn fields(kind: &Json) -> impl Iterator<Item = &Json> {
    kind["fields"].as_array().into_iter().flatten()
}

/// The members of a struct or a map, each with its schema if it has one.
pub(super) fn members(value: &Value) -> Vec<(String, Option<&Schema>, &Value)> {
    match value {
        Value::Struct(row) => row
            .schema()
            .fields()
            .iter()
            .zip(row.values())
            .map(|((name, schema), value)| (name.to_string(), Some(&**schema), value))
            .collect(),
        Value::Map(map) => map.iter().map(|(name, value)| (name.to_string(), None, value)).collect(),
        _ => Vec::new(),
    }
}

/// Turns each `long` whose field id is above `last_old_id` into a `double`, if the schemaless `value` has a
/// floating-point number in that place.
pub(super) fn widen_new_integers(kind: &mut Json, value: &Value, last_old_id: i64) {
    let widen = |id: Option<i64>, kind: &mut Json, value: &Value| {
        if !matches!(value, Value::Float64(_)) {
            widen_new_integers(kind, value, last_old_id);
        } else if *kind == "long" && id > Some(last_old_id) {
            *kind = "double".into();
        }
    };
    match value {
        Value::Array(items) if kind["type"] == "list" => {
            let id = kind["element-id"].as_i64();
            for item in items {
                widen(id, &mut kind["element"], item);
            }
        }
        Value::Map(_) if kind["type"] == "struct" => {
            for field in kind["fields"].as_array_mut().into_iter().flatten() {
                if let Some(member) = field["name"].as_str().and_then(|name| value.field(name)) {
                    widen(field["id"].as_i64(), &mut field["type"], member);
                }
            }
        }
        _ => {}
    }
}

/// Creates and extends Iceberg types, and assigns their field ids.
pub(super) struct Evolution<'a> {
    /// The highest field id in use.
    pub(super) last_id: i64,
    /// Whether new fields are required if their schema is.
    pub(super) keeps_required: bool,
    pub(super) names: NameMatcher<'a>,
    /// The release that created the connector.
    pub(super) release: Release,
}

impl Evolution<'_> {
    fn next_id(&mut self) -> i64 {
        self.last_id += 1;
        self.last_id
    }

    /// Returns the Iceberg type for a value, or `None` if the value has no schema and does not show a type, like an
    /// empty list.
    pub(super) fn infer(&mut self, schema: Option<&Schema>, value: &Value) -> Option<Json> {
        if let Some(schema) = schema {
            return self.of_schema(schema);
        }
        match value {
            Value::Null => None,
            Value::Map(_) | Value::Struct(_) => self.structure(members(value)),
            Value::Array(items) => {
                let fraction = items.iter().find(|item| matches!(item, Value::Float64(_)));
                let mut kind = fraction.into_iter().chain(items).find_map(|item| self.infer(None, item))?;
                for item in items {
                    self.extend(&mut kind, None, item);
                }
                Some(self.list(kind))
            }
            // A schemaless number gets the widest type, because later values may be larger.
            Value::Int8(_) | Value::Int16(_) | Value::Int32(_) => Some("long".into()),
            Value::Float32(_) => Some("double".into()),
            scalar => self.of_schema(&file_schema_of(scalar)),
        }
    }

    /// Returns the Iceberg type of a new column for this schema. `release` is the release that created the connector,
    /// whose choice of types the connector keeps.
    fn of_schema(&mut self, schema: &Schema) -> Option<Json> {
        // `in_lake` turns a decimal of more than 38 digits, which Iceberg lacks, into text.
        let declared = ColumnType::of(schema);
        let column = if self.release >= Release::V1_1 { declared.in_lake() } else { declared };
        let name = match column {
            ColumnType::Boolean => "boolean",
            ColumnType::Int8 | ColumnType::Int16 | ColumnType::Int32 | ColumnType::Year => "int",
            ColumnType::Int64 | ColumnType::Duration => "long",
            ColumnType::Float32 => "float",
            ColumnType::Float64 => "double",
            ColumnType::Decimal { precision, scale } => {
                let column = DecimalColumn::new(precision, scale);
                let precision = if self.release >= Release::V1_1 { column.precision } else { PRECISION_MAX };
                &format!("decimal({precision}, {})", column.scale.min(PRECISION_MAX))
            }
            // No decimal type holds every scale.
            ColumnType::VariableDecimal => "string",
            // Spark fails to filter by a `uuid`, and DuckDB to apply equality deletes with one.
            ColumnType::Uuid => "string",
            ColumnType::String | ColumnType::Json | ColumnType::ZonedTime => "string",
            ColumnType::Bytes | ColumnType::Bits(_) => "binary",
            ColumnType::Date => "date",
            // Spark refuses every query of a table with a `time`.
            ColumnType::Time(_) if self.release >= Release::V1_2 => "string",
            ColumnType::Time(_) => "time",
            ColumnType::Timestamp(_) => "timestamp",
            ColumnType::ZonedTimestamp(_) => "timestamptz",
            ColumnType::Nested => return self.nested(schema),
        };
        Some(name.into())
    }

    fn nested(&mut self, schema: &Schema) -> Option<Json> {
        match &schema.kind {
            Kind::Array(item) => self.of_schema(item).map(|item| self.list(item)),
            Kind::Map(key, value) => {
                let key = self.of_schema(key)?;
                let value = self.of_schema(value)?;
                Some(
                    json!({"type": "map", "key-id": self.next_id(), "key": key, "value-id": self.next_id(), "value": value, "value-required": false}),
                )
            }
            _ => {
                let fields = schema.fields().iter();
                self.structure(
                    fields.map(|(name, field)| (name.to_string(), Some(&**field), &Value::Null)).collect(),
                )
            }
        }
    }

    fn list(&mut self, item: Json) -> Json {
        json!({"type": "list", "element-id": self.next_id(), "element": item, "element-required": false})
    }

    fn field(&mut self, name: &str, schema: Option<&Schema>, value: &Value) -> Option<Json> {
        let kind = self.infer(schema, value)?;
        Some(
            json!({"id": self.next_id(), "name": name, "required": self.keeps_required && schema.is_some_and(|schema| !schema.optional), "type": kind}),
        )
    }

    /// Adds a column, unless its type is unknown. Underscores are appended to a name that Spark would refuse: a
    /// reserved name, or one that differs from another column's only in letter case.
    fn push_field(&mut self, fields: &mut Vec<Json>, name: &str, schema: Option<&Schema>, value: &Value) {
        let Some(mut field) = self.field(name, schema, value) else { return };
        let is_taken = |column_name: &str| {
            let others = fields.iter().filter_map(|field| field["name"].as_str());
            others.chain(RESERVED_NAMES).any(|other| other.eq_ignore_ascii_case(column_name))
        };
        let mut column_name = name.to_owned();
        while self.release >= Release::V1_2 && is_taken(&column_name) {
            column_name.push('_');
            field["doc"] = format!("{FIELD_DOC}{name}").into();
        }
        field["name"] = column_name.into();
        fields.push(field);
    }

    fn structure(&mut self, members: Vec<(String, Option<&Schema>, &Value)>) -> Option<Json> {
        let mut fields = Vec::new();
        for (name, schema, value) in &members {
            self.push_field(&mut fields, name, *schema, value);
        }
        (!fields.is_empty()).then(|| json!({"type": "struct", "fields": fields}))
    }

    /// Gives a new table this column, with the type of its schema instead of an inferred one.
    pub(super) fn declare(&mut self, definition: &mut Json, name: &str, schema: &Schema) {
        let Some(fields) = definition["fields"].as_array_mut() else { return };
        match fields.iter_mut().find(|field| field["name"] == name) {
            Some(field) => field["type"] = self.of_schema(schema).into(),
            None => self.push_field(fields, name, Some(schema), &Value::Null),
        }
    }

    /// Changes the Iceberg type `kind` so that it takes a value, as far as Iceberg allows. `schema` is the value's
    /// Connect schema, if it has one.
    pub(super) fn extend(&mut self, kind: &mut Json, schema: Option<&Schema>, value: &Value) {
        let inner = schema.map(|schema| &schema.kind);
        match (kind.as_str().or(kind["type"].as_str()), value) {
            (Some("int"), Value::Int64(number)) if i32::try_from(*number).is_err() => *kind = "long".into(),

            // Iceberg lets a decimal's precision grow, but not its scale, so a value that does not fit gets the
            // largest precision.
            (Some(name), _) if name.starts_with("decimal(") => {
                if let ColumnType::Decimal { precision, scale } = ColumnType::of(&self::schema(kind))
                    && let Ok(number) = value.to_string().parse()
                    && DecimalColumn::new(precision, scale).fit(&number).is_err()
                {
                    *kind = format!("decimal({PRECISION_MAX}, {scale})").into();
                }
            }
            (Some("float"), Value::Float64(_)) => *kind = "double".into(),
            (Some("list"), Value::Array(items)) => {
                let schema =
                    inner.and_then(|inner| if let Kind::Array(item) = inner { Some(&**item) } else { None });
                for item in items {
                    self.extend(&mut kind["element"], schema, item);
                }
            }
            (Some("map"), Value::Map(map)) => {
                let schema = inner
                    .and_then(|inner| if let Kind::Map(_, value) = inner { Some(&**value) } else { None });
                for item in map.values() {
                    self.extend(&mut kind["value"], schema, item);
                }
            }
            (Some("struct"), Value::Map(_) | Value::Struct(_)) => {
                let (members, names) = (members(value), self.names);
                let Some(fields) = kind["fields"].as_array_mut() else { return };

                // A required column becomes optional if this value has nothing for it.
                for field in fields.iter_mut().filter(|field| field["required"] == true) {
                    field["required"] = members
                        .iter()
                        .any(|(name, _, value)| names.is_column_of(name, field) && !value.is_null())
                        .into();
                }

                for (name, schema, value) in members {
                    match names.position(&name, fields) {
                        Some(index) => self.extend(&mut fields[index]["type"], schema, value),
                        None => self.push_field(fields, &name, schema, value),
                    }
                }
            }

            // Any other type either takes the value already, or cannot be promoted.
            _ => {}
        }
    }
}
