//! Records in the JSON encoding that their own format defines, for the console tools.

use bytes::Bytes;
use prost_reflect::DynamicMessage;
use prost_reflect::prost::Message as _;
use schema::Schema;
use serde_json::Value as Json;

use crate::codec::json_validation::Validator;
use crate::codec::wire_format::prefix;
use crate::codec::{avro, avro_json, protobuf};
use crate::{RegisteredSchema, Result};

/// Encodes JSON text as a whole record, with its schema id.
pub fn encode(schema: &RegisteredSchema, text: &str) -> Result<Bytes> {
    let (mut out, codec) = (prefix(schema.id), &schema.codec);
    let parsed: Json = serde_json::from_str(text).map_err(|error| format!("invalid JSON: {error}"))?;
    match &*codec.schema {
        Schema::Avro(schema, _) => {
            avro::write(&mut out, &avro_json::parse(&parsed, schema, &codec.names)?, schema, &codec.names)?;
            return Ok(avro::remove_length(out.into(), schema)?);
        }
        Schema::Protobuf(file) => {
            let message = protobuf::message(file, None)?;
            protobuf::put_indexes(&mut out, file, &message);
            out.extend(
                DynamicMessage::deserialize(message, parsed)
                    .map_err(|error| error.to_string())?
                    .encode_to_vec(),
            );
        }
        Schema::Json(root, named) => {
            let validator = codec.validator.get_or_init(|| Validator::new(root, named));
            validator.as_ref().map_err(Clone::clone)?.validate(&parsed)?;
            out.extend(text.trim().bytes());
        }
    }
    Ok(out.into())
}

/// Decodes what follows the schema id.
pub fn decode(schema: &RegisteredSchema, mut bytes: Bytes) -> Result<String> {
    let codec = &schema.codec;
    Ok(match &*codec.schema {
        Schema::Avro(schema, _) => avro_json::print(
            &avro::read(&mut avro::add_length(bytes, schema), schema, &codec.names)?,
            schema,
            &codec.names,
        )?
        .to_string(),
        Schema::Protobuf(file) => {
            let message = DynamicMessage::decode(protobuf::take_indexes(&mut bytes, file)?, bytes)
                .map_err(|error| error.to_string())?;
            serde_json::to_string(&message).map_err(|error| error.to_string())?
        }
        Schema::Json(..) => String::from_utf8(bytes.into()).map_err(|error| error.to_string())?,
    })
}
