//! The rows, lines or JSON values of a file, one after the other.

use std::collections::{HashSet, VecDeque};
use std::path::Path;

use connect::{Config, Error, Result, SchemaAndValue};

use super::config::{Kind, Settings};
use super::csv::{self, Cells, Csv};
use super::elf::Elf;
use crate::common::avro_reader::AvroReader;
use crate::common::file_decoding::{Input, Text};
use crate::common::json::JsonValues;

/// The limit for consecutive rows of empty cells within a table.
const EMPTY_ROWS_MAX: usize = 100_000;

pub(super) struct Item {
    /// The item's number in the file, in the unit that [`Items::unit`] names.
    pub(super) number: usize,
    pub(super) content: Content,
}

pub(super) enum Content {
    Cells(Cells),
    Text(String),
    Bytes(bytes::Bytes),
    Value(SchemaAndValue),
    /// A line that cannot be converted, with the reason.
    Invalid(String, Error),
}

impl Item {
    fn is_empty_row(&self) -> bool {
        matches!(&self.content, Content::Cells(cells) if cells.iter().flatten().all(|cell| cell.trim().is_empty()))
    }

    pub(super) fn size(&self) -> usize {
        match &self.content {
            Content::Cells(cells) => cells.iter().map(|cell| cell.as_ref().map_or(0, String::len) + 32).sum(),
            Content::Text(text) | Content::Invalid(text, _) => text.len(),
            Content::Value(data) => data.value.memory_bytes(),
            Content::Bytes(bytes) => bytes.len(),
        }
    }

    /// Returns the item as text, for a dead letter.
    pub(super) fn text(&self) -> String {
        match &self.content {
            Content::Cells(cells) => serde_json::Value::from(cells.clone()).to_string(),
            Content::Text(text) | Content::Invalid(text, _) => text.clone(),
            Content::Value(data) => crate::common::json::text(&data.value),
            Content::Bytes(bytes) => String::from_utf8_lossy(bytes).into_owned(),
        }
    }
}

enum Source {
    Csv(Csv),
    Lines(Text),
    Json(JsonValues),
    Avro(Box<AvroReader>),
    Elf(Elf),
    /// All items are already in `Items::ready`.
    Memory,
}

pub(super) struct Items {
    /// The items that have been read ahead.
    ready: VecDeque<Item>,
    source: Source,
    /// What messages call an item: a line, a row, a value or a record.
    unit: &'static str,
    count: usize,
    columns: Vec<String>,
}

/// Reads all rows of a workbook's sheet, except those that `csv.skip.lines` skips.
fn workbook_rows(input: Input, config: &Config) -> Result<VecDeque<Item>> {
    let mut rows =
        spreadsheets::workbook::rows(&input.whole()?, config.optional("excel.sheet")).map_err(Error::data)?;
    rows.retain(|(number, _)| *number > config.size("csv.skip.lines"));

    let [empty_is_null, _] = csv::nulls(config);
    let cell = |text: String| if empty_is_null && text.is_empty() { None } else { Some(text) };
    let item = |(number, row): (usize, Vec<String>)| Item {
        number,
        content: Content::Cells(row.into_iter().map(cell).collect()),
    };
    Ok(rows.into_iter().map(item).collect())
}

impl Items {
    /// Opens a file with the reader for its kind, and finds the columns of a table.
    pub(super) fn open(path: &Path, settings: &Settings) -> Result<Self> {
        let (input, config) = (Input::open(path)?, &settings.config);
        let in_memory = |contents: Vec<Content>| {
            (1..).zip(contents).map(|(number, content)| Item { number, content }).collect()
        };
        let setting = if settings.kind == Kind::Csv { "csv.file.charset" } else { "file.charset" };
        let text = |input: Input| input.text(settings.encoding, Some(setting));
        let is_workbook = settings.kind == Kind::Csv && spreadsheets::workbook::is_workbook(&input.start);

        // `ready` has the items that are read in advance, and `unit` is what messages call an item.
        let (ready, source, unit) = match settings.kind {
            Kind::Binary => {
                (in_memory(vec![Content::Bytes(input.whole()?.into())]), Source::Memory, "record")
            }
            Kind::Lines => (VecDeque::new(), Source::Lines(text(input)?), "line"),
            Kind::Csv if is_workbook => (workbook_rows(input, config)?, Source::Memory, "row"),
            Kind::Csv => (VecDeque::new(), Source::Csv(Csv::new(text(input)?, config)?), "line"),
            Kind::Json | Kind::SchemalessJson => {
                // With `true`, a file that is one array gives its elements as separate values.
                let values = JsonValues::new(text(input)?, settings.kind == Kind::Json)?;
                (VecDeque::new(), Source::Json(values), "value")
            }
            Kind::Avro => {
                (VecDeque::new(), Source::Avro(Box::new(AvroReader::new(input.bytes())?)), "record")
            }
            Kind::Elf => (VecDeque::new(), Source::Elf(Elf::new(text(input)?)), "line"),
        };

        let mut items = Self { ready, source, unit, count: 0, columns: Vec::new() };
        if settings.kind == Kind::Csv {
            items.find_columns(settings)?;
        }
        if is_workbook {
            // A sheet does not store the empty cells at the end of a row. They are added like empty cells without
            // quotes, for which `nulls(config)[0]` tells whether they are null.
            let empty = (!csv::nulls(config)[0]).then(String::new);
            for item in &mut items.ready {
                if let Content::Cells(cells) = &mut item.content {
                    cells.resize(cells.len().max(items.columns.len()), empty.clone());
                }
            }
        }
        Ok(items)
    }

    /// Names the columns of a table, from its header row or by their positions. A header is consumed with all rows
    /// above it.
    fn find_columns(&mut self, settings: &Settings) -> Result<()> {
        while self.ready.len() < spreadsheets::SAMPLE
            && let Some(item) = self.read()?
        {
            // Empty rows above the table are dropped.
            if !self.ready.is_empty() || !item.is_empty_row() {
                self.ready.push_back(item);
            }
        }

        let texts = |item: &Item| -> Vec<String> {
            match &item.content {
                Content::Cells(cells) => cells.iter().map(|cell| cell.clone().unwrap_or_default()).collect(),
                _ => Vec::new(),
            }
        };
        if !settings.config.boolean("csv.first.row.as.header") {
            // The rows of a workbook, which are all in memory, lack their last empty cells, so the widest one counts.
            let rows_to_measure = if matches!(self.source, Source::Memory) { usize::MAX } else { 1 };
            let width =
                self.ready.iter().take(rows_to_measure).map(|item| texts(item).len()).max().unwrap_or(0);
            self.columns = match &settings.value_schema {
                Some(schema) => schema.fields().iter().map(|(name, _)| name.to_string()).collect(),
                None => (1..=width).map(|number| format!("column{number:02}")).collect(),
            };
            return Ok(());
        }

        let sample: Vec<_> = self
            .ready
            .iter()
            .take(spreadsheets::SAMPLE)
            .filter(|item| !item.is_empty_row())
            .map(|item| (item.number, spreadsheets::without_empty_end(texts(item))))
            .collect();

        // `csv.skip.lines` has already skipped the lines above the header. Without that setting, the header is
        // detected.
        let index = if settings.config.originals().contains_key("csv.skip.lines") {
            0
        } else {
            spreadsheets::header(&sample)
        };

        // A file without rows has no columns.
        let Some((number, names)) = sample.get(index) else { return Ok(()) };

        if !spreadsheets::has_evident_titles(&sample, index) {
            return Err(Error::data(format!(
                "{unit} {first} may be a title or the header, because {unit} {number} has more cells; set csv.skip.lines to {above} if it is a title, or to {none} if not",
                unit = self.unit,
                first = sample[0].0,
                above = number - 1,
                none = sample[0].0 - 1
            )));
        }
        if index > 0 {
            tracing::info!("the header is {} {number}; the text above it is skipped", self.unit);
        }

        let index = self.ready.partition_point(|item| item.number < *number);
        // Empty cells at the end of the header count if their columns have data.
        let (mut names, widest) =
            (names.clone(), sample.iter().map(|(_, cells)| cells.len()).max().unwrap_or(0));
        names.resize(texts(&self.ready[index]).len().min(widest), String::new());
        let name = |(index, name): (usize, &String)| {
            if name.trim().is_empty() { format!("column{:02}", index + 1) } else { name.trim().to_owned() }
        };
        self.columns = names.iter().enumerate().map(name).collect();
        self.ready.drain(..=index);

        let mut seen = HashSet::new();
        match self.columns.iter().find(|name| !seen.insert(*name)) {
            Some(twice) => {
                Err(Error::data(format!("{} {number}: the header has the column '{twice}' twice", self.unit)))
            }
            None => Ok(()),
        }
    }

    /// The names of a table's columns.
    pub(super) fn columns(&self) -> &[String] {
        &self.columns
    }

    pub(super) fn unit(&self) -> &'static str {
        self.unit
    }

    /// Returns the next item. A row of empty cells is a record, except at the end of the file, where spreadsheets pad
    /// the table with such rows.
    pub(super) fn next(&mut self) -> Result<Option<Item>> {
        // Empty rows are held back until a row with content follows.
        if self.ready.front().is_none_or(Item::is_empty_row)
            && self.ready.iter().rev().all(Item::is_empty_row)
        {
            loop {
                let Some(item) = self.read()? else { return Ok(None) };
                let is_empty = item.is_empty_row();
                if self.ready.len() < EMPTY_ROWS_MAX {
                    self.ready.push_back(item);
                } else if !is_empty {
                    return Err(Error::data(format!(
                        "{} {} follows {EMPTY_ROWS_MAX} or more empty rows",
                        self.unit, item.number
                    )));
                }
                if !is_empty {
                    break;
                }
            }
        }
        Ok(self.ready.pop_front())
    }

    fn read(&mut self) -> Result<Option<Item>> {
        self.count += 1;
        let content = match &mut self.source {
            Source::Csv(csv) => {
                return Ok(csv
                    .next()?
                    .map(|(number, cells)| Item { number, content: Content::Cells(cells) }));
            }
            Source::Lines(text) => text.line()?.map(Content::Text),
            Source::Json(values) => {
                values.next()?.map(|value| Content::Text(formats::codec::json::compact(value.get())))
            }
            Source::Avro(reader) => reader
                .next()
                .map_err(|error| error.within(format!("record {}", self.count)))?
                .map(Content::Value),
            Source::Elf(elf) => return elf.next(),
            Source::Memory => None,
        };
        Ok(content.map(|content| Item { number: self.count, content }))
    }
}
