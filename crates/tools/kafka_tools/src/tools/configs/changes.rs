//! Parses the configs to add and to delete.

use std::collections::BTreeMap;

use client::admin::ConfigChange;

use crate::configuration::read_properties;
use crate::failure::{Result, failed};
use crate::flags::Arguments;
use crate::hints::hinted;

/// The changes that the flags ask for: deletions first.
pub(super) fn of(arguments: &Arguments) -> Result<Vec<(String, ConfigChange)>> {
    let mut set = BTreeMap::new();
    if let Some(file) = arguments.get("add-config-file") {
        set.extend(read_properties(file)?);
    }
    if let Some(text) = arguments.get("add-config") {
        set.extend(parse(text)?);
    }
    let deleted: Vec<&str> =
        arguments.each("delete-config").flat_map(|names| names.split(',')).map(str::trim).collect();
    set.keys().map(String::as_str).chain(deleted.iter().copied()).try_for_each(check_key)?;
    let deletions = deleted.into_iter().map(|name| (name.to_owned(), ConfigChange::Delete));
    Ok(deletions.chain(set.into_iter().map(|(name, value)| (name, ConfigChange::Set(value)))).collect())
}

fn check_key(key: &str) -> Result<()> {
    let legal = |letter: char| letter.is_ascii_alphanumeric() || matches!(letter, '.' | '_' | '-' | '$');
    if key.chars().all(legal) {
        return Ok(());
    }
    failed(format!("Invalid character found for config key: {key}"))
}

/// Parses `k1=v1,k2=[v1,v2]`. Commas and equals signs inside brackets belong to the value.
fn parse(text: &str) -> Result<Vec<(String, String)>> {
    let pair = |entry: &str| match split(entry, '=').as_slice() {
        [name, value] => Some((name.trim().to_owned(), unbracketed(name, value))),
        _ => None,
    };
    match split(text, ',').into_iter().map(pair).collect::<Option<Vec<_>>>() {
        Some(pairs) => Ok(pairs),
        None => {
            let why = "requirement failed: Invalid entity config: all configs to be added must be in the format \"key=val\" \
                       or  \"key=[val1,val2]\" to group values which contain commas.";
            failed(hinted(why.to_owned(), bracketed(text).map(|text| format!("did you mean {text}?"))))
        }
    }
}

/// Removes the brackets from a value. Kafka's tool drops all brackets, which would silently change a password, so a
/// security config loses only its outer pair.
fn unbracketed(name: &str, value: &str) -> String {
    match value.trim().strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
        Some(inner) if ["SCRAM-", "ssl.", "sasl."].iter().any(|part| name.contains(part)) => {
            inner.trim().to_owned()
        }
        _ => value.replace(['[', ']'], "").trim().to_owned(),
    }
}

/// Suggests brackets around values that seem to contain commas: `a=b,c` may mean `a=[b,c]`.
fn bracketed(text: &str) -> Option<String> {
    let mut pairs: Vec<(String, bool)> = Vec::new();
    for entry in split(text, ',') {
        if split(entry, '=').len() > 1 {
            pairs.push((entry.to_owned(), false));
            continue;
        }
        let (pair, several) = pairs.last_mut()?;
        pair.push_str(&format!(",{entry}"));
        *several = true;
    }

    if !pairs.iter().any(|(_, several)| *several) {
        return None;
    }
    let pair = |(pair, several): (String, bool)| match pair.split_once('=').filter(|_| several) {
        Some((name, values)) => format!("{name}=[{values}]"),
        None => pair,
    };
    Some(pairs.into_iter().map(pair).collect::<Vec<_>>().join(","))
}

/// Splits outside of brackets.
fn split(text: &str, separator: char) -> Vec<&str> {
    let mut parts = Vec::new();
    let (mut start, mut depth) = (0, 0_i32);
    for (at, letter) in text.char_indices() {
        match letter {
            '[' => depth += 1,
            ']' => depth -= 1,
            letter if letter == separator && depth <= 0 => {
                parts.push(&text[start..at]);
                start = at + letter.len_utf8();
            }
            _ => {}
        }
    }
    parts.push(&text[start..]);
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn configs_are_split_outside_of_brackets() {
        let check = |text: &str, expect: Option<&[(&str, &str)]>| {
            let got = parse(text).ok();
            let expect = expect.map(|pairs| {
                pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
            });
            assert_eq!(got, expect, "{text}");
        };
        check("a=1", Some(&[("a", "1")]));
        check("a=1,b=[x,y]", Some(&[("a", "1"), ("b", "x,y")]));
        check("a = 1 , b=", Some(&[("a", "1"), ("b", "")]));
        check("a=[delete]", Some(&[("a", "delete")]));
        check("SCRAM=[iterations=8192,password=pw]", Some(&[("SCRAM", "iterations=8192,password=pw")]));
        check("a", None);
        check("a=b=c", None);
        assert_eq!(bracketed("a=1,b=c,d,e=2").as_deref(), Some("a=1,b=[c,d],e=2"));
        assert_eq!((bracketed("a"), bracketed("a=b=c")), (None, None));
        assert!(check_key("a.b_c-D9").is_ok() && check_key("a b").is_err());
    }
}
