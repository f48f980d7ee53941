//! Object names: `topics/orders/partition=0/orders+0+0000000120.json`, or in directories by field or by time.

use std::borrow::Cow;
use std::time::SystemTime;

use client::TopicPartition;
use connect::config::Config;
use connect::transform::DateFormat;
use connect::{Error, Release, Result, SinkRecord, Value};

use crate::common::column_types::ColumnType;
use crate::common::object_storage::NAME_MAX;
use crate::common::sql_datetime::{self, Zone};

/// How records are assigned to directories: `partitioner.class`.
enum Folders {
    Partition,
    Fields(Vec<String>),
    Time(DateFormat, Zone),
}

/// Where a record's time comes from: `timestamp.extractor`.
enum Clock {
    Wall,
    Record,
    Field(String),
}

pub(super) struct Layout {
    /// The directory that contains all objects: `topics.dir`.
    top: String,
    folders: Folders,
    clock: Clock,
    /// The delimiter between the parts of a file name.
    file: String,
    /// The delimiter between directories.
    folder: String,
    /// The width to which offsets are padded.
    digits: usize,
    /// `partition.duration.ms`, at least 1.
    duration: i64,
}

impl Layout {
    /// Reads the settings that name objects. Of a class name, only the part after the last dot counts.
    pub(super) fn of(config: &Config) -> Result<Self> {
        let zone: Zone =
            config.string("timezone").parse().map_err(|error| Error::config(format!("timezone: {error}")))?;
        let time = |format: &str| {
            let format = DateFormat::parse(&with_calendar_years(format))
                .map_err(|error| error.within("path.format"))?;
            Ok::<_, Error>(Folders::Time(format, zone))
        };

        let name = config.string("partitioner.class");
        let folders = match name.rsplit('.').next().unwrap_or_default() {
            "DefaultPartitioner" => Folders::Partition,
            "FieldPartitioner" => match config.list("partition.field.name") {
                [] => return Err(Error::config("partition.field.name: a FieldPartitioner needs it")),
                names => Folders::Fields(names.to_vec()),
            },
            "TimeBasedPartitioner" if config.string("path.format").is_empty() => {
                return Err(Error::config("path.format: a TimeBasedPartitioner needs it"));
            }
            "TimeBasedPartitioner" => time(config.string("path.format"))?,
            "DailyPartitioner" => time("'year'=YYYY/'month'=MM/'day'=dd")?,
            "HourlyPartitioner" => time("'year'=YYYY/'month'=MM/'day'=dd/'hour'=HH")?,
            other => return Err(Error::config(format!("partitioner.class: {other} is not supported"))),
        };

        Ok(Self {
            top: config.string("topics.dir").trim_matches('/').to_owned(),
            folders,
            clock: match config.string("timestamp.extractor").rsplit('.').next().unwrap_or_default() {
                "Wallclock" | "WallclockTimestampExtractor" => Clock::Wall,
                "Record" | "RecordTimestampExtractor" => Clock::Record,
                "RecordField" | "RecordFieldTimestampExtractor" => {
                    Clock::Field(config.string("timestamp.field").to_owned())
                }
                other => return Err(Error::config(format!("timestamp.extractor: {other} is not supported"))),
            },
            file: config.string("file.delim").to_owned(),
            folder: config.string("directory.delim").to_owned(),
            duration: if name.ends_with("TimeBasedPartitioner") {
                config.int("partition.duration.ms").max(1)
            } else {
                1
            },
            digits: config.size("filename.offset.zero.pad.width"),
        })
    }

    /// Returns the folder of a record, and its time in milliseconds. `release` is the release that created the
    /// connector: since 1.1, Debezium's dates and timestamps are not taken for plain numbers.
    pub(super) fn folder(&self, record: &SinkRecord, release: Release) -> Result<(String, i64)> {
        let value = &record.record.value.value;
        let record_time = record.record.timestamp;
        let topic = &record.record.topic;
        if topic.split('/').any(|part| matches!(part, "" | "." | "..")) || topic.contains(char::is_control) {
            return Err(Error::data(format!("the topic {topic:?} cannot be part of an object name")));
        }

        let time = match &self.clock {
            Clock::Field(name) => field(value, name, release)
                .and_then(|field| time_of(&field))
                .ok_or_else(|| Error::data(format!("the field {name} has no time")))?,
            Clock::Record => record_time.ok_or_else(|| Error::data("the record has no timestamp"))?,
            // Rotation by interval uses record timestamps, so that it is deterministic after a crash.
            Clock::Wall => match &self.folders {
                Folders::Time(..) => now(),
                _ => record_time.unwrap_or(0),
            },
        };

        let folder = match &self.folders {
            Folders::Partition => format!("partition={}", record.origin.partition),
            Folders::Time(format, zone) => {
                // The local time is rounded down to a multiple of `partition.duration.ms`.
                let local = sql_datetime::local_ms(time, *zone);
                format
                    .format(local.saturating_sub(local.rem_euclid(self.duration)))
                    .replace('/', &self.folder)
            }
            Folders::Fields(names) => {
                let part = |name: &String| {
                    let value = field(value, name, release).filter(|value| !value.is_null());
                    let value =
                        value.ok_or_else(|| Error::data(format!("the record has no field {name}")))?;
                    // Escape the value, so that it stays one path segment.
                    Ok(format!(
                        "{name}={}",
                        value.to_string().replace(
                            |character: char| character.is_control() || "/\\".contains(character),
                            "_"
                        )
                    ))
                };
                names.iter().map(part).collect::<Result<Vec<_>>>()?.join(&self.folder)
            }
        };

        if topic.len() + folder.len() > NAME_MAX {
            return Err(Error::data(format!(
                "the record's object name would have more than {NAME_MAX} bytes"
            )));
        }
        Ok((folder, time))
    }

    /// Returns the part of an object's name that precedes its offsets.
    ///
    /// The directory has the topic after transforms. The file name has the `origin` topic, to which the offset belongs, so that
    /// topics that are routed to one directory cannot overwrite each other.
    pub(super) fn prefix(&self, partition: &TopicPartition, origin: &str, folder: &str) -> String {
        let (topic, file) = (&partition.topic, &self.file);
        let name = format!("{origin}{file}{}{file}", partition.partition);
        let parts = [&*self.top, topic, folder, &name];
        parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(&self.folder)
    }

    pub(super) fn directory(&self) -> &str {
        &self.top
    }

    /// Returns a name that sorts before the names of the objects from offset `first` on. With short padding, names do
    /// not sort by offset, so the result is only the prefix.
    pub(super) fn name_before(&self, prefix: &str, first: i64) -> String {
        if self.digits < 10 { prefix.to_owned() } else { format!("{prefix}{}", self.offsets(first, None)) }
    }

    pub(super) fn offsets(&self, first: i64, last: Option<i64>) -> String {
        let width = self.digits;
        match last {
            Some(last) => format!("{first:0width$}{}{last:0width$}", self.file),
            None => format!("{first:0width$}"),
        }
    }
}

/// Replaces `Y` by `y` outside quotes. In Joda patterns `YYYY` is the calendar year, while in
/// `SimpleDateFormat` it is the week-based year.
fn with_calendar_years(pattern: &str) -> String {
    let mut converted = String::with_capacity(pattern.len());
    let mut is_quoted = false;
    for character in pattern.chars() {
        is_quoted ^= character == '\'';
        converted.push(if character == 'Y' && !is_quoted { 'y' } else { character });
    }
    converted
}

/// Looks up a dotted path of nested fields. Since 1.1, Debezium's dates and timestamps are not taken for plain numbers.
fn field<'a>(row: &'a Value, path: &str, release: Release) -> Option<Cow<'a, Value>> {
    let mut names = path.split('.');
    let last = names.next_back()?;
    let parent = names.try_fold(row, |value, name| value.field(name))?;
    let value = parent.field(last)?;

    let column = match parent {
        Value::Struct(parent) if release >= Release::V1_1 => {
            ColumnType::of_debezium(parent.schema().fields().get(last)?)
        }
        _ => None,
    };
    Some(match (column, value) {
        (Some(ColumnType::Date), Value::Int32(days)) => Cow::Owned(Value::Date(*days)),
        (Some(ColumnType::Timestamp(unit) | ColumnType::ZonedTimestamp(unit)), Value::Int64(count)) => {
            Cow::Owned(Value::Timestamp(count.div_euclid(1_000_000 / unit.nanos())))
        }
        _ => Cow::Borrowed(value),
    })
}

fn time_of(value: &Value) -> Option<i64> {
    match value {
        Value::Timestamp(ms) => Some(*ms),
        Value::Date(days) => Some(i64::from(*days) * 86_400_000),
        Value::String(text) => text
            .parse()
            .ok()
            .or_else(|| Some(sql_datetime::to_ms(sql_datetime::read_timestamp(text, Zone::default())?))),
        other => other.as_i64(),
    }
}

fn now() -> i64 {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    i64::try_from(now.as_millis()).unwrap_or(i64::MAX)
}
