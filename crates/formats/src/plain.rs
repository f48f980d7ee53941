//! Keys and values as plain JSON, which the command line and the console print and read.

use std::sync::Arc;

use bytes::Bytes;
use prost_reflect::prost::Message as _;
use prost_reflect::{DynamicMessage, MessageDescriptor};
use schema::{Definition, Kind, Schema};
use serde_json::value::RawValue;
use serde_json::{Value as Json, json};
use wire::varint::put_varlong;

pub use crate::client::portable::Portable;
use crate::codec::avro_plain::Unions;
use crate::codec::json::Instants;
use crate::codec::{avro, avro_plain, json_nulls, protobuf_json, protobuf_plain};
use crate::data::types::{Field, SqlType};
use crate::{RegisteredSchema, Result};

/// The length of the magic byte and the schema id.
const PREFIX: usize = 5;

/// A schema, and for Protobuf one of its messages. Data of this type has neither a schema id nor message indexes.
#[derive(Clone)]
pub struct RecordType {
    schema: Arc<RegisteredSchema>,
    message: Option<MessageDescriptor>,
}

impl RecordType {
    /// Returns the type of a record, and consumes its message indexes.
    pub fn take(schema: Arc<RegisteredSchema>, indexes: &mut Bytes) -> Result<Self> {
        Ok(Self { message: schema.codec.message(indexes)?, schema })
    }

    /// Returns the messages with this name, or else all top-level types of a schema.
    pub fn all(schema: &Arc<RegisteredSchema>, name: Option<&str>) -> Vec<Self> {
        let Schema::Protobuf(file) = &*schema.codec.schema else {
            return Vec::from_iter(name.is_none().then(|| Self { schema: schema.clone(), message: None }));
        };
        let is_chosen = |message: &MessageDescriptor| match name {
            Some(name) => message.full_name() == name || message.full_name().ends_with(&format!(".{name}")),
            None => message.parent_message().is_none(),
        };
        let own = file.parent_pool().all_messages().filter(|message| message.parent_file() == *file);
        own.filter(is_chosen).map(|message| Self { schema: schema.clone(), message: Some(message) }).collect()
    }

    /// Parses a `.proto` file that is in no registry. `imports` has names and texts, dependencies first.
    pub fn parse_proto(text: &str, imports: &[(String, String)]) -> Result<Arc<RegisteredSchema>> {
        let definition = Definition { kind: Kind::Protobuf, references: Vec::new(), schema: text.to_owned() };
        Self::parse_schema(definition, imports.to_vec())
    }

    /// Like [`Self::parse_proto`], for a schema of any kind.
    pub fn parse_schema(
        definition: Definition,
        references: Vec<(String, String)>,
    ) -> Result<Arc<RegisteredSchema>> {
        Ok(RegisteredSchema::parse(RegisteredSchema::NO_ID, definition, references)?)
    }

    pub fn schema(&self) -> &Arc<RegisteredSchema> {
        &self.schema
    }

    /// Returns the full name of the Avro record or the Protobuf message, or the title of a JSON schema.
    pub fn name(&self) -> Option<String> {
        match &*self.schema.codec.schema {
            Schema::Avro(own, _) => own.name().map(|name| name.fullname(None)),
            Schema::Protobuf(_) => self.message.as_ref().map(|message| message.full_name().to_owned()),
            Schema::Json(root, _) => root["title"].as_str().map(str::to_owned),
        }
    }

    /// Returns the message indexes that follow the schema id.
    pub fn indexes(&self) -> Vec<u8> {
        let Some(message) = &self.message else { return Vec::new() };
        let (positions, mut out) = (
            Vec::from_iter(message.path().iter().skip(1).step_by(2).map(|position| *position as usize)),
            Vec::new(),
        );
        if positions == [0] {
            return vec![0];
        }
        put_varlong(&mut out, positions.len() as i64);
        for position in positions {
            put_varlong(&mut out, position as i64);
        }
        out
    }

    pub fn print(&self, data: Bytes) -> Result<String> {
        print(&self.schema, self.message.as_ref(), data, Instants::WithoutZone)
    }

    /// Like [`Self::print`], but each instant ends in `Z`. Avro's local timestamps have no zone.
    pub fn print_with_zone(&self, data: Bytes) -> Result<String> {
        print(&self.schema, self.message.as_ref(), data, Instants::WithZone)
    }

    /// Encodes plain JSON, or else the JSON encoding that the schema's format defines. A value that would be cut or
    /// rounded is refused.
    pub fn encode(&self, text: &str) -> Result<Bytes> {
        let raw =
            serde_json::from_str::<&RawValue>(text).map_err(|error| format!("invalid JSON: {error}"))?.get();
        let (codec, own_encoding) = (&self.schema.codec, || crate::text::encode(&self.schema, text));

        if let Some(message) = &self.message {
            let encoded = protobuf_plain::encode(raw, message, 0).or_else(|error| {
                let parsed = DynamicMessage::deserialize(
                    message.clone(),
                    &mut serde_json::Deserializer::from_str(raw),
                );
                // Protobuf's own JSON parser does not check required fields, which only proto2 has.
                let has_required = message.parent_file().syntax() == prost_reflect::Syntax::Proto2;
                parsed.ok().filter(|_| !has_required).map(|parsed| parsed.encode_to_vec()).ok_or(error)
            });
            return Ok(encoded?.into());
        }

        let Schema::Avro(schema, _) = &*codec.schema else {
            return self.encode_json(text);
        };
        let plain = |unions| {
            let value = avro_plain::parse(raw, schema, &codec.names, unions, 0)?;

            // `PREFIX` leaves room for the magic byte and the schema id, which are cut off again at the end.
            let mut out = vec![0; PREFIX];
            avro::write(&mut out, &value, schema, &codec.names)?;

            // Confluent's serializers write a value that is all `bytes` without its length, which `remove_length`
            // takes out.
            avro::remove_length(out.into(), schema)
        };

        // The text may also be in Avro's own JSON encoding. There any text is a valid decimal, so only the wrapper of
        // a union is evidence of that encoding.
        let objects = |json: &str| serde_json::from_str(json).map_or(0, |json| count_objects(&json));
        let has_wrapper = |record: &Bytes| {
            self.print(record.slice(PREFIX..)).is_ok_and(|plain| objects(raw) > objects(&plain))
        };

        // Plain JSON is tried first, then Avro's own encoding, and last a mixture: plain JSON with wrapped unions. The
        // error is that of the last attempt.
        let record = plain(Unions::Plain).ok().or_else(|| own_encoding().ok().filter(has_wrapper));
        Ok(record.map_or_else(|| plain(Unions::MayBeWrapped), Ok)?.slice(PREFIX..))
    }

    /// Validates a text against a JSON schema. As in the other formats, null can stand for an absent field.
    fn encode_json(&self, text: &str) -> Result<Bytes> {
        let Err(error) = crate::text::encode(&self.schema, text) else { return Ok(text.to_owned().into()) };
        let Schema::Json(root, named) = &*self.schema.codec.schema else { return Err(error) };
        let text = json_nulls::omit_forbidden(text.trim(), root, named).ok_or(error)?;
        crate::text::encode(&self.schema, &text)?;
        Ok(text.into())
    }

    /// Converts Avro's own JSON encoding to plain JSON. The text of other formats is unchanged.
    pub fn convert_avro_json(&self, text: &str) -> Result<String> {
        match self.schema.definition.kind {
            Kind::Avro => self.print(crate::text::encode(&self.schema, text)?.slice(PREFIX..)),
            _ => Ok(text.to_owned()),
        }
    }

    /// The decimal places of a second in a top-level Avro field, if it is a timestamp finer than milliseconds.
    pub fn timestamp_precision(&self, field: &str) -> Option<u32> {
        use apache_avro::Schema as Avro;
        fn precision(schema: &Avro) -> Option<u32> {
            match schema {
                Avro::TimestampMicros | Avro::LocalTimestampMicros => Some(6),
                Avro::TimestampNanos | Avro::LocalTimestampNanos => Some(9),
                Avro::Union(union) => union.variants().iter().find_map(precision),
                _ => None,
            }
        }
        let Schema::Avro(schema, _) = &*self.schema.codec.schema else { return None };
        let schema: &Avro = schema;
        let Avro::Record(record) = schema else { return None };
        precision(&record.fields.iter().find(|own| own.name.eq_ignore_ascii_case(field))?.schema)
    }

    /// Returns the type's top-level fields.
    pub fn fields(&self) -> Vec<Field> {
        if let Ok(SqlType::Struct(fields)) = self.schema.codec.kind(self.message.as_ref()) {
            fields.to_vec()
        } else {
            Vec::new()
        }
    }

    /// Returns a value to start editing from.
    pub fn example(&self) -> String {
        let codec = &self.schema.codec;
        match &*codec.schema {
            Schema::Avro(schema, _) => avro_plain::example(schema, &codec.names, &mut 50).to_string(),
            Schema::Protobuf(_) => self.print(Bytes::new()).unwrap_or_default(),
            Schema::Json(..) => codec.kind(None).map_or(json!({}), |kind| example_of(&kind)).to_string(),
        }
    }
}

fn count_objects(json: &Json) -> usize {
    match json {
        Json::Array(items) => items.iter().map(count_objects).sum(),
        Json::Object(members) => 1 + members.values().map(count_objects).sum::<usize>(),
        _ => 0,
    }
}

pub(crate) fn example_of(kind: &SqlType) -> Json {
    match kind {
        SqlType::Boolean => false.into(),
        SqlType::String | SqlType::Bytes => "".into(),
        SqlType::Date => "2026-01-31".into(),
        SqlType::Time => "12:00:00".into(),
        SqlType::Timestamp => "2026-01-31T12:00:00Z".into(),
        SqlType::Array(_) => json!([]),
        SqlType::Map(..) => json!({}),
        SqlType::Struct(fields) => {
            fields.iter().map(|field| (&field.name, example_of(&field.kind))).collect()
        }
        SqlType::Named(_) => Json::Null,
        _ => 0.into(),
    }
}

pub(crate) fn print(
    schema: &RegisteredSchema,
    message: Option<&MessageDescriptor>,
    data: Bytes,
    instants: Instants,
) -> Result<String> {
    let codec = &schema.codec;
    if let Some(message) = message {
        let decoded =
            DynamicMessage::decode(message.clone(), data.clone()).map_err(|error| error.to_string())?;
        // Almost any message can be decoded as any other. Only its unknown fields show that the type is wrong.
        if decoded.fields().next().is_none() && decoded.unknown_fields().next().is_some() {
            return Err(format!("it has none of the fields of {}", message.full_name()).into());
        }
        return Ok(protobuf_json::plain(&decoded, &data, instants)?);
    }

    let Schema::Avro(own, _) = &*codec.schema else { return crate::text::decode(schema, data) };
    let (mut data, mut text) = (avro::add_length(data, own), String::new());
    avro_plain::print(&mut text, &avro::read(&mut data, own, &codec.names)?, own, &codec.names, instants)?;
    if data.is_empty() {
        Ok(text)
    } else {
        Err(format!("{} bytes follow the value of its schema", data.len()).into())
    }
}
