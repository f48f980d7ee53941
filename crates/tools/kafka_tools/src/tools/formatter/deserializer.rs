//! Equivalents of Kafka's built-in deserializers.

use std::fmt::{Debug, UpperExp};

/// How bytes become text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Deserializer {
    /// The raw bytes. For ByteArray and ByteBuffer, Apache Kafka prints the Java object instead.
    Raw,
    String,
    Bytes,
    Integer,
    Long,
    Short,
    Float,
    Double,
    Boolean,
    Uuid,
    Void,
}

const NAMES: [(&str, Deserializer); 12] = [
    ("ByteArray", Deserializer::Raw),
    ("ByteBuffer", Deserializer::Raw),
    ("String", Deserializer::String),
    ("Bytes", Deserializer::Bytes),
    ("Integer", Deserializer::Integer),
    ("Long", Deserializer::Long),
    ("Short", Deserializer::Short),
    ("Float", Deserializer::Float),
    ("Double", Deserializer::Double),
    ("Boolean", Deserializer::Boolean),
    ("UUID", Deserializer::Uuid),
    ("Void", Deserializer::Void),
];

impl Deserializer {
    /// Looks up a deserializer by simple class name.
    pub(super) fn named(class: &str) -> Option<Self> {
        let name = class.rsplit('.').next()?;
        let name = name.strip_suffix("Deserializer").unwrap_or(name);
        NAMES.iter().find(|(known, _)| *known == name).map(|(_, deserializer)| *deserializer)
    }

    /// Returns the text that Kafka's deserializer would print.
    ///
    /// # Errors
    /// The bytes are invalid for the type. The message is Kafka's.
    pub(super) fn text(self, bytes: &[u8]) -> Result<Vec<u8>, String> {
        let text = match self {
            Self::Raw => return Ok(bytes.to_vec()),
            Self::String => String::from_utf8_lossy(bytes).into_owned(),
            Self::Bytes => bytes.iter().map(|byte| escaped(*byte)).collect(),
            Self::Integer => i32::from_be_bytes(self.sized(bytes)?).to_string(),
            Self::Long => i64::from_be_bytes(self.sized(bytes)?).to_string(),
            Self::Short => i16::from_be_bytes(self.sized(bytes)?).to_string(),
            Self::Float => float(f32::from_be_bytes(self.sized(bytes)?)),
            Self::Double => float(f64::from_be_bytes(self.sized(bytes)?)),
            Self::Boolean => match self.sized(bytes)? {
                [0] => "false".to_owned(),
                [1] => "true".to_owned(),
                [other] => {
                    return Err(serialization(&format!(
                        "Unexpected byte received by BooleanDeserializer: {other}"
                    )));
                }
            },
            Self::Uuid => {
                let text = String::from_utf8_lossy(bytes);
                let parts: Vec<_> = text.split('-').map(|part| u64::from_str_radix(part, 16)).collect();
                match parts[..] {
                    [Ok(a), Ok(b), Ok(c), Ok(d), Ok(e)] => {
                        format!("{a:08x}-{b:04x}-{c:04x}-{d:04x}-{e:012x}")
                    }
                    _ => return Err(serialization("Error parsing data into UUID")),
                }
            }
            Self::Void => {
                return Err(
                    "java.lang.IllegalArgumentException: Data should be null for a VoidDeserializer."
                        .to_owned(),
                );
            }
        };
        Ok(text.into_bytes())
    }

    fn sized<const SIZE: usize>(self, bytes: &[u8]) -> Result<[u8; SIZE], String> {
        // Kafka's messages for floating-point types do not name the deserializer.
        let name = match self {
            Self::Float | Self::Double => String::new(),
            other => format!("{other:?}"),
        };
        let wrong = |_| serialization(&format!("Size of data received by {name}Deserializer is not {SIZE}"));
        bytes.try_into().map_err(wrong)
    }
}

fn serialization(text: &str) -> String {
    format!("org.apache.kafka.common.errors.SerializationException: {text}")
}

fn escaped(byte: u8) -> String {
    match byte {
        b' '..=b'~' if byte != b'\\' => char::from(byte).to_string(),
        _ => format!("\\x{byte:02X}"),
    }
}

/// Formats a floating-point number as Java does: `0.5`, `1.0E10`.
fn float(number: impl Into<f64> + Debug + UpperExp + Copy) -> String {
    let size = number.into().abs();
    if size.is_infinite() {
        return if number.into() > 0.0 { "Infinity" } else { "-Infinity" }.to_owned();
    }
    if size == 0.0 || size.is_nan() || (1e-3..1e7).contains(&size) {
        return format!("{number:?}");
    }
    let text = format!("{number:E}");
    if text.contains('.') { text } else { text.replace('E', ".0E") }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As Apache Kafka's classes read the same bytes.
    #[test]
    fn bytes_become_kafkas_text() {
        let check = |name: &str, bytes: &[u8], expect: Result<&str, &str>| {
            let text = Deserializer::named(name).unwrap().text(bytes);
            let text = text.map(|text| String::from_utf8(text).unwrap());
            assert_eq!(text, expect.map(str::to_owned).map_err(serialization), "{name} {bytes:?}");
        };
        check("org.apache.kafka.common.serialization.IntegerDeserializer", &[1, 2, 3, 4], Ok("16909060"));
        check("Long", &[0, 0, 0, 1, 0, 0, 0, 2], Ok("4294967298"));
        check("Long", &[1, 2], Err("Size of data received by LongDeserializer is not 8"));
        check("Short", &[1, 2], Ok("258"));
        check("Float", &[0xc0, 0x49, 0x0f, 0xdb], Ok("-3.1415927"));
        check("Float", &[1, 2, 3, 4], Ok("2.3879393E-38"));
        check("Double", &1e10f64.to_be_bytes(), Ok("1.0E10"));
        check("Double", b"", Err("Size of data received by Deserializer is not 8"));
        check("Boolean", &[1], Ok("true"));
        check("Boolean", &[2], Err("Unexpected byte received by BooleanDeserializer: 2"));
        check("UUID", b"0-0-1-0-2", Ok("00000000-0000-0001-0000-000000000002"));
        check("UUID", b"null", Err("Error parsing data into UUID"));
        check("Bytes", &[65, 200, 92, 32], Ok("A\\xC8\\x5C "));
        check("String", &[65, 200], Ok("A\u{fffd}"));
        assert_eq!(Deserializer::named("com.example.Avro"), None);
    }
}
