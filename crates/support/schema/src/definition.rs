//! Schema definitions, their references, and their parsed form.

use std::collections::BTreeMap;

use apache_avro::Schema as Avro;
use prost_reflect::FileDescriptor;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use crate::canonical;
use crate::error::{Error, Result};

/// The schema type.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Kind {
    /// Avro.
    #[default]
    #[serde(rename = "AVRO")]
    Avro,
    /// Protocol Buffers, as text.
    #[serde(rename = "PROTOBUF")]
    Protobuf,
    /// JSON Schema.
    #[serde(rename = "JSON")]
    Json,
}

impl Kind {
    /// Returns the name used in `schemaType`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Avro => "AVRO",
            Self::Protobuf => "PROTOBUF",
            Self::Json => "JSON",
        }
    }

    fn is_avro(&self) -> bool {
        *self == Self::Avro
    }
}

/// A reference to another registered schema.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Reference {
    /// The name used in the referring schema: an Avro type, a Protobuf file or a JSON Schema URL.
    pub name: String,
    /// The subject of the referenced schema.
    pub subject: String,
    /// The version of the referenced schema in that subject.
    pub version: i32,
}

/// A schema as clients send it.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Definition {
    /// The schema type; Avro by default.
    #[serde(rename = "schemaType", default, skip_serializing_if = "Kind::is_avro")]
    pub kind: Kind,
    /// The schemas that it references.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub references: Vec<Reference>,
    /// The text.
    pub schema: String,
}

/// A parsed schema.
#[derive(Clone, Debug)]
pub enum Schema {
    /// An Avro schema, and the schemas that it references.
    Avro(Box<Avro>, Vec<Avro>),
    /// A file and those that it imports.
    Protobuf(FileDescriptor),
    /// A JSON Schema, and its referenced documents by name.
    Json(Json, BTreeMap<String, Json>),
}

impl Schema {
    /// Parses a schema. `named` holds the name and text of each reference, dependencies first.
    ///
    /// # Errors
    /// The schema is invalid.
    pub fn parse(kind: Kind, text: &str, named: &[(String, String)]) -> Result<Self> {
        match kind {
            Kind::Avro => {
                let others: Vec<&str> = named.iter().map(|(_, text)| text.as_str()).collect();
                let parsed = Avro::parse_str_with_list(text, others);
                let (schema, others) = parsed.map_err(Error::invalid_schema)?;
                Ok(Self::Avro(Box::new(schema), others))
            }
            Kind::Protobuf => crate::protobuf::compile(text, named).map(Self::Protobuf),
            Kind::Json => {
                let read = |text: &str| serde_json::from_str::<Json>(text).map_err(Error::invalid_schema);
                let schema = read(text)?;
                if !schema.is_object() && !schema.is_boolean() {
                    return Err(Error::invalid_schema("a JSON schema is an object, true or false"));
                }
                let named = named.iter().map(|(name, text)| Ok((name.clone(), read(text)?)));
                Ok(Self::Json(schema, named.collect::<Result<_>>()?))
            }
        }
    }
}

impl Definition {
    /// Returns the canonical form that is stored. Schemas that differ only in whitespace have the same one.
    ///
    /// # Errors
    /// An Avro or JSON schema is not valid JSON.
    pub fn canonical(&self) -> Result<Self> {
        let schema = match self.kind {
            Kind::Protobuf => self.schema.trim().to_owned(),
            kind => {
                let json: Json = match serde_json::from_str(&self.schema) {
                    Ok(json) => json,
                    // `string` without quotes is a schema, too.
                    Err(_) if kind == Kind::Avro && self.schema.chars().all(char::is_alphanumeric) => {
                        Json::String(self.schema.clone())
                    }
                    Err(error) => return Err(Error::invalid_schema(error)),
                };
                if kind == Kind::Avro { canonical::avro(&json).to_string() } else { json.to_string() }
            }
        };
        Ok(Self { schema, ..self.clone() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_descriptor_is_the_same_schema_as_its_text() {
        let text =
            "syntax = \"proto3\"; import \"google/type/date.proto\"; message M { google.type.Date day = 1; }";
        let schema = Schema::parse(Kind::Protobuf, text, &[]).unwrap();
        let again = Schema::parse(Kind::Protobuf, &schema.serialized().unwrap(), &[]).unwrap();
        let Schema::Protobuf(file) = &again else { panic!("it was parsed as Protobuf") };
        assert_eq!(file.messages().map(|message| message.full_name().to_owned()).collect::<Vec<_>>(), ["M"]);
        assert_eq!(again.serialized(), schema.serialized());
    }

    impl Schema {
        fn serialized(&self) -> Option<String> {
            if let Self::Protobuf(file) = self { Some(crate::protobuf::serialize(file)) } else { None }
        }
    }
}
