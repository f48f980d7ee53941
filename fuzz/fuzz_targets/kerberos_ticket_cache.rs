//! Ticket cache files, including the TGS-REQ that is built from their ticket-granting ticket.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| {
    // An empty name component takes 2 bytes of input and 24 in a growing vector.
    let _ = fuzz::bounded(4 * data.len(), || fuzz::kerberos::log_in_with_cache(data, |_| Vec::new()));
});
