//! Schema resolution: finds a reader's fields in the records of another writer schema.
//!
//! Avro matches fields by name or alias, and gives a missing one the reader's default. Protobuf matches the fields of one message
//! by number. Unlike in Avro's specification, the writer's aliases count too, so that a running reader survives a rename.

use apache_avro::Schema as Avro;
use prost_reflect::{Kind, MessageDescriptor};
use schema::Schema;

use super::adapt::adapt;
use super::wire_format::Prepared;
use super::{avro, avro_json, protobuf};
use crate::data::types::{Field, SqlType};
use crate::data::value::Value;

/// A position in a schema.
#[derive(Clone)]
pub enum Shape<'a> {
    Avro(&'a Avro, &'a avro::Names),
    Protobuf(MessageDescriptor),
    /// It has no fields, or its format has no rules.
    Plain,
}

struct Member<'a> {
    /// Its name, then its aliases.
    names: Vec<String>,
    number: Option<u32>,
    default: Option<&'a serde_json::Value>,
    shape: Shape<'a>,
}

impl Member<'_> {
    fn is_named(&self, name: &str) -> bool {
        self.names.iter().any(|own| own.eq_ignore_ascii_case(name))
    }
}

impl<'a> Shape<'a> {
    /// `message` names one of the messages of a Protobuf schema.
    pub fn of(schema: &'a Prepared, message: Option<&str>) -> Self {
        match &*schema.schema {
            Schema::Avro(root, _) => Self::Avro(root, &schema.names),
            Schema::Protobuf(file) => protobuf::message(file, message).map_or(Self::Plain, Self::Protobuf),
            Schema::Json(..) => Self::Plain,
        }
    }

    /// Looks through references, optional types, arrays and maps.
    fn members(&self) -> Vec<Member<'a>> {
        match self {
            Self::Avro(schema, names) => match avro::target(schema, names) {
                Ok(Avro::Record(record)) => (record.fields.iter())
                    .map(|field| Member {
                        names: std::iter::once(&field.name).chain(&field.aliases).cloned().collect(),
                        number: None,
                        default: field.default.as_ref(),
                        shape: Self::Avro(&field.schema, names),
                    })
                    .collect(),
                Ok(Avro::Array(array)) => Self::Avro(&array.items, names).members(),
                Ok(Avro::Map(map)) => Self::Avro(&map.types, names).members(),
                Ok(Avro::Union(union)) if let [only] = avro::branches(union).collect::<Vec<_>>()[..] => {
                    Self::Avro(only, names).members()
                }
                _ => Vec::new(),
            },
            Self::Protobuf(message) => (message.fields())
                .map(|field| Member {
                    names: vec![field.name().to_owned()],
                    number: Some(field.number()),
                    default: None,
                    shape: match protobuf::entry(&field).map_or(field.kind(), |(_, value)| value.kind()) {
                        Kind::Message(inner) => Self::Protobuf(inner),
                        _ => Self::Plain,
                    },
                })
                .collect(),
            Self::Plain => Vec::new(),
        }
    }

    /// Whether both are versions of a message. Generated messages share a name, and number their fields by position.
    fn shares_numbers(&self, other: &Self) -> bool {
        matches!((self, other), (Self::Protobuf(a), Self::Protobuf(b))
            if a.full_name() == b.full_name() && !a.name().starts_with("ConnectDefault"))
    }

    /// Converts the default of an Avro field. That of a union has one of its types, without a label.
    fn default(&self, json: &serde_json::Value, wanted: &SqlType) -> Option<Value> {
        let Self::Avro(schema, names) = self else { return None };
        match avro::target(schema, names).ok()? {
            _ if json.is_null() => Some(Value::Null),
            Avro::Union(union) => {
                avro::branches(union).find_map(|one| Self::Avro(one, names).default(json, wanted))
            }
            schema => {
                let value = avro_json::parse(json, schema, names).ok()?;
                let kind = match (avro::infer_with_units(schema, names).ok()?, &value) {
                    (SqlType::Date | SqlType::Time, Value::Integer(_)) => SqlType::Integer,
                    (SqlType::Timestamp, Value::Bigint(_)) => SqlType::Bigint,
                    (kind, _) => kind,
                };
                adapt(&value, &kind, wanted).ok()
            }
        }
    }
}

/// Converts the values of a writer schema to a reader's type.
pub enum Resolution {
    Adapt(SqlType, SqlType),
    /// Both formats can change a field between string and bytes.
    Utf8,
    Constant(Value),
    /// A field of the writer's record.
    Field(usize, Box<Resolution>),
    /// Each part is computed from the whole value.
    Record(Vec<Resolution>),
    Array(Box<Resolution>),
    Map(Box<Resolution>, Box<Resolution>),
}

impl Resolution {
    /// Adds to `missing` the reader's Avro fields that have neither a value nor a default.
    pub fn new(
        (writer, from): (&Shape<'_>, &SqlType),
        (reader, to): (&Shape<'_>, &SqlType),
        missing: &mut Vec<String>,
    ) -> Self {
        match (from, to) {
            (SqlType::Struct(own), SqlType::Struct(wanted)) => {
                let (written, read) = (writer.members(), reader.members());
                let field = |wanted: &Field| {
                    let mut named = read.iter().filter(|member| member.is_named(&wanted.name));
                    let exact = read.iter().find(|member| member.names[0] == wanted.name);
                    let declared = exact
                        .or_else(|| named.find(|member| member.names[0].eq_ignore_ascii_case(&wanted.name)));
                    let declared =
                        declared.or_else(|| read.iter().find(|member| member.is_named(&wanted.name)));
                    let number =
                        declared.and_then(|member| member.number).filter(|_| writer.shares_numbers(reader));
                    let Some(place) = find(own, &written, wanted, declared, number) else {
                        let default =
                            declared.and_then(|member| member.shape.default(member.default?, &wanted.kind));
                        if default.is_none() && declared.is_some() && matches!(reader, Shape::Avro(..)) {
                            missing.push(wanted.name.clone());
                        }
                        return Self::Constant(default.unwrap_or_default());
                    };
                    let source = written.iter().find(|member| member.names[0] == own[place].name);
                    let [source, target] =
                        [source, declared].map(|member| member.map_or(&Shape::Plain, |member| &member.shape));
                    Self::Field(
                        place,
                        Box::new(Self::new((source, &own[place].kind), (target, &wanted.kind), missing)),
                    )
                };
                Self::Record(wanted.iter().map(field).collect())
            }
            (SqlType::Array(from), SqlType::Array(to)) => {
                Self::Array(Box::new(Self::new((writer, from), (reader, to), missing)))
            }
            (SqlType::Map(k1, from), SqlType::Map(k2, to)) => Self::Map(
                Box::new(Self::Adapt((**k1).clone(), (**k2).clone())),
                Box::new(Self::new((writer, from), (reader, to), missing)),
            ),
            (SqlType::String, SqlType::Bytes) | (SqlType::Bytes, SqlType::String) => Self::Utf8,
            _ => Self::Adapt(from.clone(), to.clone()),
        }
    }

    pub fn apply(&self, value: &Value) -> Result<Value, String> {
        Ok(match (self, value) {
            (_, Value::Null) => Value::Null,
            (Self::Adapt(from, to), _) => adapt(value, from, to)?,
            (Self::Constant(constant), _) => constant.clone(),
            (Self::Utf8, Value::String(text)) => Value::Bytes(text.as_bytes().to_vec().into()),
            (Self::Utf8, Value::Bytes(bytes)) => {
                Value::text(std::str::from_utf8(bytes).map_err(|error| error.to_string())?)
            }
            (Self::Field(place, inner), Value::Struct(values)) => inner.apply(&values[*place])?,
            (Self::Record(parts), _) => {
                Value::Struct(parts.iter().map(|part| part.apply(value)).collect::<Result<_, _>>()?)
            }
            (Self::Array(item), Value::Array(items)) => {
                Value::Array(items.iter().map(|one| item.apply(one)).collect::<Result<_, _>>()?)
            }
            (Self::Map(keys, values), Value::Map(entries)) => {
                let entry = |(key, value): &(Value, Value)| Ok((keys.apply(key)?, values.apply(value)?));
                Value::Map(entries.iter().map(entry).collect::<Result<_, String>>()?)
            }
            _ => return Err("a value does not have the type of its schema".to_owned()),
        })
    }
}

/// Returns the place of the writer's field for a wanted one, which the reader schema may declare.
fn find(
    own: &[Field],
    written: &[Member<'_>],
    wanted: &Field,
    declared: Option<&Member<'_>>,
    number: Option<u32>,
) -> Option<usize> {
    let place_of = |member: &Member<'_>| own.iter().position(|field| field.name == member.names[0]);
    if number.is_some() {
        return written.iter().find(|member| member.number == number).and_then(place_of);
    }
    let is_alias = |member: &&Member<'_>| {
        member.is_named(&wanted.name) || declared.is_some_and(|declared| declared.is_named(&member.names[0]))
    };
    (own.iter().position(|field| field.name == wanted.name))
        .or_else(|| own.iter().position(|field| field.name.eq_ignore_ascii_case(&wanted.name)))
        .or_else(|| written.iter().find(is_alias).and_then(place_of))
}
