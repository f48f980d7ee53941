//! The DELIMITED format.
//!
//! The first value is quoted unless it begins with a letter or digit, and others only if necessary. This
//! matches ksqlDB's Java library, so that output lines are identical.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use formats::codec::CodecError;

use super::Codec;
use crate::data::cast;
use crate::data::types::{Field, SqlType};
use crate::data::value::Value;

pub(crate) struct Delimited {
    delimiter: char,
    kinds: Vec<SqlType>,
}

impl Delimited {
    pub(super) fn new(delimiter: char, columns: &[Field]) -> Self {
        Self { delimiter, kinds: columns.iter().map(|column| column.kind.clone()).collect() }
    }

    fn needs_quotes(&self, text: &str, is_first: bool) -> bool {
        let Some(begin) = text.chars().next() else { return is_first };
        is_first && !begin.is_ascii_alphanumeric()
            || begin <= '#'
            || text.contains(['\n', '\r', '"', self.delimiter])
            || text.ends_with(|c: char| c <= ' ')
    }
}

fn show(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::Bytes(bytes) => BASE64.encode(bytes),
        Value::Date(number) | Value::Time(number) => number.to_string(),
        Value::Timestamp(number) => number.to_string(),
        other => cast::display(other),
    }
}

impl Codec for Delimited {
    fn write(&self, values: &[Value]) -> Result<Option<Bytes>, CodecError> {
        let mut line = String::new();
        for (place, value) in values.iter().enumerate() {
            if place > 0 {
                line.push(self.delimiter);
            }
            let text = show(value);
            if !value.is_null() && self.needs_quotes(&text, place == 0) {
                line.push('"');
                line.push_str(&text.replace('"', "\"\""));
                line.push('"');
            } else {
                line.push_str(&text);
            }
        }
        Ok((!self.is_null(values)).then(|| line.into()))
    }

    fn is_null(&self, values: &[Value]) -> bool {
        values.len() == 1 && values[0].is_null()
    }

    fn read(&self, bytes: &Bytes) -> Result<Vec<Value>, CodecError> {
        let line = std::str::from_utf8(bytes).map_err(|error| error.to_string())?;
        let line = line.strip_prefix('\u{feff}').unwrap_or(line);
        let fields = split(line.trim_end_matches(['\r', '\n']), self.delimiter)?;
        if fields.len() != self.kinds.len() {
            return Err(CodecError::new(format!(
                "Unexpected field count, csvFields:{} schemaFields:{}",
                fields.len(),
                self.kinds.len()
            )));
        }
        fields.into_iter().zip(&self.kinds).map(|((text, quoted), kind)| parse(&text, quoted, kind)).collect()
    }
}

fn parse(text: &str, quoted: bool, kind: &SqlType) -> Result<Value, CodecError> {
    if text.is_empty() && !quoted {
        return Ok(Value::Null);
    }
    let number = || {
        text.trim()
            .parse::<i64>()
            .map_err(|_| CodecError::new(format!("'{text}' is not a valid {}", kind.base())))
    };
    let small = || {
        i32::try_from(number()?)
            .map_err(|_| CodecError::new(format!("'{text}' is out of range for {}", kind.base())))
    };

    Ok(match kind {
        SqlType::Bytes => Value::Bytes(BASE64.decode(text).map_err(|error| error.to_string())?.into()),
        SqlType::Date => Value::Date(small()?),
        SqlType::Time => match small()? {
            millis @ 0..86_400_000 => Value::Time(millis),
            _ => return Err(CodecError::new(format!("'{text}' is out of range for TIME"))),
        },
        SqlType::Timestamp => Value::Timestamp(number()?),
        // Databases export booleans as digits. Words are read as by CAST.
        SqlType::Boolean if ["0", "1"].contains(&text.trim()) => Value::Boolean(text.trim() == "1"),
        kind => cast::parse(text, kind)?,
    })
}

/// Splits a line into fields, each with whether it was quoted.
fn split(line: &str, delimiter: char) -> Result<Vec<(String, bool)>, CodecError> {
    let mut fields = Vec::new();
    let mut chars = line.chars().peekable();
    loop {
        let mut field = String::new();
        let quoted = chars.next_if_eq(&'"').is_some();
        if quoted {
            loop {
                match chars.next() {
                    Some('"') if chars.next_if_eq(&'"').is_some() => field.push('"'),
                    Some('"') => break,
                    Some(c) => field.push(c),
                    None => return Err(CodecError::new("a quoted value has no end")),
                }
            }
        }

        while let Some(c) = chars.next_if(|c| *c != delimiter) {
            field.push(c);
        }
        fields.push((field, quoted));
        if chars.next().is_none() {
            return Ok(fields);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::columns;
    use super::*;

    #[test]
    fn lines_are_quoted_as_javas_are() {
        let check = |schema: &str, line: &str, expect: &str| {
            let codec = Delimited::new(',', &columns(schema));
            let values = codec.read(&Bytes::copy_from_slice(line.as_bytes())).unwrap();
            assert_eq!(codec.write(&values).unwrap().unwrap(), expect, "{line}");
        };
        check("A INT, B STRING", "-1,a", "\"-1\",a");
        check("A STRING, B INT", "a,-1", "a,-1");
        check("A STRING, B STRING", "\"a,\"\"b\",", "\"a,\"\"b\",");
        check("A DECIMAL(33, 16)", ".12", "0.1200000000000000");
        check("A BYTES, B DATE, C DOUBLE", "IQ==,5,1", "IQ==,5,1.0");
        let codec = Delimited::new('|', &columns("A INT, B INT"));
        assert!(codec.read(&Bytes::from_static(b"1")).is_err());
        assert!(codec.read(&Bytes::from_static(b"1|x")).is_err());
    }

    #[test]
    fn a_value_is_read_as_written_or_refused() {
        let read = |schema, text: &'static str| Delimited::new(',', &columns(schema)).read(&text.into()).ok();
        for (texts, expect) in [(["1", "t", "TRUE", " yes"], true), (["0", "f", "False", "no"], false)] {
            for text in texts {
                assert_eq!(read("A BOOLEAN", text), Some(vec![Value::Boolean(expect)]), "{text}");
            }
        }
        for (schema, text) in
            [("A BOOLEAN", "2"), ("A BOOLEAN", "maybe"), ("A DATE", "4294967297"), ("A TIME", "4294967297")]
        {
            assert_eq!(read(schema, text), None, "{schema}: {text}");
        }
    }
}
