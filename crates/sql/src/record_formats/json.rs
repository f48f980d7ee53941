//! The JSON format: an object with all columns, or a single unwrapped value.

use bytes::Bytes;
use formats::codec::CodecError;
use formats::codec::json::{read_fields, write_fields};
pub(crate) use formats::codec::json::{read_value, write_value};

use super::Codec;
use super::json_scan::{self, Name};
use crate::data::slab;
use crate::data::types::Field;
use crate::data::value::Value;

pub(crate) struct Json {
    columns: Vec<Field>,
    names: Vec<Name>,
    wrapped: bool,
}

impl Json {
    pub(super) fn new(columns: &[Field], wrapped: bool) -> Self {
        Self { columns: columns.to_vec(), names: Name::of(columns), wrapped }
    }
}

impl Codec for Json {
    fn write(&self, values: &[Value]) -> Result<Option<Bytes>, CodecError> {
        let mut out = String::with_capacity(32 * values.len());
        if self.wrapped {
            write_fields(&mut out, &self.columns, values, false);
        } else if values[0].is_null() {
            return Ok(None);
        } else {
            write_value(&mut out, &values[0], &self.columns[0].kind, false);
        }
        Ok(Some(out.into()))
    }

    fn write_transient(&self, values: &[Value]) -> Result<Option<Bytes>, CodecError> {
        if !self.wrapped {
            return self.write(values);
        }
        Ok(Some(slab::serialize(|out| {
            let mut text = String::from_utf8(std::mem::take(out)).expect("the buffer is empty");
            write_fields(&mut text, &self.columns, values, false);
            *out = text.into_bytes();
        })))
    }

    fn is_null(&self, values: &[Value]) -> bool {
        !self.wrapped && values[0].is_null()
    }

    fn read(&self, bytes: &Bytes) -> Result<Vec<Value>, CodecError> {
        let mut values = Vec::new();
        self.read_used(bytes, &[], &mut values).map(|()| values)
    }

    fn read_used(&self, bytes: &Bytes, used: &[bool], values: &mut Vec<Value>) -> Result<(), CodecError> {
        let text = std::str::from_utf8(bytes).map_err(|error| error.to_string())?;
        let text = text.strip_prefix('\u{feff}').unwrap_or(text);
        if !self.wrapped {
            *values = vec![read_value(text, &self.columns[0].kind)?];
        } else if json_scan::read(text, &self.columns, &self.names, used, values).is_none() {
            *values = read_fields(text, &self.columns)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::columns;
    use super::*;

    #[test]
    fn objects_are_read_leniently_and_written_strictly() {
        let check = |schema: &str, wrapped: bool, text: &str, expect: &str| {
            let codec = Json::new(&columns(schema), wrapped);
            let values = codec.read(&Bytes::copy_from_slice(text.as_bytes())).unwrap();
            assert_eq!(codec.write(&values).unwrap().unwrap_or_default(), expect);
        };
        check("A INT, B STRING", true, r#"{"a": "2", "b": 1.50, "c": [1]}"#, r#"{"A":2,"B":"1.50"}"#);
        check("A INT, `a` INT", true, r#"{"a": 1, "A": 2}"#, r#"{"A":2,"a":1}"#);
        check(
            "A DECIMAL(33,16)",
            true,
            r#"{"A": 12345678987654321.2345678987654321}"#,
            r#"{"A":12345678987654321.2345678987654321}"#,
        );
        check("A ARRAY<DOUBLE>", false, "[1, null]", "[1.0,null]");
        check("A STRUCT<B MAP<STRING, DATE>>", true, r#"{"a":{"B":{"x":5}}}"#, r#"{"A":{"B":{"x":5}}}"#);
        check("A STRING", true, r#"{"A": {"x": [1, 2]}}"#, r#"{"A":"{\"x\":[1,2]}"}"#);
        check("A INT", false, "null", "");
        assert!(Json::new(&columns("A DATE"), false).read(&Bytes::from_static(b"1700000000000")).is_err());
        let codec = Json::new(&columns("A INT"), true);
        for wrong in ["", "[]", r#"{"A": 2147483648}"#, "{", r#"{"A": "x"}"#, r#"{"A":1} 2"#] {
            assert!(codec.read(&Bytes::copy_from_slice(wrong.as_bytes())).is_err(), "{wrong}");
        }
    }
}
