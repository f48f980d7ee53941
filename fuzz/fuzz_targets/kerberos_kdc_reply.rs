//! The responses of a KDC. The input is used as every response, and also as the plaintext of a well-formed
//! AS-REP and TGS-REP.
#![no_main]

use fuzz::kerberos::{kdc_reply, keytab, log_in_with_keytab};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| {
    // An empty name component takes 2 bytes of input and 24 in a growing vector.
    fuzz::bounded(4 * data.len(), || {
        let _ = log_in_with_keytab(&keytab(), |_| data.to_vec());
        if let Some(parts) = fuzz::split(data) {
            let _ = log_in_with_keytab(&keytab(), |request| kdc_reply(request, parts));
        }
    });
});
