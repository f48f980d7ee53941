//! Functions of URLs.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

use super::{Call, Function, f};
use crate::data::value::Value;
use crate::error::EvaluationError;

pub(super) const FUNCTIONS: &[Function] = &[
    f("URL_DECODE_PARAM", "(STRING) -> STRING", "Decodes a URL-encoded string.", |call| {
        decode(call.text(0)).map(Value::text)
    }),
    f("URL_ENCODE_PARAM", "(STRING) -> STRING", "URL-encodes a string.", |call| {
        // Encodes the same characters as Java's URLEncoder.
        const RESERVED: &AsciiSet =
            &NON_ALPHANUMERIC.remove(b'.').remove(b'-').remove(b'*').remove(b'_').remove(b' ');
        Ok(Value::text(utf8_percent_encode(call.text(0), RESERVED).to_string().replace(' ', "+")))
    }),
    f("URL_EXTRACT_FRAGMENT", "(STRING) -> STRING", "The fragment, after the #.", |call| {
        part(call, |url| url.fragment)
    }),
    f("URL_EXTRACT_HOST", "(STRING) -> STRING", "The host.", |call| part(call, |url| url.host)),
    f(
        "URL_EXTRACT_PARAMETER",
        "(STRING, STRING) -> STRING",
        "The value of a parameter of the query.",
        |call| {
            let Some(query) = Url::read(call.text(0))?.query else { return Ok(Value::Null) };
            for pair in query.split('&') {
                let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
                if decode(name)? == call.text(1) {
                    return decode(value).map(Value::text);
                }
            }
            Ok(Value::Null)
        },
    ),
    f("URL_EXTRACT_PATH", "(STRING) -> STRING", "The path.", |call| part(call, |url| Some(url.path))),
    f("URL_EXTRACT_PORT", "(STRING) -> INT", "The port, if the URL names one.", |call| {
        let port = Url::read(call.text(0))?.port.and_then(|port| port.parse().ok());
        Ok(port.map_or(Value::Null, Value::Integer))
    }),
    f("URL_EXTRACT_PROTOCOL", "(STRING) -> STRING", "The scheme, such as https.", |call| {
        part(call, |url| url.scheme)
    }),
    f("URL_EXTRACT_QUERY", "(STRING) -> STRING", "The query string, after the ?.", |call| {
        part(call, |url| url.query)
    }),
];

fn part(call: &Call<'_>, choose: for<'a> fn(Url<'a>) -> Option<&'a str>) -> Result<Value, EvaluationError> {
    let url = Url::read(call.text(0))?;
    // Outside parameters a plus sign is not a space.
    choose(url).map_or(Ok(Value::Null), |part| decode(&part.replace('+', "%2B")).map(Value::text))
}

/// The components of a URL, as RFC 3986 defines them.
struct Url<'a> {
    scheme: Option<&'a str>,
    host: Option<&'a str>,
    port: Option<&'a str>,
    path: &'a str,
    query: Option<&'a str>,
    fragment: Option<&'a str>,
}

impl<'a> Url<'a> {
    /// Splits a URL into its parts, without decoding them. A user and password before the host are dropped.
    fn read(text: &'a str) -> Result<Self, EvaluationError> {
        if text.contains(|c: char| c.is_whitespace() || "<>\"{}|\\^`".contains(c)) {
            return Err(EvaluationError::new(format!("URL input has invalid syntax: {text}")));
        }

        let cut =
            |text: &'a str, mark: char| text.split_once(mark).map_or((text, None), |(a, b)| (a, Some(b)));
        let (rest, fragment) = cut(text, '#');
        let (rest, query) = cut(rest, '?');

        let is_scheme = |text: &str| {
            text.starts_with(|c: char| c.is_ascii_alphabetic())
                && text.chars().all(|c| c.is_ascii_alphanumeric() || "+-.".contains(c))
        };
        let (scheme, rest) = match rest.split_once(':') {
            Some((scheme, rest)) if is_scheme(scheme) => (Some(scheme), rest),
            _ => (None, rest),
        };

        let (authority, path) = match rest.strip_prefix("//") {
            Some(rest) => {
                let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
                (Some(authority), path)
            }
            None => (None, rest),
        };

        let host_and_port = authority.map(|authority| {
            authority.rsplit_once('@').map_or(authority, |(_, host_and_port)| host_and_port)
        });
        let (host, port) = match host_and_port {
            None => (None, None),
            Some(host_and_port) => match host_and_port.rsplit_once(':') {
                // Only digits are a port, so the last colon of an IPv6 address such as `[::1]` does not start one.
                Some((host, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => {
                    (Some(host), Some(port))
                }
                _ => (Some(host_and_port), None),
            },
        };
        Ok(Self { scheme, host: host.filter(|host| !host.is_empty()), port, path, query, fragment })
    }
}

fn decode(text: &str) -> Result<String, EvaluationError> {
    let is_escape = |rest: &str| rest.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
    if !text.split('%').skip(1).all(is_escape) {
        return Err(EvaluationError::new(format!("URL_DECODE_PARAM: illegal escape in {text}")));
    }
    Ok(percent_decode_str(&text.replace('+', " ")).decode_utf8_lossy().into_owned())
}

#[cfg(test)]
mod tests {
    use crate::functions::tests::check;

    #[test]
    fn urls_fall_into_their_parts() {
        check("URL_DECODE_PARAM('%3Ffoo+%24bar')", "?foo $bar");
        check("URL_ENCODE_PARAM('?foo $bar')", "%3Ffoo+%24bar");
        check("URL_EXTRACT_HOST('http://me@test.com:8080/a/b?c=d%26#e')", "test.com");
        check("URL_EXTRACT_PORT('http://me@test.com:8080/a/b?c=d%26#e')", "8080");
        check("URL_EXTRACT_PATH('http://test.com/a/b?c=d%26#e')", "/a/b");
        check("URL_EXTRACT_PARAMETER('http://test.com/a/b?c=d%26#e', 'c')", "d&");
        check("URL_EXTRACT_FRAGMENT('http://test.com')", "null");
        check("URL_EXTRACT_HOST('http://te st')", "null");
    }
}
