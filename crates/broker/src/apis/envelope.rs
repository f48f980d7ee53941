//! Envelope: a client's request that its broker passes on to the active controller (KIP-590).
//!
//! Invariant: the response inside has the form that the client asked for; what concerns the way to the controller, such as
//! NOT_CONTROLLER, stands outside of it.

use base::error_code::ErrorCode;
use bytes::Bytes;
use metadata::controller::{ControllerReply, ControllerVerb};
use net::session::Close;
use protocol::Message;
use protocol::messages::default_principal_data::DefaultPrincipalData;
use protocol::messages::envelope_request::EnvelopeRequest;
use protocol::messages::envelope_response::EnvelopeResponse;
use protocol::request::{Request, RequestHeader, Response, encode_response_header};
use wire::output::Output;
use wire::reader::Reader;

use crate::call::{self, Call};

/// Takes up the request.
pub(crate) fn handle(mut call: Call<'_>) -> Result<(), Close> {
    let request: EnvelopeRequest = call.decode()?;
    if !is_principal(request.request_principal) {
        return refuse(&call, ErrorCode::PRINCIPAL_DESERIALIZATION_FAILURE);
    }
    let mut inner = Reader::new(request.request_data);
    let Ok(header) = RequestHeader::decode(&mut inner) else {
        return refuse(&call, ErrorCode::INVALID_REQUEST);
    };
    let read = Request::decode(header.api_key, header.api_version, &mut inner).ok();
    let Some(verb) = read.and_then(|request| ControllerVerb::from_request(request).ok()) else {
        return refuse(&call, ErrorCode::INVALID_REQUEST);
    };
    call.ask_controller_in(header.api_version, verb, move |context, answer| {
        let response = match answer.and_then(|reply| write(&header, reply)) {
            Ok(bytes) => EnvelopeResponse { response_data: Some(bytes), error_code: ErrorCode::NONE },
            Err(error_code) => EnvelopeResponse { response_data: None, error_code },
        };
        call::reply(context, &response)
    });
    Ok(())
}

fn refuse(call: &Call<'_>, error_code: ErrorCode) -> Result<(), Close> {
    call.answer(&EnvelopeResponse { response_data: None, error_code })
}

/// A version number, and a principal of that version.
fn is_principal(bytes: Option<Bytes>) -> bool {
    let mut principal = Reader::new(bytes.unwrap_or_default());
    principal.i16().is_ok_and(|version| DefaultPrincipalData::decode(&mut principal, version).is_ok())
}

fn write(header: &RequestHeader, reply: ControllerReply) -> Result<Bytes, ErrorCode> {
    let (key, version) = (header.api_key, header.api_version);
    let mut output = Output::new();
    encode_response_header(key, version, header.correlation_id, &mut output);
    Response::from(reply).encode(version, &mut output).map_err(|_| ErrorCode::UNKNOWN_SERVER_ERROR)?;
    output.to_bytes().map_err(|_| ErrorCode::UNKNOWN_SERVER_ERROR)
}
