//! Responses. The first byte selects the API, the second the version, and the rest is the body.
//!
//! A decoded response must round-trip: encoding, decoding and encoding it again gives the same bytes.
#![no_main]

use bytes::Bytes;
use libfuzzer_sys::fuzz_target;
use protocol::api::ApiKey;
use protocol::request::Response;
use wire::output::Output;
use wire::reader::Reader;

fn encode(message: &Response, version: i16) -> Bytes {
    let mut out = Output::new();
    message.encode(version, &mut out).expect("what was decoded can be encoded");
    out.to_bytes().expect("all in memory")
}

fuzz_target!(|data: &[u8]| {
    let [api, version, body @ ..] = data else { return };
    let apis = ApiKey::all();
    let api = &apis[usize::from(*api) % apis.len()];
    let version = api.min + i16::from(*version) % (api.latest - api.min + 1);
    let body = Bytes::copy_from_slice(body);
    let decode = |body: Bytes| Response::decode(api.key, version, &mut Reader::new(body));
    if let Ok(message) = fuzz::bounded(body.len(), || decode(body.clone())) {
        let first = encode(&message, version);
        let again = decode(first.clone()).expect("what was encoded can be decoded");
        assert_eq!(first, encode(&again, version));
    }
});
