//! Text that users supply: the decoding of files, the separator of CSV, and hints for messages.
//!
//! Files that Ottla writes itself have a fixed format and do not use this module.

mod decoding;
pub mod separator;

pub use decoding::{InvalidText, LineCounter, decode, decode_as, decode_lossy, decode_or_latin1};

/// Returns the name that is most similar to `word`, if any is close enough to suggest.
pub fn nearest<'a>(word: &str, names: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let normalize = |text: &str| text.trim().to_lowercase().replace(['_', '-', ' '], ".");
    let word = normalize(word);
    let distance = |name: &'a str| (strsim::osa_distance(&word, &normalize(name)), name);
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
        // Schemes other than HTTP put the name of a container before the `@`, so there only `user:password` is
        // removed.
        if let Some(at) = authority.rfind('@').filter(|at| is_http || authority[..*at].contains(':')) {
            message.replace_range(from..=from + at, "");
        }
    }
    message
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_lose_their_logins() {
        let message = "PUT http://ann:p@ss@host:1/a@b, https://token@x and mysql://u:p@db, not abfss://c@account or http://h ann@x";
        let expected =
            "PUT http://host:1/a@b, https://x and mysql://db, not abfss://c@account or http://h ann@x";
        assert_eq!(without_logins(message.to_owned()), expected);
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
