//! The Common Event Format: `CEF:0|vendor|product|version|class|name|severity|key=value key=value`.

use connect::Value;
use connect::data::Map;

pub(super) const HEADER_FIELDS: [&str; 6] =
    ["deviceVendor", "deviceProduct", "deviceVersion", "deviceEventClassId", "name", "eventSeverity"];

/// Reads up to an unescaped `end`. Returns the text, and what follows if `end` was found.
fn until(text: &str, end: char) -> (String, Option<&str>) {
    let (mut read, mut letters) = (String::new(), text.chars());
    while let Some(letter) = letters.next() {
        match letter {
            _ if letter == end => return (read, Some(letters.as_str())),
            '\\' if letters.as_str().starts_with(['\\', end]) => read.extend(letters.next()),
            '\\' if end == '=' && letters.as_str().starts_with(['n', 'r']) => {
                read.push(if letters.next() == Some('n') { '\n' } else { '\r' })
            }
            _ => read.push(letter),
        }
    }
    (read, None)
}

/// Returns the values of [`HEADER_FIELDS`], and then the extension.
pub(super) fn parse(text: &str) -> Option<Vec<Value>> {
    let (mut rest, mut values) = (text.strip_prefix("CEF:")?.split_once('|')?.1, Vec::new());
    for _ in HEADER_FIELDS {
        let (field, after) = until(rest, '|');
        values.push(field.into());
        rest = after?;
    }

    let (mut key, mut rest) = until(rest.trim_start(), '=');
    let mut value = String::new();
    let mut extension = Map::new();
    while let Some((part, after)) = rest.map(|text| until(text, '=')) {
        rest = after;
        // The last word before `=` is the next key. Without a space, the sign belongs to the value.
        match if after.is_some() { part.rsplit_once(' ') } else { Some((&*part, "")) } {
            Some((end, next)) => {
                extension.insert(
                    std::mem::replace(&mut key, next.to_owned()).into(),
                    (std::mem::take(&mut value) + end).into(),
                );
            }
            None => value.extend([&*part, "="]),
        }
    }
    values.push(extension.into());
    Some(values)
}

/// Returns the severity of a parsed event, if it is a number and not a word.
pub(super) fn severity(event: &[Value]) -> Option<i32> {
    event.get(HEADER_FIELDS.len() - 1)?.as_str()?.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    #[test]
    fn escapes_and_spaces_stay_in_their_fields() {
        let values = super::parse(r"CEF:0|a\|b|p|1|100|n|High|msg=x \= y\n url=/?q=1 é=").unwrap();
        assert_eq!(
            super::Value::Array(values).to_string(),
            "[a|b, p, 1, 100, n, High, {msg=x = y\n, url=/?q=1, é=}]"
        );
        assert_eq!(super::severity(&super::parse("CEF:0|a|p|1|100|n|10|").unwrap()), Some(10));
        assert!(super::parse("CEF:0|a|b").is_none());
    }
}
