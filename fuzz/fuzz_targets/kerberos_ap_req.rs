//! The first SASL/GSSAPI token of a client. The input is used as the token, and also as the plaintext of the
//! ticket and the authenticator in a well-formed token.
#![no_main]

use fuzz::kerberos::{accept, ap_request};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| {
    // Loading the listener compiles regular expressions, which must not count towards the bound.
    let _ = accept(&[]);
    // An empty name component takes 2 bytes of input and 24 in a growing vector.
    let _ = fuzz::bounded(4 * data.len(), || accept(data));
    if let Some([ticket, authenticator]) = fuzz::split(data) {
        let token = ap_request(ticket, authenticator);
        let _ = fuzz::bounded(4 * data.len(), || accept(&token));
    }
});
