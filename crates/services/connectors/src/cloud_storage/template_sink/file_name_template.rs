//! Names objects by the setting `file.name.template`.

use connect::transform::DateFormat;
use connect::{Config, Error, Properties, Result, SinkRecord};

use crate::common::object_storage::{NAME_MAX, directory_of};
use crate::common::sql_datetime::{self, Zone};

enum Piece {
    Text(String),
    Topic,
    Key,
    /// The partition number, with the width to which it is padded.
    Partition(usize),
    /// The offset of the object's first record, with the width to which it is padded.
    StartOffset(usize),
    Time(DateFormat),
}

pub(super) struct Template {
    pieces: Vec<Piece>,
    zone: Zone,
    uses_record_time: bool,
    /// Whether two partitions can give objects the same name.
    pub(super) is_ambiguous: bool,
}

/// Parses the text between `{{` and `}}`.
fn variable(text: &str) -> Result<Piece> {
    let text: String = text.split_whitespace().collect();
    let (name, parameter) = text.split_once(':').unwrap_or((&text, ""));
    let width = |padded| if parameter == "padding=true" { padded } else { 0 };
    Ok(match (name, parameter) {
        ("topic", "") => Piece::Topic,
        ("key", "") => Piece::Key,
        ("partition", "" | "padding=true" | "padding=false") => Piece::Partition(width(10)),
        ("start_offset", "" | "padding=true" | "padding=false") => Piece::StartOffset(width(20)),
        ("timestamp", "unit=yyyy" | "unit=YYYY" | "unit=MM" | "unit=dd" | "unit=HH") => {
            Piece::Time(DateFormat::parse(&parameter["unit=".len()..].replace('Y', "y"))?)
        }
        _ => {
            return Err(Error::config(format!("file.name.template has the unknown variable {{{{{text}}}}}")));
        }
    })
}

fn default_template(config: &Config) -> String {
    let extension = match &*config.string("file.compression.type").to_ascii_lowercase() {
        "gzip" => ".gz",
        "snappy" => ".snappy",
        "zstd" => ".zst",
        _ => "",
    };
    let format = if config.string("format.output.type").eq_ignore_ascii_case("avro") { ".avro" } else { "" };
    let prefix = config.string("aws.s3.prefix");
    let offset = if prefix.is_empty() { "{{start_offset}}" } else { "{{start_offset:padding=true}}" };
    [prefix, "{{topic}}-{{partition}}-", offset, format, extension].concat()
}

/// Whether variables run into each other, so that partition 11 of `t1` has the name of partition 1 of `t11`.
fn is_ambiguous(pieces: &[Piece], connector: &Properties) -> bool {
    let given = |name: &str| connector.get(name).map_or("", |value| value.trim());
    let has_one_topic =
        !given("topics").is_empty() && !given("topics").contains(',') && given("transforms").is_empty();

    // A variable of any length needs a separator before the next such variable. Digits do not separate them.
    let mut needs_separator = false;
    for piece in pieces {
        let has_any_length = match piece {
            Piece::Text(text) => {
                needs_separator &= text.bytes().all(|byte| byte.is_ascii_digit());
                false
            }
            Piece::Topic => !has_one_topic,
            piece => matches!(piece, Piece::Key | Piece::Partition(0) | Piece::StartOffset(0)),
        };
        if has_any_length && std::mem::replace(&mut needs_separator, true) {
            return true;
        }
    }
    false
}

impl Template {
    /// Parses the template, with `file.name.prefix` before it. `config` has the sink's own settings, and `connector`
    /// also the worker's, such as `topics`.
    pub(super) fn of(config: &Config, connector: &Properties) -> Result<Self> {
        let given = config.optional("file.name.template").filter(|template| !template.is_empty());
        if given.is_some() && !config.string("aws.s3.prefix").is_empty() {
            return Err(Error::config(
                "aws.s3.prefix has no effect with file.name.template; use file.name.prefix",
            ));
        }

        let text = config.string("file.name.prefix").to_owned()
            + &given.map_or_else(|| default_template(config), str::to_owned);
        let (mut rest, mut pieces) = (text.trim_start_matches('/'), Vec::new());
        while let Some((before, after)) = rest.split_once("{{") {
            let (inside, after) = after
                .split_once("}}")
                .ok_or_else(|| Error::config("file.name.template has {{ without }}"))?;
            pieces.extend([Piece::Text(before.to_owned()), variable(inside)?]);
            rest = after;
        }
        pieces.push(Piece::Text(rest.to_owned()));

        // An object is named either by its key, or by its place in the log. That place needs all three of topic,
        // partition and offset, or different records would overwrite each other's objects.
        let has = |is: fn(&Piece) -> bool| pieces.iter().any(is);
        let has_offset = has(|piece| matches!(piece, Piece::StartOffset(_)));
        let is_unique = has_offset
            && has(|piece| matches!(piece, Piece::Topic))
            && has(|piece| matches!(piece, Piece::Partition(_)));
        let is_valid = if has(|piece| matches!(piece, Piece::Key)) { !has_offset } else { is_unique };
        if !is_valid {
            return Err(Error::config(
                "file.name.template needs either {{topic}}, {{partition}} and {{start_offset}}, or {{key}} without {{start_offset}}",
            ));
        }

        let zone = config.string("file.name.timestamp.timezone").parse();
        Ok(Self {
            uses_record_time: config.string("file.name.timestamp.source").eq_ignore_ascii_case("event"),
            zone: zone.map_err(|error| Error::config(format!("file.name.timestamp.timezone: {error}")))?,
            is_ambiguous: is_ambiguous(&pieces, connector),
            pieces,
        })
    }

    /// Returns the directory that all names begin with.
    pub(super) fn directory(&self) -> &str {
        match self.pieces.first() {
            Some(Piece::Text(text)) => directory_of(text),
            _ => "",
        }
    }

    /// Whether each object has the last record of one key.
    pub(super) fn is_by_key(&self) -> bool {
        self.pieces.iter().any(|piece| matches!(piece, Piece::Key))
    }

    /// The local time for a record's name, in milliseconds.
    pub(super) fn time(&self, record: &SinkRecord) -> Result<i64> {
        if !self.pieces.iter().any(|piece| matches!(piece, Piece::Time(_))) {
            return Ok(0);
        }
        let time = if self.uses_record_time {
            record.record.timestamp
        } else {
            Some(jiff::Timestamp::now().as_millisecond())
        };
        Ok(sql_datetime::local_ms(time.ok_or_else(|| Error::data("the record has no timestamp"))?, self.zone))
    }

    /// Returns the name of a record's object. Without `start_offset`, the result has `*` for the offset, and
    /// identifies the record's group.
    pub(super) fn name(&self, record: &SinkRecord, time: i64, start_offset: Option<i64>) -> Result<String> {
        let mut name = String::new();
        for piece in &self.pieces {
            match piece {
                Piece::Text(text) => name += text,
                Piece::Topic => name += &record.record.topic,
                Piece::Key => name += &record.record.key.value.to_string(),
                Piece::Partition(width) => name += &format!("{:0width$}", record.origin.partition.0),
                Piece::StartOffset(width) => {
                    name += &start_offset.map_or_else(|| "*".to_owned(), |offset| format!("{offset:0width$}"))
                }
                Piece::Time(format) => name += &format.format(time),
            }
        }

        let is_invalid = |part: &str| {
            matches!(part, "" | "." | "..")
                || part.contains(|letter: char| letter.is_control() || letter == char::REPLACEMENT_CHARACTER)
        };
        if name.len() > NAME_MAX || name.split('/').any(is_invalid) {
            return Err(Error::data(format!("{:?} is not a valid object name", format!("{name:.200}"))));
        }
        Ok(name)
    }
}
