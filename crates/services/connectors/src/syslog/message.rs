//! Parses a syslog message. Text that fits neither RFC is kept whole, with the type `UNKNOWN`.

use std::net::IpAddr;
use std::sync::{Arc, LazyLock};

use connect::data::Map;
use connect::{ConnectRecord, Result, Schema, SchemaRef, Struct, Value};
use formats::data::calendar::Date;

use super::cef;
use crate::common::sql_datetime::{self, Zone};

const MONTHS: [&str; 12] =
    ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];

static KEY: LazyLock<SchemaRef> = LazyLock::new(|| {
    Schema::structure([("remoteAddress", Schema::string())]).named("io.confluent.connect.syslog.Key").into()
});

static VALUE: LazyLock<SchemaRef> = LazyLock::new(|| {
    let (text, number) = (|| Schema::string().optional(), || Schema::int32().optional());
    let fields = [
        ("type", Schema::string()),
        ("message", text()),
        ("host", text()),
        ("version", number()),
        ("level", number()),
        ("tag", text()),
        ("facility", number()),
        ("severity", number()),
        ("appName", text()),
        ("remoteAddress", text()),
        ("rawMessage", text()),
        ("processId", text()),
        ("messageId", text()),
        (
            "structuredData",
            Schema::map(Schema::string(), Schema::map(Schema::string(), Schema::string())).optional(),
        ),
        ("timestamp", Schema::timestamp().optional()),
        ("receivedDate", Schema::timestamp().optional()),
    ];
    let extension = ("extension", Schema::map(Schema::string(), Schema::string()).optional());
    Schema::structure(
        fields.into_iter().chain(cef::HEADER_FIELDS.map(|name| (name, text()))).chain([extension]),
    )
    .named("io.confluent.connect.syslog.Message")
    .into()
});

#[derive(Default)]
struct Message<'a> {
    version: Option<i32>,
    timestamp: Option<i64>,
    host: Option<&'a str>,
    app: Option<&'a str>,
    process: Option<&'a str>,
    id: Option<&'a str>,
    data: Option<Map>,
    text: &'a str,
}

/// Converts a message to a record. `now` is the time of receipt, and `zone` applies to RFC 3164 timestamps. With
/// `has_only_cef_severity`, only an event in the Common Event Format (CEF) has a severity. Otherwise other messages
/// have their level there.
pub(super) fn record(
    topic: &Arc<str>,
    raw: &str,
    peer: IpAddr,
    now: i64,
    zone: Zone,
    has_only_cef_severity: bool,
) -> Result<ConnectRecord> {
    // There are 24 facilities of 8 levels each, so a priority is below 192.
    let priority = raw.strip_prefix('<').and_then(|rest| rest.split_once('>'));
    let priority = priority.and_then(|(digits, rest)| {
        Some((i32::from(digits.parse::<u8>().ok().filter(|priority| *priority < 192)?), rest))
    });
    let (kind, message) = match priority {
        Some((_, rest)) => rfc5424(rest)
            .map_or_else(|| ("RFC3164", rfc3164(rest, now, zone)), |message| ("RFC5424", message)),
        None => ("UNKNOWN", Message { text: raw, ..Message::default() }),
    };

    // The priority is the facility times 8, plus the level.
    let (peer, level) = (peer.to_canonical().to_string(), priority.map(|(priority, _)| priority & 7));
    let event = cef::parse(message.text);
    let severity = event.as_deref().map_or(level.filter(|_| !has_only_cef_severity), cef::severity);

    // The values are in the order of the fields of `VALUE`.
    let mut values = vec![
        if event.is_some() { "CEF" } else { kind }.into(),
        message.text.into(),
        message.host.into(),
        message.version.into(),
        level.into(),
        // This is the field `tag`, which is RFC 3164's word for the app. A message with a version follows RFC 5424,
        // and has none.
        message.app.filter(|_| message.version.is_none()).into(),
        priority.map(|(priority, _)| priority >> 3).into(),
        severity.into(),
        message.app.into(),
        peer.as_str().into(),
        raw.into(),
        message.process.into(),
        message.id.into(),
        message.data.into(),
        message.timestamp.map_or(Value::Null, Value::Timestamp),
        Value::Timestamp(now),
    ];

    // The last fields are those of a CEF event, and are null for any other message.
    values.extend(event.into_iter().flatten());
    values.resize(VALUE.fields().len(), Value::Null);

    let key = Struct::of(KEY.clone(), vec![peer.into()])?.into();
    Ok(ConnectRecord { key, ..ConnectRecord::new(topic.clone(), Struct::of(VALUE.clone(), values)?.into()) })
}

fn iso_time(text: &str, zone: Zone) -> Option<i64> {
    text.get(10..11)
        .filter(|separator| *separator == "T")
        .and_then(|_| sql_datetime::read_timestamp(text, zone))
        .map(sql_datetime::to_ms)
}

/// Parses `1 TIMESTAMP HOST APP PROCESS ID DATA TEXT`, which has `-` for each absent part.
fn rfc5424(text: &str) -> Option<Message<'_>> {
    let mut parts = text.strip_prefix("1 ")?.splitn(6, ' ');
    let mut field = || parts.next().map(|part| Some(part).filter(|part| *part != "-"));
    let timestamp = match field()? {
        Some(time) => Some(iso_time(time, Zone::default())?),
        None => None,
    };
    let (host, app, process, id, mut rest) = (field()?, field()?, field()?, field()?, parts.next()?);

    let mut data = Map::new();
    while let Some(element) = rest.strip_prefix('[') {
        let (name, mut tail) = element.split_at(element.find([' ', ']'])?);
        let mut parameters = Map::new();
        while let Some(parameter) = tail.strip_prefix(' ') {
            let (name, quoted) = parameter.split_once("=\"")?;
            let (mut value, mut letters) = (String::new(), quoted.chars());
            loop {
                match letters.next()? {
                    '"' => break,
                    '\\' if letters.as_str().starts_with(['"', '\\', ']']) => value.extend(letters.next()),
                    letter => value.push(letter),
                }
            }
            // A parameter may be repeated, and then its values are joined with commas.
            match parameters.get_mut(name) {
                Some(Value::String(earlier)) => earlier.extend([",", &value]),
                _ => drop(parameters.insert(name.into(), value.into())),
            }
            tail = letters.as_str();
        }
        data.insert(name.into(), parameters.into());
        rest = tail.strip_prefix(']')?;
    }

    let rest = if data.is_empty() { rest.strip_prefix('-')? } else { rest };
    let text = rest.strip_prefix(' ').unwrap_or(rest).trim_start_matches('\u{feff}');
    Some(Message {
        version: Some(1),
        timestamp,
        host,
        app,
        process,
        id,
        data: Some(data).filter(|data| !data.is_empty()),
        text,
    })
}

/// Parses `Oct 11 22:14:15 HOST APP[PROCESS]: TEXT`. Senders may omit any part but the last.
fn rfc3164(text: &str, now: i64, zone: Zone) -> Message<'_> {
    let classic = || {
        let month = MONTHS.iter().position(|month| text.starts_with(month))? + 1;
        let day = text.get(3..6)?.trim();
        let clock = text.get(7..15)?;
        let year = Date::from_millis(now)?.year();
        // The timestamp has no year, so it gets the year that brings it nearest to now.
        let times = (year - 1..=year + 1).filter_map(|year| {
            sql_datetime::read_timestamp(&format!("{year}-{month}-{day} {clock}"), zone)
                .map(sql_datetime::to_ms)
        });
        Some((times.min_by_key(|time| time.abs_diff(now))?, text.get(15..)?.strip_prefix(' ')?))
    };

    let dated = classic()
        .or_else(|| text.split_once(' ').and_then(|(time, rest)| Some((iso_time(time, zone)?, rest))));
    let mut message = Message {
        timestamp: dated.map(|(time, _)| time),
        text: dated.map_or(text, |(_, rest)| rest),
        ..Message::default()
    };

    // A host follows only a timestamp, and a word that ends in a colon is already the app.
    if let Some((host, rest)) =
        message.text.split_once(' ').filter(|(host, _)| dated.is_some() && !host.ends_with(':'))
    {
        message.host = Some(host);
        message.text = rest;
    }
    if let Some((tag, rest)) =
        message.text.split_once(' ').and_then(|(tag, rest)| Some((tag.strip_suffix(':')?, rest)))
    {
        let with_process = tag.strip_suffix(']').and_then(|tag| tag.split_once('['));
        message.app = Some(with_process.map_or(tag, |(app, _)| app));
        message.process = with_process.map(|(_, process)| process);
        message.text = rest;
    }
    message
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 2026-01-01T00:00:10Z.
    const NOW: i64 = 1_767_225_610_000;

    #[test]
    fn both_rfcs_are_parsed_and_no_prefix_panics() {
        let parse = |raw: &str| {
            record(&"t".into(), raw, [127, 0, 0, 1].into(), NOW, "+01:00".parse().unwrap(), false)
                .unwrap()
                .value
        };
        for (raw, expected) in [
            (
                "<165>1 2003-10-11T22:14:15.003-01:00 mäx app - ID47 [a@1 x=\"\\\"q\\]\"][b] \u{feff}text",
                "RFC5424 20 5 mäx app null 2003-10-11T23:14:15.003Z {a@1={x=\"q]}, b={}} text",
            ),
            ("<0>1 - - - - - [a ip=\"1\" ip=\"2\"]", "RFC5424 0 0 null null null null {a={ip=1,2}} "),
            ("<0>1 - - - - - -", "RFC5424 0 0 null null null null null "),
            (
                "<34>Dec 31 23:59:59 host su[12]: a: b",
                "RFC3164 4 2 host su 12 2025-12-31T22:59:59.000Z null a: b",
            ),
            ("<34>Jan  1 01:00:00 su: é", "RFC3164 4 2 null su null 2026-01-01T00:00:00.000Z null é"),
            ("<999>text", "UNKNOWN null null null null null null null <999>text"),
        ] {
            let parsed = parse(raw);
            parsed.value.check(&VALUE).unwrap();
            assert_eq!(parsed.value.field("severity"), parsed.value.field("level"));
            let fields = [
                "type",
                "facility",
                "level",
                "host",
                "appName",
                "processId",
                "timestamp",
                "structuredData",
                "message",
            ];
            assert_eq!(fields.map(|name| parsed.value.field(name).unwrap().to_string()).join(" "), expected);
            for (end, _) in raw.char_indices() {
                assert_eq!(parse(&raw[..end]).value.field("rawMessage"), Some(&raw[..end].into()));
            }
        }
    }
}
