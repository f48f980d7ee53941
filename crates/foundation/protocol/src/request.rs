//! The wire format of requests and responses: a header, then a body.
//!
//! ```text
//! request   | key i16 | version i16 | correlation id i32 | client id | tags (v2) | body |
//! response  | correlation id i32 | tags (v1) | body |
//! ```
//! The four-byte size prefix is handled by `net`. A header with an unknown key or version is decoded as far
//! as possible; the caller either responds (ApiVersions) or closes the connection.

use wire::output::{EncodeError, Output};
use wire::reader::{DecodeError, Reader};

use crate::api::ApiKey;
use crate::codec;
use crate::message::Message;
use crate::messages::*;

/// A request header.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestHeader {
    /// The API key.
    pub api_key: ApiKey,
    /// The API version.
    pub api_version: i16,
    /// The correlation id, which the response echoes.
    pub correlation_id: i32,
    /// The client id, used for quotas and logging.
    pub client_id: Option<String>,
}

impl RequestHeader {
    /// Decodes a header. For an unknown API, decoding stops after the client id, and the body cannot be decoded.
    ///
    /// # Errors
    /// The header is malformed.
    pub fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let api_key = ApiKey(input.i16()?);
        let api_version = input.i16()?;
        let correlation_id = input.i32()?;
        let client_id = input.nullable_string()?;
        if api_key.api().is_some_and(|api| api_version >= api.flexible) {
            codec::skip_tags(input)?;
        }
        Ok(Self { api_key, api_version, correlation_id, client_id })
    }

    /// Encodes the header in the header version that its API and version require.
    ///
    /// # Errors
    /// When the client id is longer than 32,767 bytes.
    pub fn encode(&self, out: &mut Output) -> Result<(), EncodeError> {
        out.put_i16(self.api_key.0);
        out.put_i16(self.api_version);
        out.put_i32(self.correlation_id);
        codec::put_string(out, self.client_id.as_deref(), false, "ClientId")?;
        if self.api_key.api().is_some_and(|api| self.api_version >= api.flexible) {
            out.put_uvarint(0);
        }
        Ok(())
    }
}

/// Decodes a response header and returns the correlation id. `key` and `version` are the request's.
///
/// # Errors
/// The header is malformed.
pub fn decode_response_header(key: ApiKey, version: i16, input: &mut Reader) -> Result<i32, DecodeError> {
    let correlation_id = input.i32()?;
    if key.api().is_some_and(|api| api.response_header_version(version) > 0) {
        codec::skip_tags(input)?;
    }
    Ok(correlation_id)
}

/// Writes a response's header. Key and version are those of the request.
pub fn encode_response_header(key: ApiKey, version: i16, correlation_id: i32, out: &mut Output) {
    out.put_i32(correlation_id);
    if key.api().is_some_and(|api| api.response_header_version(version) > 0) {
        out.put_uvarint(0);
    }
}

include!(concat!(env!("OUT_DIR"), "/requests.rs"));
