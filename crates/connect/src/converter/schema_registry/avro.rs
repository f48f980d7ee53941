//! Connect schemas to and from Avro schemas.

use std::collections::HashMap;

use formats::RegisteredSchema;
use formats::data::types::SqlType;
use serde_json::{Value as Json, json};

use super::annotations::{self, full_name, identifier};
use super::declared::{MICRO_INSTANT, NANO_INSTANT, Types};
use super::values::{Child, digits, schema_for};
use crate::data::{Kind, Logical, Schema, Value};

const NAMESPACE: &str = "io.confluent.connect.avro";

/// Returns the Avro schema of a Connect schema. With `annotate`, it includes the `connect.*` annotations.
pub(super) fn define(schema: &Schema, annotate: bool) -> Json {
    Definer { annotate, default: annotations::default, records: HashMap::new() }.required(schema)
}

/// Like [`define`], but decimals, bytes, arrays and structs have their defaults too.
pub(super) fn define_with_all_defaults(schema: &Schema, annotate: bool) -> Json {
    Definer { annotate, default: any_default, records: HashMap::new() }.required(schema)
}

fn any_default(schema: &Schema) -> Option<Json> {
    let text = |bytes: &[u8]| Json::String(bytes.iter().copied().map(char::from).collect());
    let inner = |schema: &Schema, value: &Value| {
        if schema.optional {
            // The default of a union has the type of its first branch.
            return value.is_null().then_some(Json::Null);
        }
        any_default(&Schema { default: Some(value.clone()), ..schema.clone() })
    };
    match (schema.default.as_ref()?, &schema.kind) {
        (Value::Decimal(number), _) => Some(text(&number.rescaled(number.scale.max(0))?.to_bytes())),
        (Value::Bytes(bytes), _) => Some(text(bytes)),
        (Value::Array(items), Kind::Array(item)) => items.iter().map(|value| inner(item, value)).collect(),
        (Value::Struct(row), _) => {
            let fields = schema.fields().iter().zip(row.values());
            fields.map(|((name, field), value)| Some((identifier(name), inner(field, value)?))).collect()
        }
        _ => annotations::default(schema),
    }
}

struct Definer {
    annotate: bool,
    default: fn(&Schema) -> Option<Json>,
    /// The records that are already defined, by full name. Avro allows only one definition of each name.
    records: HashMap<String, Kind>,
}

impl Definer {
    fn nullable(&mut self, schema: &Schema) -> Json {
        let node = self.required(schema);
        if schema.optional { json!(["null", node]) } else { node }
    }

    /// Returns the Avro type of a schema's non-null values, without the union that makes a type optional.
    fn required(&mut self, schema: &Schema) -> Json {
        let mut node = match (schema.logical(), &schema.kind) {
            (Some(Logical::Decimal(scale)), _) => {
                let (precision, scale) = digits(schema, scale);
                json!({"type": "bytes", "scale": scale, "precision": precision, "logicalType": "decimal"})
            }
            (Some(Logical::Date), _) => json!({"type": "int", "logicalType": "date"}),
            (Some(Logical::Time), _) => json!({"type": "int", "logicalType": "time-millis"}),
            (Some(Logical::Timestamp), _) => json!({"type": "long", "logicalType": "timestamp-millis"}),
            (_, Kind::Int8 | Kind::Int16 | Kind::Int32) => json!({"type": "int"}),
            (_, Kind::Int64) if schema.name.as_deref() == Some(MICRO_INSTANT) => {
                json!({"type": "long", "logicalType": "timestamp-micros"})
            }
            (_, Kind::Int64) if schema.name.as_deref() == Some(NANO_INSTANT) => {
                json!({"type": "long", "logicalType": "timestamp-nanos"})
            }
            (_, Kind::Int64) => json!({"type": "long"}),
            (_, Kind::Float32) => json!({"type": "float"}),
            (_, Kind::Float64) => json!({"type": "double"}),
            (_, Kind::Boolean | Kind::String | Kind::Bytes) => {
                json!({"type": schema.kind.to_string().to_lowercase()})
            }
            (_, Kind::Array(item)) => json!({"type": "array", "items": self.nullable(item)}),
            (_, Kind::Map(key, value)) if key.kind == Kind::String && !key.optional => {
                json!({"type": "map", "values": self.nullable(value)})
            }

            // Avro's maps have only string keys, so any other map becomes an array of key-value records.
            (_, Kind::Map(key, value)) => {
                let entry = Schema::structure([("key", key.clone()), ("value", value.clone())]);
                json!({"type": "array", "items": self.record(&entry, NAMESPACE, ".MapEntry")})
            }
            (_, Kind::Struct(_)) => self.record(
                schema,
                &schema.name.as_deref().map_or_else(|| format!("{NAMESPACE}.ConnectDefault"), full_name),
                "",
            ),
        };

        if self.annotate && node.is_object() {
            annotations::write(schema, "connect.name", &mut node);
        }

        // A type without further attributes is written in its short form, such as `"int"`.
        if node.as_object().is_some_and(|keys| keys.len() == 1) { node["type"].take() } else { node }
    }

    /// Defines a record, or refers to its earlier definition. Different records of the same name get a number between
    /// `stem` and `suffix`.
    fn record(&mut self, schema: &Schema, stem: &str, suffix: &str) -> Json {
        let mut full = format!("{stem}{suffix}");
        for number in 2.. {
            match self.records.get(&full) {
                None => break,
                // A name without a namespace would be looked up in the enclosing one.
                Some(known) if *known == schema.kind && full.contains('.') => return full.into(),
                Some(_) => full = format!("{stem}{number}{suffix}"),
            }
        }
        self.records.insert(full.clone(), schema.kind.clone());

        let mut node = match full.rsplit_once('.') {
            Some((namespace, name)) => json!({"type": "record", "name": name, "namespace": namespace}),
            None => json!({"type": "record", "name": full}),
        };

        let fields = schema.fields().iter().map(|(name, schema)| {
            let mut field = json!({"name": identifier(name), "type": self.nullable(schema)});
            if let Some(default) = if schema.optional { Some(Json::Null) } else { (self.default)(schema) } {
                field["default"] = default;
            }
            field
        });
        node["fields"] = fields.collect();
        node
    }
}

/// Returns the Connect schema of a registered Avro schema. It reads the schema's text, because the Avro parser drops
/// the annotations of primitive types.
pub(super) fn describe(registered: &RegisteredSchema, kind: &SqlType, types: Types) -> Schema {
    let texts =
        [&registered.definition.schema].into_iter().chain(registered.references.iter().map(|(_, text)| text));
    describe_texts(texts.map(String::as_str), kind, types)
}

/// Like [`describe`], for schemas given as text. The first text is the schema, and the others are the schemas that it
/// references.
pub(super) fn describe_texts<'a>(
    texts: impl IntoIterator<Item = &'a str>,
    kind: &SqlType,
    types: Types,
) -> Schema {
    let documents: Vec<Json> = texts.into_iter().map(|text| text.parse().unwrap_or_default()).collect();
    let mut named = Named { by_name: HashMap::new(), types };
    documents.iter().for_each(|document| named.collect(document, ""));
    named.describe(&documents[0], "", kind, false)
}

/// Named types by their full names.
struct Named<'a> {
    by_name: HashMap<String, &'a Json>,
    types: Types,
}

/// Returns the full name that a node defines or refers to.
fn name_of(node: &Json, enclosing: &str) -> Option<String> {
    let name = node.as_str().or(node["name"].as_str())?;
    let namespace = node["namespace"].as_str().unwrap_or(enclosing);
    Some(if name.contains('.') || namespace.is_empty() {
        name.to_owned()
    } else {
        format!("{namespace}.{name}")
    })
}

fn namespace_of<'a>(name: Option<&'a str>, enclosing: &'a str) -> &'a str {
    name.map_or(enclosing, |name| name.rsplit_once('.').unwrap_or_default().0)
}

impl<'a> Named<'a> {
    /// Adds the named types that a node and its descendants define.
    fn collect(&mut self, node: &'a Json, enclosing: &str) {
        let name = name_of(node, enclosing).filter(|_| node.is_object());
        let fields = node["fields"].as_array().into_iter().flatten().map(|field| &field["type"]);
        for inner in fields
            .chain(node.as_array().into_iter().flatten())
            .chain(node.get("items"))
            .chain(node.get("values"))
        {
            self.collect(inner, namespace_of(name.as_deref(), enclosing));
        }
        self.by_name.extend(name.map(|name| (name, node)));
    }

    /// Returns the Connect schema of the Avro type `node`, whose type in the codec is `kind`. `enclosing` is the
    /// namespace in which its names are resolved. `optional` says that the node is a branch of a union, and so may be
    /// null.
    fn describe(&self, node: &Json, enclosing: &str, kind: &SqlType, optional: bool) -> Schema {
        // An array is a union. With a single branch besides null, it is an optional value.
        if let Json::Array(all) = node {
            let branches: Vec<_> =
                all.iter().filter(|branch| branch.get("type").unwrap_or(branch) != "null").collect();
            let optional = branches.len() < all.len();
            if let [branch] = branches[..] {
                return self.describe(branch, enclosing, kind, optional);
            }
            let branch = |child: Child<'_>, kind: &SqlType| {
                let branch =
                    if let Child::Field(index, _) = child { branches.get(index).copied() } else { None };
                self.describe(branch.unwrap_or(&Json::Null), enclosing, kind, true)
            };
            return Schema { optional, ..schema_for(kind, &branch).named(format!("{NAMESPACE}.Union")) };
        }

        // A reference to a named type is replaced by that type's definition.
        let name = name_of(node, enclosing).filter(|name| self.by_name.contains_key(name));
        let node = name.as_ref().map_or(node, |name| self.by_name[name]);
        let namespace = namespace_of(name.as_deref(), enclosing);

        let mut schema = schema_for(kind, &|child, kind| {
            let inner = |node| self.describe(node, namespace, kind, false);

            // A map may be an array of named records, whose two fields are the key and the value. `entry` is that
            // record's definition, or `None` for an Avro map, whose keys are strings.
            let entry = name_of(&node["items"], namespace).and_then(|name| self.by_name.get(&name));
            match (child, entry) {
                (Child::Item, _) => inner(&node["items"]),
                (Child::Key, None) => Schema::string(),
                (Child::Value, None) => inner(&node["values"]),
                (Child::Key, Some(entry)) => inner(&entry["fields"][0]["type"]),
                (Child::Value, Some(entry)) => inner(&entry["fields"][1]["type"]),
                (Child::Field(index, _), _) => annotations::with_default(
                    inner(&node["fields"][index]["type"]),
                    &node["fields"][index]["default"],
                ),
            }
        });

        // `node` is JSON's null if no Avro type was found for this part, and then nothing rules out a null value.
        schema.optional = optional || node.is_null();

        // A name in the converter's own namespace was generated, and so does not become the schema's name.
        schema.name = schema.name.or(name.filter(|name| !name.starts_with(NAMESPACE)));

        // The codec reads both `float` and `double` as a double, so only the Avro type tells them apart.
        if node.get("type").unwrap_or(node) == "float" {
            schema.kind = Kind::Float32;
        }

        // The `connect.*` attributes are applied first. `of_avro` may then name the schema after its `logicalType`,
        // such as `io.debezium.time.MicroTime` for `time-micros`.
        self.types.of_avro(annotations::read(schema, "connect.name", node), node["logicalType"].as_str())
    }
}
