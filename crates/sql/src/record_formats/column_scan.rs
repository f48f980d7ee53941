//! The fast path for Avro and Protobuf records: one pass that builds only the columns that a query uses, and checks the others.
//!
//! Invariant: a scan returns what [`Codec::read`] returns, or nothing. Errors and rare encodings are left to that
//! function.

mod avro;
mod protobuf;
#[cfg(test)]
mod tests;

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use formats::codec::resolution::Resolution;
use formats::codec::wire_format::Prepared;
use prost_reflect::MessageDescriptor;

use super::Codec;
use crate::data::value::Value;

/// The most writer schemas whose layouts a scan keeps.
const LAYOUTS_MAX: usize = 64;

/// A scanned value, before it is appended to an Arrow array.
#[derive(Clone)]
pub(crate) enum Cell {
    /// An integer, in the form that `standard_sql::ColumnBuilder::push_integer` takes.
    Integer(i64),
    Double(f64),
    /// A range of [`ScannedRow::text`].
    Text(Range<usize>),
    Value(Value),
}

impl Cell {
    pub(crate) const NULL: Self = Self::Value(Value::Null);

    /// Overwrites only the number if the cell holds an integer already. Assigning a whole cell copies it through the
    /// stack, which stalls the processor.
    #[inline(always)]
    pub(crate) fn set_integer(&mut self, number: i64) {
        if let Self::Integer(current) = self { *current = number } else { *self = Self::Integer(number) }
    }

    #[inline(always)]
    pub(crate) fn set_double(&mut self, number: f64) {
        if let Self::Double(current) = self { *current = number } else { *self = Self::Double(number) }
    }

    #[inline(always)]
    pub(crate) fn set_text(&mut self, range: Range<usize>) {
        if let Self::Text(current) = self { *current = range } else { *self = Self::Text(range) }
    }
}

/// The columns of one record. The cells of unused columns can hold anything.
pub(crate) struct ScannedRow {
    pub(crate) cells: Vec<Cell>,
    pub(crate) text: String,
}

impl ScannedRow {
    fn add_text(&mut self, text: &str) -> Cell {
        self.text.push_str(text);
        Cell::Text(self.text.len() - text.len()..self.text.len())
    }
}

/// What becomes of a field of the writer's schema.
#[derive(Clone, Copy)]
enum Target {
    /// The field is only checked.
    Nothing,
    /// The field has the type of the column with this index, and is stored in it.
    Column(usize),
    /// The field is built and converted for the column with this index. The conversion can fail even if the column is
    /// not used.
    Converted(usize),
}

/// Maps the fields of a writer schema to columns.
struct Mapping {
    resolution: Arc<Resolution>,
    targets: Vec<Target>,
    /// The index and value of each used column, for a record that omits all its fields.
    defaults: Vec<(usize, Value)>,
}

impl Mapping {
    /// `absent` has the value of each field that a record omits. Returns `None` if the fast path cannot read the
    /// schema.
    fn new(resolution: &Arc<Resolution>, absent: Value, used: &[bool]) -> Option<Self> {
        let (Resolution::Record(parts), Value::Struct(fields)) = (&**resolution, &absent) else {
            return None;
        };

        let mut targets = vec![Target::Nothing; fields.len()];
        let mut defaults = Vec::new();
        for (column, (part, is_used)) in parts.iter().zip(used).enumerate() {
            defaults.extend(is_used.then_some((column, part.apply(&absent).ok()?)));
            match part {
                Resolution::Constant(_) => {}
                _ if !is_used && cannot_fail(part) => {}
                Resolution::Field(place, inner) if matches!(targets[*place], Target::Nothing) => {
                    targets[*place] = match &**inner {
                        Resolution::Adapt(from, to) if from == to => Target::Column(column),
                        _ => Target::Converted(column),
                    }
                }
                _ => return None,
            }
        }
        Some(Self { resolution: resolution.clone(), targets, defaults })
    }

    fn convert(&self, column: usize, field: &Value) -> Option<Cell> {
        let Resolution::Record(parts) = &*self.resolution else { return None };
        let Resolution::Field(_, inner) = &parts[column] else { return None };
        inner.apply(field).ok().map(Cell::Value)
    }
}

/// Whether applying a resolution always succeeds, so that an unused column needs no conversion to be checked.
fn cannot_fail(resolution: &Resolution) -> bool {
    match resolution {
        Resolution::Adapt(from, to) => from == to,
        Resolution::Constant(_) => true,
        Resolution::Field(_, inner) | Resolution::Array(inner) | Resolution::Symbols(_, inner) => {
            cannot_fail(inner)
        }
        Resolution::Map(keys, values) => cannot_fail(keys) && cannot_fail(values),
        Resolution::Record(parts) => parts.iter().all(cannot_fail),
        _ => false,
    }
}

enum Writer {
    Avro(avro::Record),
    Protobuf(protobuf::Message),
}

/// How to read the records of one writer schema.
pub(crate) struct Layout {
    /// The bytes that the records start with: the schema id and, for Protobuf, the message indexes.
    prefix: Vec<u8>,
    plan: Option<(Writer, Mapping)>,
}

impl Layout {
    /// Returns a layout that leaves the records with this prefix to the codec.
    pub(super) fn by_rows(prefix: &[u8]) -> Self {
        Self { prefix: prefix.to_vec(), plan: None }
    }

    pub(super) fn of_avro(
        prefix: &[u8],
        schema: Arc<Prepared>,
        resolution: &Arc<Resolution>,
        used: &[bool],
    ) -> Self {
        let absent =
            avro::fields(&schema).map(|(fields, _)| Value::Struct(vec![Value::Null; fields.len()].into()));
        let mapping = absent.and_then(|absent| Mapping::new(resolution, absent, used));
        let writer = avro::Record::new(schema).map(Writer::Avro);
        Self { prefix: prefix.to_vec(), plan: writer.zip(mapping) }
    }

    pub(super) fn of_protobuf(
        prefix: &[u8],
        message: MessageDescriptor,
        resolution: &Arc<Resolution>,
        used: &[bool],
    ) -> Self {
        let absent = super::protobuf::read(Bytes::new(), &message).ok();
        let mapping = absent.and_then(|absent| Mapping::new(resolution, absent, used));
        let writer = Writer::Protobuf(protobuf::Message::new(message));
        Self { prefix: prefix.to_vec(), plan: mapping.map(|mapping| (writer, mapping)) }
    }
}

/// Reads the wrapped values of one source.
pub(crate) struct ColumnScanner {
    codec: Box<dyn Codec>,
    used: Vec<bool>,
    layouts: Vec<Layout>,
    row: ScannedRow,
}

impl ColumnScanner {
    pub(crate) fn new(codec: Box<dyn Codec>, used: &[bool]) -> Self {
        let row = ScannedRow { cells: vec![Cell::NULL; used.len()], text: String::new() };
        Self { codec, used: used.to_vec(), layouts: Vec::new(), row }
    }

    /// Scans a record. Returns `None` if the codec has to read it.
    pub(crate) fn scan(&mut self, data: &Bytes, header: Option<&[u8]>) -> Option<&ScannedRow> {
        let record = &*super::prefixed(&*self.codec, data, header).ok()?;
        let known = self.layouts.iter().position(|layout| record.starts_with(&layout.prefix));
        if known.is_none() {
            self.layouts.insert(0, self.codec.layout(record, &self.used)?);
            self.layouts.truncate(LAYOUTS_MAX);
        }

        let layout = &self.layouts[known.unwrap_or(0)];
        let (writer, mapping) = layout.plan.as_ref()?;
        let data = &record[layout.prefix.len()..];

        let row = &mut self.row;
        row.text.clear();
        for (column, value) in &mapping.defaults {
            row.cells[*column] = Cell::Value(value.clone());
        }
        match writer {
            Writer::Avro(schema) => schema.scan(mapping, record, data, row)?,
            Writer::Protobuf(message) => message.scan(mapping, data, row)?,
        }
        Some(row)
    }
}

fn take_array<const N: usize>(data: &mut &[u8]) -> Option<[u8; N]> {
    data.split_off(..N)?.try_into().ok()
}

fn utf8(bytes: &[u8]) -> Option<&str> {
    simdutf8::basic::from_utf8(bytes).ok()
}
