//! The fast path for Avro and Protobuf records: one pass that builds only the columns that a query uses, and checks the others.
//!
//! Invariant: it returns what [`Codec::read`] returns, or nothing. Errors and rare encodings are left to that function.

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

/// A value on its way into an array.
#[derive(Clone)]
pub(crate) enum Cell {
    /// As for `standard_sql::ColumnBuilder::push_integer`.
    Integer(i64),
    Double(f64),
    /// A part of the row's text.
    Text(Range<usize>),
    Value(Value),
}

impl Cell {
    pub(crate) const NULL: Self = Self::Value(Value::Null);

    /// Keeps the variant if it can. Assigning a whole cell copies it through the stack, which stalls the processor.
    #[inline(always)]
    pub(crate) fn set_integer(&mut self, number: i64) {
        if let Self::Integer(own) = self { *own = number } else { *self = Self::Integer(number) }
    }

    #[inline(always)]
    pub(crate) fn set_double(&mut self, number: f64) {
        if let Self::Double(own) = self { *own = number } else { *self = Self::Double(number) }
    }

    #[inline(always)]
    pub(crate) fn set_text(&mut self, range: Range<usize>) {
        if let Self::Text(own) = self { *own = range } else { *self = Self::Text(range) }
    }
}

/// The columns of one record. Unused ones can hold anything.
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
    /// It is only checked.
    Nothing,
    /// It has the type of this column.
    Column(usize),
    /// It is built and converted, which can fail even if this column is not used.
    Converted(usize),
}

/// Maps the fields of a writer schema to columns.
struct Mapping {
    resolution: Arc<Resolution>,
    targets: Vec<Target>,
    /// The used columns of a record without fields.
    defaults: Vec<(usize, Value)>,
}

impl Mapping {
    /// `absent` has the value of each field that a record omits.
    fn new(resolution: &Arc<Resolution>, absent: Value, used: &[bool]) -> Option<Self> {
        let (Resolution::Record(parts), Value::Struct(fields)) = (&**resolution, &absent) else {
            return None;
        };
        let (mut targets, mut defaults) = (vec![Target::Nothing; fields.len()], Vec::new());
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
    /// What they start with: the id of the schema, and the indexes of a message.
    prefix: Vec<u8>,
    plan: Option<(Writer, Mapping)>,
}

impl Layout {
    /// Leaves them to the codec.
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

    pub(crate) fn scan(&mut self, data: &Bytes, header: Option<&[u8]>) -> Option<&ScannedRow> {
        let record = &*super::prefixed(&*self.codec, data, header).ok()?;
        let known = self.layouts.iter().position(|layout| record.starts_with(&layout.prefix));
        if known.is_none() {
            self.layouts.insert(0, self.codec.layout(record, &self.used)?);
            self.layouts.truncate(LAYOUTS_MAX);
        }
        let (layout, row) = (&self.layouts[known.unwrap_or(0)], &mut self.row);
        let ((writer, mapping), data) = (layout.plan.as_ref()?, &record[layout.prefix.len()..]);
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
