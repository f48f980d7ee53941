//! PKCS12 files and DER certificates.
//!
//! A file sets its own key derivation cost, so a timeout is not a finding: run with `-fork=1 -timeout=5`.
#![no_main]

use libfuzzer_sys::fuzz_target;
use security::tls::Store;

fuzz_target!(|data: &[u8]| {
    if data.starts_with(&[0x30]) {
        let _ = Store::parse(data, Some("hunter2"), Some("hunter2"));
    }
});
