//! Reads user-supplied text files in any common encoding.
//!
//! ```text
//!   bytes ──decode──▶ text ──table::rows──▶ rows of cells
//!     byte-order mark, UTF-16,      separator, quotes,
//!     a Windows code page           blank rows
//! ```
//! Files that Ottla writes itself have a fixed format and do not use this module.

pub mod table;

/// The Windows-1252 characters for 0x80 to 0x9f, where Latin-1 has control characters.
const WINDOWS_1252: &str = "€\u{81}‚ƒ„…†‡ˆ‰Š‹Œ\u{8d}Ž\u{8f}\u{90}‘’“”•–—˜™š›œ\u{9d}žŸ";

/// Decodes a file and strips its byte-order mark. UTF-16 is detected by the mark or by zero bytes. Invalid
/// UTF-8 is read as Windows-1252, which extends the Latin-1 of Java properties files.
pub fn decode(bytes: &[u8]) -> String {
    match *bytes {
        [0xef, 0xbb, 0xbf, ref rest @ ..] => narrow(rest),
        [0xff, 0xfe, ref rest @ ..] => wide(rest, u16::from_le_bytes),
        [0xfe, 0xff, ref rest @ ..] => wide(rest, u16::from_be_bytes),
        [1..=0xff, 0, ..] => wide(bytes, u16::from_le_bytes),
        [0, 1..=0xff, ..] => wide(bytes, u16::from_be_bytes),
        _ => narrow(bytes),
    }
}

fn narrow(bytes: &[u8]) -> String {
    match std::str::from_utf8(bytes) {
        Ok(text) => text.to_owned(),
        Err(_) => bytes.iter().map(|&byte| western(byte)).collect(),
    }
}

fn western(byte: u8) -> char {
    match byte {
        0x80..0xa0 => WINDOWS_1252.chars().nth(usize::from(byte - 0x80)).expect("32 of them"),
        _ => char::from(byte),
    }
}

/// Decodes UTF-16. An unpaired surrogate becomes U+FFFD.
fn wide(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> String {
    let units = bytes.as_chunks::<2>().0.iter().map(|pair| unit(*pair));
    char::decode_utf16(units).map(|letter| letter.unwrap_or(char::REPLACEMENT_CHARACTER)).collect()
}

/// Returns the name that is most similar to `word`, if any is close enough to suggest.
pub fn nearest<'a>(word: &str, names: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let plain = |text: &str| text.trim().to_lowercase().replace(['_', '-', ' '], ".");
    let word = plain(word);
    let distance = |name: &'a str| (strsim::osa_distance(&word, &plain(name)), name);
    let (distance, name) = names.into_iter().map(distance).min_by_key(|(distance, _)| *distance)?;
    (distance <= (word.chars().count() / 4).clamp(1, 3)).then_some(name)
}

/// Removes the user and password from each URL in a message.
pub fn without_logins(mut message: String) -> String {
    let mut from = 0;
    while let Some(position) = message[from..].find("://") {
        let is_http = ["http", "https"].iter().any(|scheme| message[..from + position].ends_with(scheme));
        from += position + "://".len();
        let ends_authority = |letter: char| letter.is_whitespace() || matches!(letter, '/' | '?' | '#' | '"');
        let authority = message[from..].split(ends_authority).next().unwrap_or_default();
        // Other schemes put the name of a container there.
        if let Some(at) = authority.rfind('@').filter(|at| is_http || authority[..*at].contains(':')) {
            message.replace_range(from..=from + at, "");
        }
    }
    message
}

#[cfg(test)]
mod tests {
    #[test]
    fn urls_lose_their_logins() {
        let message = "PUT http://ann:p@ss@host:1/a@b, https://token@x and mysql://u:p@db, not abfss://c@account or http://h ann@x";
        let expected =
            "PUT http://host:1/a@b, https://x and mysql://db, not abfss://c@account or http://h ann@x";
        assert_eq!(super::without_logins(message.to_owned()), expected);
    }

    use super::*;

    #[test]
    fn text_is_the_same_however_it_was_saved() {
        let text = "# Prüfstand €5\nlog.dirs=/data\n";
        let utf16 = |mark: bool, bytes: fn(u16) -> [u8; 2]| -> Vec<u8> {
            mark.then_some(0xfeff).into_iter().chain(text.encode_utf16()).flat_map(bytes).collect()
        };
        let windows = b"# Pr\xfcfstand \x805\nlog.dirs=/data\n";
        assert_eq!(decode(text.as_bytes()), text);
        assert_eq!(decode(&[b"\xef\xbb\xbf", text.as_bytes()].concat()), text);
        assert_eq!(decode(windows), text);
        for mark in [true, false] {
            assert_eq!(decode(&utf16(mark, u16::to_le_bytes)), text);
            assert_eq!(decode(&utf16(mark, u16::to_be_bytes)), text);
        }
        assert_eq!((decode(b""), decode(b"\xff\xfea")), (String::new(), String::new()));
        assert_eq!(decode(b"\xff\xfe\x00\xd8"), "\u{fffd}");
    }

    #[test]
    fn a_slip_of_the_finger_is_understood() {
        let names = ["log.dirs", "log.dir", "log.retention.ms", "num.partitions", "topic"];
        let check = |word, expect| assert_eq!(nearest(word, names), expect, "{word}");
        check("log.drs", Some("log.dirs"));
        check("LOG_DIRS", Some("log.dirs"));
        check("log.dirs\u{a0}", Some("log.dirs"));
        check("num.partitons", Some("num.partitions"));
        check("log.rentention.ms", Some("log.retention.ms"));
        check("topics", Some("topic"));
        check("flush", None);
        check("", None);
    }
}
