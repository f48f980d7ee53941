//! Random bytes and UUIDs.

/// Bytes for unique names and markers. They are not for secrets.
pub(crate) fn random_bytes() -> [u8; 16] {
    use std::hash::{BuildHasher, RandomState};
    let [high, low] = [0, 1].map(|half| u128::from(RandomState::new().hash_one(half)));
    (high << 64 | low).to_be_bytes()
}

/// Formats 16 bytes as a UUID.
pub(crate) fn uuid(bytes: &[u8]) -> String {
    let digits = bytes
        .iter()
        .enumerate()
        .map(|(index, byte)| format!("{}{byte:02x}", if matches!(index, 4 | 6 | 8 | 10) { "-" } else { "" }));
    digits.collect()
}
