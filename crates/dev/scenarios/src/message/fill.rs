//! Short form → JSON that holds every field.

use base::ids::{ProducerEpoch, ProducerId, Sequence};
use bytes::BufMut;
use protocol::json::{base64, json_to_bytes, name};
use protocol::schema::{Field, Kind, Schema};
use serde_json::{Map, Value};
use wire::batch::NO_TIMESTAMP;
use wire::builder::BatchBuilder;
use wire::compress::Compression;
use wire::output::Output;

use super::{CONSUMER_PROTOCOL_VERSION, Elements, inside};
use crate::names::{Names, Own};

/// Builds the full message from the fields in `said`. Omitted fields come from `usual`, or else have their
/// default. Fields of `usual` that the version lacks are ignored.
///
/// # Errors
/// The version lacks a field of `said`, or a value has the wrong type.
pub fn fill(
    schema: &'static Schema,
    version: i16,
    said: &Map<String, Value>,
    usual: &Map<String, Value>,
    with: (&Names, &Own),
) -> Result<Value, String> {
    let said = Fill { version, with, strict: true }.fields(schema.fields, said)?;
    let usual = Fill { version, with, strict: false }.fields(schema.fields, usual)?;
    let mut whole = Map::new();
    for field in schema.fields.iter().filter(|field| field.is_in(version)) {
        let name = name(field);
        let value = said.get(&name).or_else(|| usual.get(&name)).cloned();
        whole.insert(name, value.unwrap_or_else(|| default(field, version)));
    }
    Ok(Value::Object(whole))
}

struct Fill<'a> {
    version: i16,
    with: (&'a Names, &'a Own),
    /// Whether a field that the version lacks is an error.
    strict: bool,
}

impl Fill<'_> {
    /// Converts the given fields, without adding defaults.
    fn fields(
        &self,
        fields: &'static [Field],
        said: &Map<String, Value>,
    ) -> Result<Map<String, Value>, String> {
        let mut found = Map::new();
        for (key, value) in said {
            match fields.iter().find(|field| name(field) == *key && field.is_in(self.version)) {
                Some(field) => drop(found.insert(key.clone(), self.value(field, value)?)),
                None if self.strict => return Err(format!("version {} has no field {key}", self.version)),
                None => {}
            }
        }
        Ok(found)
    }

    /// Converts a struct, and adds the defaults of omitted fields.
    fn whole(&self, fields: &'static [Field], said: &Map<String, Value>) -> Result<Value, String> {
        let mut whole = self.fields(fields, said)?;
        for field in fields.iter().filter(|field| field.is_in(self.version)) {
            whole.entry(name(field)).or_insert_with(|| default(field, self.version));
        }
        Ok(Value::Object(whole))
    }

    fn value(&self, field: &'static Field, value: &Value) -> Result<Value, String> {
        match (value, field.kind) {
            (Value::Null, _) => Ok(Value::Null),
            (value, _) if !field.array => self.one(field, value),
            (Value::Array(elements), _) => elements.iter().map(|element| self.one(field, element)).collect(),
            (Value::Object(elements), Kind::Struct(fields)) => {
                elements.iter().map(|(key, value)| self.element(fields, key, value)).collect()
            }
            _ => Err(format!("{} is an array", name(field))),
        }
    }

    /// Converts an array element that is keyed by its first field.
    fn element(&self, fields: &'static [Field], key: &str, value: &Value) -> Result<Value, String> {
        let Elements { key: first, rest, is_pair } =
            Elements::new(fields, self.version).ok_or("a struct without fields")?;
        let mut said = match value {
            value if is_pair => rest.iter().map(|only| (name(only), value.clone())).collect(),
            Value::Object(said) => said.clone(),
            _ => return Err(format!("{key} has several fields, which need braces")),
        };
        said.insert(name(first), Value::from(key));
        self.whole(fields, &said)
    }

    fn one(&self, field: &'static Field, value: &Value) -> Result<Value, String> {
        let wrong = |what: &str| format!("{}: {value} is not a valid {what}", name(field));
        let (names, own) = self.with;
        let text = match value {
            Value::String(text) => Some(names.expand(text, own)?),
            _ => None,
        };
        match (field.kind, text) {
            (Kind::String, Some(text)) => Ok(text.into()),
            (Kind::Uuid, Some(text)) => Ok(names.topic_id(&text)?.to_string().into()),
            (Kind::Bytes | Kind::Records, Some(text)) => Ok(base64::encode(text.as_bytes()).into()),
            (Kind::Bytes, None) => {
                let object = value.as_object().ok_or_else(|| wrong("string or consumer protocol message"))?;
                Ok(base64::encode(&self.inside(field, object)?).into())
            }
            (Kind::Records, None) => {
                let said = value.as_object().ok_or_else(|| wrong("batch"))?;
                Ok(base64::encode(&batch(said, |value| self.number(value))?).into())
            }
            // A struct may be given as the value of its first field alone.
            (Kind::Struct(fields), _) => match value {
                Value::Object(said) => self.whole(fields, said),
                value => {
                    let first = fields.first().ok_or_else(|| wrong("struct"))?;
                    self.whole(fields, &Map::from_iter([(name(first), value.clone())]))
                }
            },
            (Kind::Bool, None) if value.is_boolean() => Ok(value.clone()),
            (_, Some(text)) => Ok(text.parse::<i64>().map_err(|_| wrong("number"))?.into()),
            (_, None) if value.is_number() => Ok(value.clone()),
            _ => Err(wrong("value")),
        }
    }

    fn number(&self, value: &Value) -> Result<i64, String> {
        let (names, own) = self.with;
        let text = value.as_str().map(|text| names.expand(text, own)).transpose()?;
        let number = text.map_or_else(|| value.as_i64(), |text| text.parse().ok());
        number.ok_or_else(|| format!("{value} is not a number"))
    }

    /// Encodes a consumer protocol message, prefixed with its version. A `base64` field gives raw bytes
    /// instead.
    fn inside(&self, field: &'static Field, said: &Map<String, Value>) -> Result<Vec<u8>, String> {
        if let Some(Value::String(text)) = said.get("base64") {
            return base64::decode(text).ok_or_else(|| format!("{text} is not valid base64"));
        }
        let mut said = said.clone();
        let version = match said.shift_remove("version") {
            Some(version) => version.as_i64().and_then(|version| i16::try_from(version).ok()),
            None => Some(CONSUMER_PROTOCOL_VERSION),
        };
        let version = version.ok_or("the version must be a 16-bit integer")?;
        let schema = inside(field);
        let whole = Fill { version, with: self.with, strict: true }.whole(schema.fields, &said)?;
        let mut out = Output::new();
        json_to_bytes(schema, version, &whole, &mut out).map_err(|error| error.to_string())?;
        let mut bytes = Vec::new();
        bytes.put_i16(version);
        bytes.extend_from_slice(&out.to_bytes().map_err(|error| error.to_string())?);
        Ok(bytes)
    }
}

/// Encodes a batch of one record from `{producer: ID, epoch: EPOCH, sequence: FIRST, transactional: true}`.
/// Omitted numbers are -1.
fn batch(
    said: &Map<String, Value>,
    number: impl Fn(&Value) -> Result<i64, String>,
) -> Result<Vec<u8>, String> {
    let of = |name: &str| said.get(name).map_or(Ok(-1), &number);
    let (id, epoch, sequence) = (of("producer")?, of("epoch")?, of("sequence")?);
    let is_transactional = said.get("transactional").and_then(Value::as_bool).unwrap_or_default();
    let mut builder = BatchBuilder::new(Compression::None)
        .producer(ProducerId(id), ProducerEpoch(epoch as i16), Sequence(sequence as i32))
        .transactional(is_transactional);
    builder.append(NO_TIMESTAMP, None, Some(b"value"), &[]);
    Ok(builder.finish().to_vec())
}

fn default(field: &'static Field, version: i16) -> Value {
    if field.default == "null" && field.is_nullable_in(version) {
        return Value::Null;
    }
    if field.array {
        return Value::Array(Vec::new());
    }
    match field.kind {
        Kind::Bool => (field.default == "true").into(),
        Kind::String | Kind::Bytes | Kind::Records => "".into(),
        Kind::Uuid => base::uuid::Uuid::ZERO.to_string().into(),
        Kind::Struct(fields) => {
            let present = fields.iter().filter(|field| field.is_in(version));
            Value::Object(present.map(|field| (name(field), default(field, version))).collect())
        }
        _ => field.default.parse::<i64>().unwrap_or(0).into(),
    }
}
