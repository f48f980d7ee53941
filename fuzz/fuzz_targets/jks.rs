//! JKS files, as a key store and as a trust store. Without a store password the checksum is not verified, so
//! mutated files reach key decryption.
#![no_main]

use libfuzzer_sys::fuzz_target;
use security::tls::Store;

fuzz_target!(|data: &[u8]| {
    if data.starts_with(&[0xfe, 0xed, 0xfe, 0xed]) {
        let _ = fuzz::bounded(data.len(), || Store::parse(data, None, Some("hunter2")));
        let _ = fuzz::bounded(data.len(), || Store::parse(data, Some("hunter2"), None));
    }
});
