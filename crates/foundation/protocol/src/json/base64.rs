//! Bytes as text: base64 with `+`, `/` and padding, as Kafka's tools print them.

use ::base64::Engine;
use ::base64::engine::{GeneralPurpose, GeneralPurposeConfig};

/// The base64 engine. Like Java's decoder, this engine ignores unused bits of the last digit.
const ENGINE: GeneralPurpose = GeneralPurpose::new(
    &::base64::alphabet::STANDARD,
    GeneralPurposeConfig::new().with_decode_allow_trailing_bits(true),
);

/// Encodes `bytes`.
pub fn encode(bytes: &[u8]) -> String {
    ENGINE.encode(bytes)
}

/// Decodes `text`, or returns `None` if it is not base64.
pub fn decode(text: &str) -> Option<Vec<u8>> {
    ENGINE.decode(text).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn there_and_back() {
        let check = |bytes: &[u8], text: &str| {
            assert_eq!(encode(bytes), text);
            assert_eq!(decode(text).as_deref(), Some(bytes), "{text}");
        };
        check(b"", "");
        check(b"f", "Zg==");
        check(b"fo", "Zm8=");
        check(b"foo", "Zm9v");
        check(&[0xff, 0xfe, 0xfd, 0xfc], "//79/A==");
        for text in ["Z", "Zg=", "Zm9v=", "Z!==", "===="] {
            assert_eq!(decode(text), None, "{text}");
        }
    }
}
