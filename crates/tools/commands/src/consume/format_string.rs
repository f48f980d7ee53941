//! The format string of `ottla consume --format`. The tokens are those of kcat and rpk; where the two differ, kcat's
//! meaning applies.

use std::str::{Chars, FromStr};

use client::ConsumerRecord;
use operations::records::header_value;
use operations::time;

pub(super) const HELP: &str = "Print each record in this form, such as '%d %p:%o %k %v\\n': %t topic, %p partition, \
    %o offset, %d time in UTC, %T time in milliseconds, %k key, %v or %s value, %h headers, \
    %K and %V or %S sizes in bytes, %H number of headers, %e leader epoch";

#[derive(Clone)]
pub(super) struct FormatString(Vec<Token>);

#[derive(Clone, Copy)]
enum Token {
    Literal(char),
    Topic,
    Partition,
    Offset,
    LeaderEpoch,
    Time,
    Milliseconds,
    Key,
    KeySize,
    Value,
    ValueSize,
    Headers,
    HeaderCount,
}

impl FromStr for FormatString {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut tokens = Vec::new();
        let mut rest = text.chars();
        while let Some(letter) = rest.next() {
            tokens.push(match letter {
                '%' => parse_token(&mut rest)?,
                '\\' => Token::Literal(parse_escape(&mut rest)?),
                _ => Token::Literal(letter),
            });
        }
        // A word such as json is meant for another flag.
        if text.chars().all(char::is_alphanumeric) {
            return Err("it has no token such as %v; see also -o json and --value-format".to_owned());
        }
        Ok(Self(tokens))
    }
}

impl FormatString {
    /// Formats a record. `decode(true)` returns the key's text and `decode(false)` the value's. A null prints as
    /// nothing, and its size as -1.
    pub(super) fn expand(
        &self,
        record: &ConsumerRecord,
        mut decode: impl FnMut(bool) -> Option<String>,
    ) -> String {
        let mut out = String::new();
        for token in &self.0 {
            match token {
                Token::Literal(letter) => out.push(*letter),
                Token::Topic => out += &record.topic,
                Token::Partition => out += &record.partition.to_string(),
                Token::Offset => out += &record.offset.to_string(),
                Token::LeaderEpoch => out += &record.leader_epoch.0.to_string(),
                Token::Time if record.timestamp < 0 => out.push('-'),
                Token::Time => out += &time::format(record.timestamp),
                Token::Milliseconds => out += &record.timestamp.to_string(),
                Token::Key => out.extend(decode(true)),
                Token::KeySize => out += &size(record.key.as_deref()),
                Token::Value => out.extend(decode(false)),
                Token::ValueSize => out += &size(record.value.as_deref()),
                Token::Headers => out += &headers(record),
                Token::HeaderCount => out += &record.headers.len().to_string(),
            }
        }
        out
    }
}

/// Parses what follows a percent sign.
fn parse_token(rest: &mut Chars<'_>) -> Result<Token, String> {
    let letter = rest.next().ok_or("it ends in %; write a percent sign as %%")?;
    let token = match letter {
        '%' | '{' | '}' => return Ok(Token::Literal(letter)),
        't' => Token::Topic,
        'p' => Token::Partition,
        'o' => Token::Offset,
        'e' => Token::LeaderEpoch,
        'd' => Token::Time,
        'T' => Token::Milliseconds,
        'k' => Token::Key,
        'K' => Token::KeySize,
        'v' | 's' => Token::Value,
        'V' | 'S' => Token::ValueSize,
        'h' => Token::Headers,
        'H' => Token::HeaderCount,
        _ => return Err(format!("%{letter} is not a token")),
    };
    if rest.as_str().starts_with('{') {
        return Err(format!("%{letter} takes no modifier; see --value-format, or write a brace as %{{"));
    }
    Ok(token)
}

/// Parses what follows a backslash.
fn parse_escape(rest: &mut Chars<'_>) -> Result<char, String> {
    Ok(match rest.next() {
        Some('n') => '\n',
        Some('r') => '\r',
        Some('t') => '\t',
        Some('0') => '\0',
        Some('x') => {
            let digits: String = rest.take(2).collect();
            let code = u8::from_str_radix(&digits, 16).ok().filter(u8::is_ascii);
            code.ok_or_else(|| format!("\\x{digits} is not an ASCII character"))?.into()
        }
        other => other.unwrap_or('\\'),
    })
}

fn size(bytes: Option<&[u8]>) -> String {
    bytes.map_or(-1, |bytes| bytes.len() as i64).to_string()
}

fn headers(record: &ConsumerRecord) -> String {
    let pairs = record.headers.iter().map(|header| {
        let value = header_value(&header).map_or("NULL".into(), |(_, text)| text);
        format!("{}={value}", String::from_utf8_lossy(&header.key))
    });
    pairs.collect::<Vec<_>>().join(",")
}
