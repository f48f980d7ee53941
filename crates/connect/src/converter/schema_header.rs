//! Writes and resolves the entries of the [header](NAME) that names the schemas of JSON without an envelope.
//!
//! Invariant: a reference describes only the bytes that it was written for. Applications keep the headers of records that they rewrite.

use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
pub(crate) use formats::captured::SCHEMA_HEADER as NAME;
use formats::captured::SchemaEntry;
use formats::schema_id::Part;

use super::json::{self, Encoding};
use crate::data::{SchemaAndValue, SchemaRef};
use crate::error::Result;

/// The first 96 bits of the SHA-256 of a schema's JSON, in Base64.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct SchemaHash([u8; 16]);

impl SchemaHash {
    pub(crate) fn of(schema_json: &[u8]) -> Self {
        let digest = ring::digest::digest(&ring::digest::SHA256, schema_json);
        Self::parse(&URL_SAFE_NO_PAD.encode(&digest.as_ref()[..12])).expect("12 bytes are 16 characters")
    }

    fn parse(text: &str) -> Option<Self> {
        let bytes: [u8; 16] = text.as_bytes().try_into().ok()?;
        let is_base64 = bytes.iter().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_'));
        is_base64.then_some(Self(bytes))
    }

    fn as_str(&self) -> &str {
        std::str::from_utf8(&self.0).expect("Base64 is ASCII")
    }
}

impl fmt::Display for SchemaHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// What the header says about a key or a value.
#[derive(Debug)]
pub(crate) struct SchemaReference {
    pub(crate) hash: SchemaHash,
    is_text: bool,
    checksum: u32,
}

impl SchemaReference {
    pub(crate) fn new(hash: SchemaHash, encoding: Encoding, bytes: &[u8]) -> Self {
        Self { hash, is_text: encoding.text, checksum: crc_fast::crc32_iscsi(bytes) }
    }

    pub(crate) fn append_to(&self, header: &mut String, part: Part) {
        SchemaEntry::new(self.is_text, self.hash.as_str(), self.checksum).append_to(header, part);
    }

    /// Returns `None` if the header has no valid entry for this part.
    pub(crate) fn find(header: &[u8], part: Part) -> Option<Self> {
        let entry = SchemaEntry::find(header, part)?;
        Some(Self { hash: SchemaHash::parse(entry.hash)?, is_text: entry.is_text, checksum: entry.checksum })
    }

    /// Returns whether the reference was written for exactly these bytes.
    pub(crate) fn describes(&self, bytes: &[u8]) -> bool {
        crc_fast::crc32_iscsi(bytes) == self.checksum
    }

    /// Reads the bytes with their schema, which restores the typed value that the source connector had.
    pub(crate) fn read(&self, schema: SchemaRef, bytes: &[u8]) -> Result<SchemaAndValue> {
        let value = json::read_payload(bytes, &schema, Encoding { text: self.is_text, defaults: false })?;
        Ok(SchemaAndValue::new(schema, value))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Properties;
    use crate::data::{Decimal, Schema, Struct, Value};

    /// A value of each type, derived from `number`.
    fn columns(number: i64) -> Vec<(Schema, Value)> {
        let temporal = |schema: Schema, name: &str| schema.named(format!("io.debezium.time.{name}"));
        let wide = Decimal::new(i128::from(number) * i128::from(number / 3), 9);
        let variable = Schema::structure([("scale", Schema::int32()), ("value", Schema::bytes())])
            .named("io.debezium.data.VariableScaleDecimal")
            .optional();
        let digits = vec![wide.normalized().scale.into(), wide.normalized().to_bytes().into()];
        let small = number as i32;
        vec![
            (Schema::int16().default(7_i16), (number as i16).into()),
            (Schema::float32(), (number as f32 / 7.0).into()),
            (Schema::float64(), (number as f64 / 7e5).into()),
            (Schema::string().default("none"), number.to_string().into()),
            (Schema::bytes(), number.to_be_bytes().to_vec().into()),
            (Schema::decimal(2).default(Decimal::new(50, 2)), Decimal::new(number, 2).into()),
            (Schema::decimal(9), wide.into()),
            (variable.clone(), Struct::of(variable.into(), digits).unwrap().into()),
            (Schema::date(), Value::Date(small)),
            (Schema::time(), Value::Time(small)),
            (Schema::timestamp(), Value::Timestamp(number)),
            (temporal(Schema::int32(), "Date").default(0), small.into()),
            (temporal(Schema::int32(), "Time"), small.into()),
            (temporal(Schema::int64(), "MicroTime"), number.into()),
            (temporal(Schema::int64(), "Timestamp"), number.into()),
            (temporal(Schema::int64(), "MicroTimestamp"), number.into()),
            (Schema::array(Schema::date().optional()), vec![Value::Date(small), Value::Null].into()),
        ]
    }

    /// A change event whose row has nulls where `nulls` has ones.
    fn event(number: i64, nulls: u64) -> SchemaAndValue {
        let mut fields = Vec::new();
        let mut values = Vec::new();
        for (index, (schema, value)) in columns(number).into_iter().enumerate() {
            let is_null = schema.default.is_none() && (nulls >> index) & 1 == 1;
            fields.push((format!("c{index}"), schema.optional()));
            values.push(if is_null { Value::Null } else { value });
        }
        let row = Struct::of(Schema::structure(fields).optional().into(), values).unwrap();
        let schema = Schema::structure(["before", "after"].map(|name| (name, row.schema().clone())));
        let before = (number % 2 == 0).then(|| row.clone());
        Struct::of(schema.into(), vec![before.into(), row.into()]).unwrap().into()
    }

    #[test]
    fn values_of_every_type_and_magnitude_return_in_both_encodings() {
        for format in ["text", "physical"] {
            let settings = [("schemas.enable", "false"), ("logical.format", format)];
            let settings: Properties = settings.map(|(name, value)| (name.into(), value.into())).into();
            let converter = json::JsonConverter::parse(&settings).unwrap();
            for seed in 0..256_u64 {
                let bits = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15);
                let data = event(bits as i64 >> (seed % 64), (bits >> 20) & (bits >> 40));
                let bytes = crate::converter::Converter::write(&converter, "", &data).unwrap().unwrap();
                let mut stored = Vec::new();
                json::write_schema(&mut stored, data.schema.as_ref().unwrap()).unwrap();
                let encoding = converter.schemaless_encoding().unwrap();
                let mut header = String::new();
                SchemaReference::new(SchemaHash::of(&stored), encoding, &bytes)
                    .append_to(&mut header, Part::Value);

                let reference = SchemaReference::find(header.as_bytes(), Part::Value).unwrap();
                assert!(reference.describes(&bytes) && !reference.describes(b"{}"));
                assert_eq!(reference.hash, SchemaHash::of(&stored));
                let schema = json::read_schema(std::str::from_utf8(&stored).unwrap()).unwrap();
                assert!(reference.read(schema, &bytes).unwrap() == data, "{format} {seed}: {bytes:?}");
            }
        }
    }

    #[test]
    fn the_stored_format_is_stable() {
        let header = b"k:p:ungWv48Bz-pBQUDe:e3069283,v:t:ungWv48Bz-pBQUDe:00000000";
        let key = SchemaReference::find(header, Part::Key).unwrap();
        assert!(key.hash == SchemaHash::of(b"abc") && key.describes(b"123456789") && !key.is_text);
        assert!(SchemaReference::find(header, Part::Value).unwrap().is_text);
        let mut written = String::new();
        for part in [Part::Key, Part::Value] {
            SchemaReference::find(header, part).unwrap().append_to(&mut written, part);
        }
        assert_eq!(written.as_bytes(), header);
        assert_eq!(written.len(), written.capacity());
        for invalid in ["", "v:", "v:x:ungWv48Bz-pBQUDe:0", "v:t:ungW:0", "v:t:ungWv48Bz-pBQUDeAAAA:0"] {
            assert!(SchemaReference::find(invalid.as_bytes(), Part::Value).is_none(), "{invalid}");
        }
    }
}
