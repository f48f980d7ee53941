//! `binary.handling.mode`: binary columns as text.

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE};
use connect::config::{Config, ConfigKey, Type, Validator};

use super::config::key;

pub(crate) const KEY: ConfigKey =
    key("binary.handling.mode", Type::String, "Representation of binary columns.")
        .default("bytes")
        .validator(Validator::OneOfAnyCase(&["bytes", "base64", "base64-url-safe", "hex"]));

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum BinaryEncoding {
    Base64,
    UrlSafe,
    Hex,
}

impl BinaryEncoding {
    /// Returns `None` if binary columns stay bytes.
    pub(crate) fn of(config: &Config) -> Option<Self> {
        match &*config.string(KEY.name).to_ascii_lowercase() {
            "base64" => Some(Self::Base64),
            "base64-url-safe" => Some(Self::UrlSafe),
            "hex" => Some(Self::Hex),
            _ => None,
        }
    }

    pub(crate) fn encode(self, bytes: &[u8]) -> String {
        match self {
            Self::Base64 => STANDARD.encode(bytes),
            Self::UrlSafe => URL_SAFE.encode(bytes),
            Self::Hex => hex::encode(bytes),
        }
    }
}
