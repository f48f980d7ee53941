//! The W3C Extended Log File Format, as IIS and CloudFront write it.

use connect::{Error, Result, Schema, SchemaAndValue, SchemaRef, Struct, Value};

use super::file_readers::{Content, Item};
use super::rows::{DAY_MS, parse};
use crate::common::file_decoding::Text;
use crate::common::sql_datetime::Zone;

pub(super) struct Elf {
    text: Text,
    lines: usize,
    fields: Option<Fields>,
}

/// What the last `#Fields` directive says.
struct Fields {
    schema: SchemaRef,
    count: usize,
    /// Whether commas separate the fields, as in the logs of Exchange.
    has_commas: bool,
}

fn field_schema(name: &str) -> Schema {
    let schema = match name {
        "date" => Schema::date(),
        "time" => Schema::time(),
        "time-taken" => Schema::float64(),
        "sc-status" => Schema::int64(),
        _ if name.contains("-bytes") || name.starts_with("bytes") => Schema::int64(),
        _ => Schema::string(),
    };
    schema.optional().parameter("logField", name)
}

/// Parses the names in a `#Fields` directive. A log with `date` and `time` also gets the field `datetime`.
fn schema(directive: &str) -> Result<Fields> {
    let has_commas = directive.contains(',');
    let names: Vec<_> = if has_commas {
        directive.split(',').map(str::trim).collect()
    } else {
        directive.split_whitespace().collect()
    };

    let fields = names
        .iter()
        .map(|name| (name.replace(['(', '-'], "_").replace(')', "").to_lowercase(), field_schema(name)));
    let has_time = names.contains(&"date") && names.contains(&"time");
    let schema = Schema::structure(
        fields.chain(has_time.then(|| ("datetime".to_owned(), Schema::timestamp().optional()))),
    );

    if schema.fields().len() < names.len() + usize::from(has_time) {
        return Err(Error::data("#Fields has a name twice"));
    }
    Ok(Fields {
        schema: schema.named("com.github.jcustenborder.kafka.connect.spooldir.LogEntry").into(),
        count: names.len(),
        has_commas,
    })
}

/// Reads a cell in quotes, and returns it with the rest of the text. Returns `None` unless the quotes enclose the
/// whole cell.
fn quoted(text: &str, separator: char) -> Option<(String, &str)> {
    let (mut rest, mut cell) = (text.strip_prefix('"')?, String::new());
    loop {
        let (part, after) = rest.split_once('"')?;
        cell += part;
        match after.strip_prefix('"') {
            Some(next) => {
                cell.push('"');
                rest = next;
            }
            None => return (after.is_empty() || after.starts_with(separator)).then_some((cell, after)),
        }
    }
}

fn cells(line: &str, separator: char) -> Vec<String> {
    let (mut rest, mut cells) = (Some(line.trim_matches(' ')), Vec::new());
    while let Some(text) = rest {
        let (cell, after) = quoted(text, separator).unwrap_or_else(|| {
            let (cell, after) = text.split_at(text.find(separator).unwrap_or(text.len()));
            (cell.to_owned(), after)
        });
        cells.push(cell);
        rest = after.strip_prefix(separator).map(|rest| rest.trim_start_matches(' '));
    }
    cells
}

/// Parses a line of the log. `count` is the number of fields that the last `#Fields` directive names.
fn entry(line: &str, Fields { schema, count, has_commas }: &Fields) -> Result<SchemaAndValue> {
    let separator = if *has_commas {
        ','
    } else if line.contains('\t') {
        '\t'
    } else {
        ' '
    };
    let cells = cells(line, separator);
    if cells.len() != *count {
        return Err(Error::data(format!("the entry has {} fields, but #Fields names {count}", cells.len())));
    }

    let values = cells.iter().zip(schema.fields().iter()).map(|(cell, (name, field))| match &**cell {
        "-" | "" => Ok(Value::Null),
        cell => parse(cell, field, &[], Zone::default())
            .map_err(|error| error.within(format!("the field {name}"))),
    });
    let mut values = values.collect::<Result<Vec<_>>>()?;

    // The schema has one more field, `datetime`, if the log has both `date` and `time`.
    if schema.fields().len() > *count {
        let value = |name| schema.fields().index_of(name).map(|index| &values[index]);
        values.push(match (value("date"), value("time")) {
            (Some(Value::Date(days)), Some(Value::Time(millis))) => {
                Value::Timestamp(i64::from(*days) * DAY_MS + i64::from(*millis))
            }
            _ => Value::Null,
        });
    }
    Struct::of(schema.clone(), values).map(Into::into)
}

impl Elf {
    pub(super) fn new(text: Text) -> Self {
        Self { text, lines: 0, fields: None }
    }

    pub(super) fn next(&mut self) -> Result<Option<Item>> {
        while let Some(line) = self.text.line()? {
            self.lines += 1;
            let place = |error: Error| error.within(format!("line {}", self.lines));
            if let Some((_, names)) =
                line.split_at_checked(8).filter(|(name, _)| name.eq_ignore_ascii_case("#Fields:"))
            {
                self.fields = Some(schema(names).map_err(place)?);
            } else if !line.starts_with('#') && !line.trim().is_empty() {
                let fields = self
                    .fields
                    .as_ref()
                    .ok_or_else(|| place(Error::data("no #Fields directive precedes the entry")))?;
                let content =
                    entry(&line, fields).map_or_else(|error| Content::Invalid(line, error), Content::Value);
                return Ok(Some(Item { number: self.lines, content }));
            }
        }
        Ok(None)
    }
}
