//! A relaxed JSON notation: words need no quotes, and the braces around a whole line are omitted.
//!
//! ```text
//! generationId: 1, members: {$one: {clientId: one}}, partitions: [0, 1], reason: "it is late"
//! ```
//! Invariant: what [`fields`] and [`value`] write is read back as the same value.

use std::fmt::Write;
use std::iter::Peekable;
use std::str::CharIndices;

use serde_json::{Map, Value};

/// Parses `key: value, key: value`. Empty text is an empty object.
///
/// # Errors
/// A syntax error, with the text at which it occurs.
pub fn read_fields(text: &str) -> Result<Map<String, Value>, String> {
    let mut reader = Reader { text, rest: text.char_indices().peekable() };
    let fields = reader.fields(None)?;
    Ok(fields)
}

/// Writes the fields of an object without braces around them.
pub fn fields(object: &Map<String, Value>) -> String {
    let mut out = String::new();
    put_fields(object, &mut out);
    out
}

/// Writes a value.
pub fn value(value: &Value) -> String {
    let mut out = String::new();
    put(value, &mut out);
    out
}

fn put_fields(object: &Map<String, Value>, out: &mut String) {
    for (index, (key, value)) in object.iter().enumerate() {
        if index > 0 {
            out.push_str(", ");
        }
        put_key(key, out);
        out.push_str(": ");
        put(value, out);
    }
}

fn put(value: &Value, out: &mut String) {
    match value {
        Value::Object(object) => {
            out.push('{');
            put_fields(object, out);
            out.push('}');
        }
        Value::Array(elements) => {
            out.push('[');
            for (index, element) in elements.iter().enumerate() {
                if index > 0 {
                    out.push_str(", ");
                }
                put(element, out);
            }
            out.push(']');
        }
        Value::String(text) if is_word(text) => out.push_str(text),
        other => {
            let _ = write!(out, "{other}");
        }
    }
}

/// Writes a key. A numeric key needs no quotes, because keys are always strings.
fn put_key(key: &str, out: &mut String) {
    if !key.is_empty() && key.chars().all(is_word_letter) {
        out.push_str(key);
    } else {
        let _ = write!(out, "{}", Value::from(key));
    }
}

/// Whether a string can be written without quotes.
fn is_word(text: &str) -> bool {
    let begins = text.starts_with(|first: char| first.is_ascii_alphabetic() || "$_/".contains(first));
    begins && text.chars().all(is_word_letter) && !matches!(text, "true" | "false" | "null")
}

fn is_word_letter(letter: char) -> bool {
    letter.is_ascii_alphanumeric() || "$_-./+".contains(letter)
}

struct Reader<'a> {
    text: &'a str,
    rest: Peekable<CharIndices<'a>>,
}

impl Reader<'_> {
    /// Parses fields up to and including `end`, or to the end of the text.
    fn fields(&mut self, end: Option<char>) -> Result<Map<String, Value>, String> {
        let mut object = Map::new();
        while !self.ends(end)? {
            let key = match self.value()? {
                Value::String(key) => key,
                Value::Number(key) => key.to_string(),
                _ => return Err(self.expected("a name")),
            };
            self.take(':')?;
            let value = self.value()?;
            if object.insert(key.clone(), value).is_some() {
                return Err(format!("duplicate key {key}"));
            }
            self.separator(end)?;
        }
        Ok(object)
    }

    fn value(&mut self) -> Result<Value, String> {
        self.skip_blanks();
        match self.rest.peek().copied() {
            Some((_, '{')) => {
                self.rest.next();
                Ok(Value::Object(self.fields(Some('}'))?))
            }
            Some((_, '[')) => {
                self.rest.next();
                let mut elements = Vec::new();
                while !self.ends(Some(']'))? {
                    elements.push(self.value()?);
                    self.separator(Some(']'))?;
                }
                Ok(Value::Array(elements))
            }
            Some((start, '"')) => self.quoted(start),
            Some((start, letter)) if is_word_letter(letter) => Ok(self.word(start)),
            _ => Err(self.expected("a value")),
        }
    }

    fn quoted(&mut self, start: usize) -> Result<Value, String> {
        self.rest.next();
        while let Some((at, letter)) = self.rest.next() {
            match letter {
                '\\' => drop(self.rest.next()),
                '"' => {
                    return serde_json::from_str(&self.text[start..=at]).map_err(|error| error.to_string());
                }
                _ => {}
            }
        }
        Err("unterminated string".to_owned())
    }

    fn word(&mut self, start: usize) -> Value {
        while self.rest.next_if(|(_, letter)| is_word_letter(*letter)).is_some() {}
        let end = self.rest.peek().map_or(self.text.len(), |(at, _)| *at);
        let word = &self.text[start..end];
        // A word that is not a number, `true`, `false` or `null` is a string.
        serde_json::from_str(word).unwrap_or_else(|_| Value::from(word))
    }

    fn skip_blanks(&mut self) {
        while self.rest.next_if(|(_, letter)| letter.is_whitespace()).is_some() {}
    }

    /// Whether the list is finished. Consumes `end`.
    fn ends(&mut self, end: Option<char>) -> Result<bool, String> {
        self.skip_blanks();
        match (self.rest.peek(), end) {
            (None, None) => Ok(true),
            (None, Some(end)) => Err(format!("{end} is missing at the end")),
            (Some((_, letter)), Some(end)) if *letter == end => {
                self.rest.next();
                Ok(true)
            }
            _ => Ok(false),
        }
    }

    /// Consumes a comma, which is optional after the last element.
    fn separator(&mut self, end: Option<char>) -> Result<(), String> {
        self.skip_blanks();
        match self.rest.peek() {
            Some((_, ',')) => {
                self.rest.next();
                Ok(())
            }
            None => Ok(()),
            Some((_, letter)) if Some(*letter) == end => Ok(()),
            Some(_) => Err(self.expected("a comma")),
        }
    }

    fn take(&mut self, letter: char) -> Result<(), String> {
        self.skip_blanks();
        match self.rest.next_if(|(_, next)| *next == letter) {
            Some(_) => Ok(()),
            None => Err(self.expected(&letter.to_string())),
        }
    }

    fn expected(&mut self, what: &str) -> String {
        let at = self.rest.peek().map_or(self.text.len(), |(at, _)| *at);
        format!("expected {what} before {:?}", &self.text[at..])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_written_is_read_back() {
        let check = |text: &str, json: &str| {
            let read = read_fields(text).unwrap();
            assert_eq!(Value::Object(read.clone()).to_string(), json, "{text}");
            assert_eq!(fields(&read), text);
        };
        check("", "{}");
        check("a: 1, b: -1, c: $one-2, d: null, e: true", r#"{"a":1,"b":-1,"c":"$one-2","d":null,"e":true}"#);
        check(
            r#"a: "", b: "1", c: "true", d: "it is \"late\"""#,
            r#"{"a":"","b":"1","c":"true","d":"it is \"late\""}"#,
        );
        check("a: {0: ok, $b: {}}, b: [1, [x]]", r#"{"a":{"0":"ok","$b":{}},"b":[1,["x"]]}"#);
    }

    #[test]
    fn what_is_none_is_refused() {
        for text in ["a", "a:", "a: 1 b: 2", "a: [1", "a: {b: 1", "a: \"b", "a: 1, a: 2", "a: ]", "{}: 1"] {
            assert!(read_fields(text).is_err(), "{text}");
        }
    }
}
