//! Connect schemas to and from Protobuf messages.

use std::collections::{BTreeMap, BTreeSet};

use formats::data::types::SqlType;
use prost_reflect::{FieldDescriptor, MessageDescriptor};
use serde_json::json;

use super::annotations::{self, full_name, identifier};
use super::declared::Types;
use super::values::{Child, digits, schema_for};
use crate::data::{Kind, Logical, Schema};
use crate::error::{Error, Result};

pub(super) fn define(schema: &Schema, keep_nulls: bool) -> Result<String> {
    if !matches!(schema.kind, Kind::Struct(_)) {
        return Err(Error::data(format!(
            "Protobuf needs a struct, not {}: wrap it with HoistField",
            schema.kind
        )));
    }

    let full = full_name(schema.name.as_deref().unwrap_or("ConnectDefault1"));
    let (package, name) = full
        .rsplit_once('.')
        .map_or((String::new(), &*full), |(package, name)| (format!("package {package};\n"), name));

    let mut definer = Definer { keep_nulls, imports: BTreeSet::new() };
    let message = definer.message(name, schema)?;
    let imports: String = definer.imports.iter().map(|file| format!("import \"{file}.proto\";\n")).collect();
    Ok(format!("syntax = \"proto3\";\n{package}{imports}\n{message}"))
}

struct Definer {
    keep_nulls: bool,
    imports: BTreeSet<String>,
}

/// The messages inside a message, by name.
type Nested = BTreeMap<String, String>;

impl Definer {
    fn message(&mut self, name: &str, schema: &Schema) -> Result<String> {
        let (mut text, mut nested) = (format!("message {name} {{\n"), Nested::new());
        for (index, (name, field)) in schema.fields().iter().enumerate() {
            let needs_presence = self.keep_nulls
                && field.optional
                && field.logical().is_none()
                && !matches!(field.kind, Kind::Struct(_));
            let optional = if needs_presence { "optional " } else { "" };

            let mut single = |inner| self.single(inner, schema, &mut nested);
            let (kind, element) = match &field.kind {
                Kind::Array(item) => (format!("repeated {}", single(item)?), item),
                Kind::Map(key, value) => (format!("map<{}, {}>", single(key)?, single(value)?), value),
                _ => (format!("{optional}{}", single(field)?), field),
            };
            text += &format!("  {kind} {} = {}{};\n", identifier(name), index + 1, self.options(element));
        }

        text.extend(nested.into_values());
        Ok(text + "}\n")
    }

    /// Returns the Protobuf type of a value that is not repeated, and adds the imports and nested messages that the
    /// type needs. `parent` is the struct that has the field, and `nested` has the texts of its nested messages by
    /// name.
    fn single(&mut self, schema: &Schema, parent: &Schema, nested: &mut Nested) -> Result<String> {
        if let Some(logical) = schema.logical() {
            let name = match logical {
                Logical::Decimal(_) => "confluent.type.Decimal",
                Logical::Date => "google.type.Date",
                Logical::Time => "google.type.TimeOfDay",
                Logical::Timestamp => "google.protobuf.Timestamp",
            };

            // The file of a well-known type follows from its name: `google.type.Date` is in `google/type/date`. The
            // leading dot makes the type's name absolute.
            self.imports.insert(name.to_lowercase().replace('.', "/"));
            return Ok(format!(".{name}"));
        }

        Ok(match &schema.kind {
            Kind::Int8 | Kind::Int16 => "int32".to_owned(),
            Kind::Float32 => "float".to_owned(),
            Kind::Float64 => "double".to_owned(),
            Kind::Boolean => "bool".to_owned(),
            Kind::Int32 | Kind::Int64 | Kind::String | Kind::Bytes => schema.kind.to_string().to_lowercase(),
            Kind::Array(_) | Kind::Map(..) => {
                return Err(Error::data("Protobuf has no arrays or maps of arrays or maps"));
            }
            Kind::Struct(_) => {
                let mut name = identifier(
                    schema
                        .name
                        .as_deref()
                        .and_then(|name| name.rsplit('.').next())
                        .unwrap_or("ConnectDefault"),
                );

                // The name is extended until it clashes with no field and with no different nested message.
                loop {
                    let text = self.message(&name, schema)?;
                    if parent.fields().get(&name).is_none()
                        && *nested.entry(name.clone()).or_insert_with(|| text.clone()) == text
                    {
                        break name;
                    }
                    name += "Message";
                }
            }
        })
    }

    /// Returns the field options that keep what Protobuf's types cannot express, or an empty string.
    fn options(&mut self, schema: &Schema) -> String {
        let mut parameters = Vec::new();
        match schema.logical() {
            Some(Logical::Decimal(scale)) => {
                let (precision, scale) = digits(schema, scale);
                parameters.extend([("precision", precision.to_string()), ("scale", scale.to_string())]);
            }
            Some(_) => {}
            None => parameters.extend(schema.name.as_deref().map(|name| ("connect.name", full_name(name)))),
        }
        if matches!(schema.kind, Kind::Int8 | Kind::Int16) {
            parameters.push(("connect.type", schema.kind.to_string().to_lowercase()));
        }

        if parameters.is_empty() {
            return String::new();
        }
        self.imports.insert("confluent/meta".to_owned());
        let parameters: Vec<_> = parameters
            .iter()
            .map(|(key, value)| format!(r#"{{ key: "{key}", value: "{value}" }}"#))
            .collect();
        format!(" [(confluent.field_meta) = {{ params: [{}] }}]", parameters.join(", "))
    }
}

pub(super) fn describe(message: &MessageDescriptor, kind: &SqlType, types: Types) -> Schema {
    let schema = schema_for(kind, &|child, kind| {
        let field = if let Child::Field(_, name) = child { message.get_field_by_name(name) } else { None };
        let field = field.expect("the type was inferred from this message");
        element(&field, &field.kind(), kind, types).optional()
    });
    if matches!(kind, SqlType::Struct(_)) { schema.named(message.full_name()) } else { schema }
}

fn element(field: &FieldDescriptor, declared: &prost_reflect::Kind, kind: &SqlType, types: Types) -> Schema {
    let schema = match (declared, kind) {
        _ if !matches!(kind, SqlType::Array(_))
            && let Some(exact) = types.of_protobuf(declared) =>
        {
            exact
        }
        (prost_reflect::Kind::Float, SqlType::Double) => Schema::float32(),
        (prost_reflect::Kind::Message(message), SqlType::Struct(_)) => describe(message, kind, types),
        _ => schema_for(kind, &|child, kind| match (child, declared.as_message()) {
            (Child::Key, Some(entry)) => {
                element(&entry.map_entry_key_field(), &entry.map_entry_key_field().kind(), kind, types)
            }
            (Child::Value, Some(entry)) => element(field, &entry.map_entry_value_field().kind(), kind, types),
            _ => element(field, declared, kind, types),
        }),
    };
    if matches!(kind, SqlType::Array(_) | SqlType::Map(..)) {
        return schema;
    }
    annotations::read(schema, "connect.name", &json!(formats::codec::protobuf::parameters(field)))
}
