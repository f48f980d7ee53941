//! Checks Avro's binary encoding without building values. A logical type is checked as its underlying type.
//!
//! Invariant: the work is linear in the size of the data, because values that take no bytes are not visited.

use std::collections::HashMap;

use apache_avro::Schema;
use apache_avro::schema::{DecimalSchema, InnerDecimalSchema, Name, RecordField, RecordSchema, UuidSchema};

use super::{CUT_OFF, Mismatch, SKIPPED_DEPTH_MAX, TOO_DEEP, check_utf8, take_varint};
use crate::codec::SchemaError;
use crate::codec::avro::{Names, is_unframed, names};
use crate::codec::varint::from_zigzag;

/// The deepest nesting of types, and of values.
const DEPTH_MAX: usize = 1000;
/// The most array items in a record that take no bytes, such as nulls. A consumer allocates each.
const EMPTY_ITEMS_MAX: u64 = 1_000_000;

/// How a type is encoded.
#[derive(Clone)]
enum Encoding {
    Fixed {
        size: usize,
    },
    Boolean,
    Int,
    Long,
    Bytes,
    String,
    Enum {
        symbols: usize,
    },
    Array(Box<Encoding>),
    Map(Box<Encoding>),
    Union(Vec<Encoding>),
    /// An index into the compiled records, because a record can contain itself.
    Record(usize),
}

impl Encoding {
    fn is_empty(&self) -> bool {
        matches!(self, Self::Fixed { size: 0 })
    }
}

struct Field {
    name: String,
    encoding: Encoding,
}

struct Record {
    /// The fields that take bytes.
    fields: Vec<Field>,
    /// The number of the other fields.
    empty_fields: usize,
}

/// A compiled schema, for checking whole values.
pub struct Layout {
    /// `None` for `bytes`, which serializers write without a length, so that any data is valid.
    root: Option<Encoding>,
    records: Vec<Record>,
}

impl Layout {
    /// Compiles a schema, which may name the types of the `referenced` schemas.
    pub fn new(schema: &Schema, referenced: &[Schema]) -> Result<Self, SchemaError> {
        let names = referenced.iter().chain([schema]).flat_map(names).collect();
        let mut compiler = Compiler::new(&names);
        let root = if is_unframed(schema) { None } else { Some(compiler.compile(schema, 0)?) };
        Ok(Self { root, records: compiler.records })
    }

    /// Checks that `data` is exactly one value of the schema.
    pub fn check(&self, data: &[u8]) -> Result<(), Mismatch> {
        let Some(root) = &self.root else { return Ok(()) };
        let mut reader = Reader {
            records: &self.records,
            rest: data,
            empty_items: 0,
            depth_max: DEPTH_MAX,
            values_left: usize::MAX,
        };
        reader.value(root, 0)?;
        if !reader.rest.is_empty() {
            return Err("bytes follow the end of the data".into());
        }
        Ok(())
    }
}

/// The compiled fields of a record, for a caller that decodes some of them and skips the others.
///
/// Invariant: a field is skipped only if [`crate::codec::avro::read`] can decode it.
pub struct FieldLayouts {
    fields: Vec<Encoding>,
    records: Vec<Record>,
}

impl FieldLayouts {
    /// Returns `None` if the fields have a type for which the invariant would not hold.
    pub fn new(fields: &[RecordField], names: &Names) -> Option<Self> {
        let mut compiler = Compiler::new(names);
        let fields =
            fields.iter().map(|field| compiler.compile(&field.schema, 0).ok()).collect::<Option<_>>()?;
        if !compiler.agrees_with_decoder {
            return None;
        }
        Some(Self { fields, records: compiler.records })
    }

    /// Returns a reader at the start of `data`.
    #[inline]
    pub fn reader<'a>(&'a self, data: &'a [u8]) -> Reader<'a> {
        // The decoder limits the number of values in a record. This limit is lower than the decoder's.
        let values_left = 1000 + 4 * data.len();
        Reader {
            records: &self.records,
            rest: data,
            empty_items: 0,
            depth_max: SKIPPED_DEPTH_MAX,
            values_left,
        }
    }

    /// Moves `reader` over a value of the field at this position.
    #[inline]
    pub fn skip(&self, position: usize, reader: &mut Reader<'_>) -> Result<(), Mismatch> {
        reader.value(&self.fields[position], 0)
    }
}

struct Compiler<'a> {
    names: &'a Names,
    compiled: HashMap<&'a Name, Encoding>,
    records: Vec<Record>,
    /// Whether the decoder accepts each value of the compiled types that passes the check.
    agrees_with_decoder: bool,
}

impl<'a> Compiler<'a> {
    fn new(names: &'a Names) -> Self {
        Self { names, compiled: HashMap::new(), records: Vec::new(), agrees_with_decoder: true }
    }

    /// Reduces a schema to what its binary encoding looks like. Clears `agrees_with_decoder` if a value could pass the
    /// check and still fail in the decoder.
    fn compile(&mut self, schema: &'a Schema, depth: usize) -> Result<Encoding, SchemaError> {
        if depth > DEPTH_MAX {
            return Err(SchemaError::new(format!("its types are nested more than {DEPTH_MAX} levels deep")));
        }

        // The decoder refuses durations and big decimals, and reads every UUID as a string.
        if matches!(
            schema,
            Schema::Duration(_) | Schema::BigDecimal | Schema::Uuid(UuidSchema::Bytes | UuidSchema::Fixed(_))
        ) {
            self.agrees_with_decoder = false;
        }

        Ok(match schema {
            Schema::Null => Encoding::Fixed { size: 0 },
            Schema::Float => Encoding::Fixed { size: 4 },
            Schema::Double => Encoding::Fixed { size: 8 },
            Schema::Fixed(fixed)
            | Schema::Duration(fixed)
            | Schema::Uuid(UuidSchema::Fixed(fixed))
            | Schema::Decimal(DecimalSchema { inner: InnerDecimalSchema::Fixed(fixed), .. }) => {
                Encoding::Fixed { size: fixed.size }
            }
            Schema::Boolean => Encoding::Boolean,
            Schema::Int | Schema::Date | Schema::TimeMillis => Encoding::Int,
            Schema::Long
            | Schema::TimeMicros
            | Schema::TimestampMillis
            | Schema::TimestampMicros
            | Schema::TimestampNanos
            | Schema::LocalTimestampMillis
            | Schema::LocalTimestampMicros
            | Schema::LocalTimestampNanos => Encoding::Long,
            Schema::Bytes | Schema::Decimal(_) | Schema::BigDecimal | Schema::Uuid(UuidSchema::Bytes) => {
                Encoding::Bytes
            }
            Schema::String | Schema::Uuid(UuidSchema::String) => Encoding::String,
            Schema::Enum(enumeration) => Encoding::Enum { symbols: enumeration.symbols.len() },
            Schema::Array(array) => Encoding::Array(Box::new(self.compile(&array.items, depth + 1)?)),
            Schema::Map(map) => Encoding::Map(Box::new(self.compile(&map.types, depth + 1)?)),
            Schema::Union(union) => {
                let branches = union.variants().iter().map(|branch| self.compile(branch, depth + 1));
                Encoding::Union(branches.collect::<Result<_, _>>()?)
            }
            Schema::Record(record) => self.compile_record(record, depth)?,
            Schema::Ref { name } => {
                let target = self.names.get(name).ok_or_else(|| format!("the type {name} is unknown"))?;
                self.compile(target, depth + 1)?
            }
        })
    }

    fn compile_record(&mut self, record: &'a RecordSchema, depth: usize) -> Result<Encoding, SchemaError> {
        if let Some(known) = self.compiled.get(&record.name) {
            return Ok(known.clone());
        }
        let index = self.records.len();
        self.records.push(Record { fields: Vec::new(), empty_fields: 0 });
        self.compiled.insert(&record.name, Encoding::Record(index));
        for field in &record.fields {
            let encoding = self.compile(&field.schema, depth + 1)?;
            if encoding.is_empty() {
                self.records[index].empty_fields += 1;
            } else {
                self.records[index].fields.push(Field { name: field.name.clone(), encoding });
            }
        }

        if self.records[index].fields.is_empty() {
            // The check counts this record as one value, but the decoder also counts its fields.
            self.agrees_with_decoder &= record.fields.is_empty();
            self.compiled.insert(&record.name, Encoding::Fixed { size: 0 });
        }
        Ok(self.compiled[&record.name].clone())
    }
}

/// A position in Avro's binary encoding.
pub struct Reader<'a> {
    records: &'a [Record],
    /// The data that has not been read yet.
    pub rest: &'a [u8],
    empty_items: u64,
    depth_max: usize,
    values_left: usize,
}

impl<'a> Reader<'a> {
    /// Checks one value, and moves past its bytes.
    fn value(&mut self, encoding: &Encoding, depth: usize) -> Result<(), Mismatch> {
        if depth > self.depth_max {
            return Err(TOO_DEEP.into());
        }

        // The data may have only a limited number of values, and this one counts towards that limit.
        self.count_values(1)?;

        match encoding {
            Encoding::Fixed { size } => _ = self.take(*size)?,
            Encoding::Boolean => {
                if self.take(1)?[0] > 1 {
                    return Err("a boolean is neither 0 nor 1".into());
                }
            }
            Encoding::Int => _ = i32::try_from(self.long()?).map_err(|_| "an int has more than 32 bits")?,
            Encoding::Long => _ = self.long()?,
            Encoding::Bytes => _ = self.bytes()?,
            Encoding::String => check_utf8(self.bytes()?)?,
            Encoding::Enum { symbols } => {
                if self.unsigned()? >= *symbols {
                    return Err("the enum has no such symbol".into());
                }
            }
            Encoding::Array(item) => self.blocks(|reader, count| reader.items(item, count, depth + 1))?,
            Encoding::Map(value) => self.blocks(|reader, count| reader.entries(value, count, depth + 1))?,
            Encoding::Union(branches) => {
                let branch = branches.get(self.unsigned()?).ok_or("the union has no such branch")?;
                self.value(branch, depth + 1)?;
            }
            Encoding::Record(index) => {
                let record = &self.records[*index];

                // Fields that take no bytes are not in `fields`, but still count as values.
                self.count_values(record.empty_fields)?;
                for field in &record.fields {
                    self.value(&field.encoding, depth + 1)
                        .map_err(|mismatch| mismatch.in_field(&field.name))?;
                }
            }
        }
        Ok(())
    }

    /// Reads an array or map. A block with a negative count also gives its size, by which readers skip it.
    fn blocks(
        &mut self,
        read_block: impl Fn(&mut Self, u64) -> Result<(), Mismatch>,
    ) -> Result<(), Mismatch> {
        loop {
            let count = self.long()?;
            if count == 0 {
                return Ok(());
            }
            let size = if count < 0 { Some(self.unsigned()?) } else { None };
            let before = self.rest.len();
            read_block(self, count.unsigned_abs())?;
            if size.is_some_and(|size| size != before - self.rest.len()) {
                return Err("a block has another size than it declares".into());
            }
        }
    }

    fn items(&mut self, item: &Encoding, count: u64, depth: usize) -> Result<(), Mismatch> {
        if !item.is_empty() {
            return (0..count).try_for_each(|_| self.value(item, depth));
        }
        self.empty_items = self.empty_items.saturating_add(count);
        if self.empty_items > EMPTY_ITEMS_MAX {
            return Err("an array has too many empty items".into());
        }
        Ok(self.count_values(count as usize)?)
    }

    fn entries(&mut self, value: &Encoding, count: u64, depth: usize) -> Result<(), Mismatch> {
        for _ in 0..count {
            check_utf8(self.bytes()?)?;
            self.value(value, depth)?;
        }
        Ok(())
    }

    #[inline]
    fn count_values(&mut self, count: usize) -> Result<(), &'static str> {
        self.values_left = self.values_left.checked_sub(count).ok_or("the data has too many values")?;
        Ok(())
    }

    /// Reads this many bytes.
    #[inline]
    pub fn take(&mut self, size: usize) -> Result<&'a [u8], &'static str> {
        self.rest.split_off(..size).ok_or(CUT_OFF)
    }

    /// Reads a length, and that many bytes.
    #[inline]
    pub fn bytes(&mut self) -> Result<&'a [u8], &'static str> {
        let size = self.unsigned()?;
        self.take(size)
    }

    /// Reads a length or an index.
    #[inline]
    pub fn unsigned(&mut self) -> Result<usize, &'static str> {
        usize::try_from(self.long()?).map_err(|_| "a length or an index is negative")
    }

    /// Reads an `int` or a `long`.
    #[inline]
    pub fn long(&mut self) -> Result<i64, &'static str> {
        take_varint(&mut self.rest).map(from_zigzag)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value as Json, json};

    use super::*;

    #[track_caller]
    fn check(schema: &Json, data: &[u8], expect: &str) {
        let layout = Layout::new(&Schema::parse_str(&schema.to_string()).unwrap(), &[]).unwrap();
        let found = layout.check(data).map_or_else(|mismatch| mismatch.to_string(), |()| "valid".to_owned());
        assert!(found.starts_with(expect), "{found}");
    }

    #[test]
    fn data_must_be_exactly_one_value() {
        let list = json!({"type": "record", "name": "L", "fields": [
            {"name": "text", "type": "string"}, {"name": "next", "type": ["null", "L"]},
        ]});
        check(&list, b"\x02a\x02\x02b\0", "valid");
        check(&list, b"\x02a\0\0", "bytes follow");
        check(&list, b"\x02a", "the data ends too early, in the field next");
        check(&list, b"\x02a\x02\x02\xff\0", "a string is not UTF-8, in the field next.text");
        check(&list, b"\0\x04", "the union has no such branch");
        check(&list, b"\x01", "a length or an index is negative");
        check(&json!("bytes"), b"\x7f", "valid");
        check(&json!("boolean"), b"\x02", "a boolean");
        check(&json!("int"), b"\xff\xff\xff\xff\x0f", "valid");
        check(&json!("int"), b"\x80\x80\x80\x80\x10", "an int");
        check(&json!({"type": "enum", "name": "E", "symbols": ["A"]}), b"\x02", "the enum");
        let map = json!({"type": "map", "values": "int"});
        check(&map, b"\x01\x06\x02k\x02\x02\x02l\x04\0", "valid");
        check(&map, b"\x01\x04\x02k\x02\0", "a block");
    }

    #[test]
    fn values_that_take_no_bytes_take_no_work() {
        let mut doubling = json!({"type": "record", "name": "R0", "fields": []});
        for level in 1..40 {
            doubling = json!({"type": "record", "name": format!("R{level}"), "fields": [
                {"name": "a", "type": doubling}, {"name": "b", "type": format!("R{}", level - 1)},
            ]});
        }
        let array = json!({"type": "array", "items": doubling});
        check(&array, b"\x7e\0", "valid");
        check(&array, b"\xfe\xff\xff\xff\xff\xff\x7f\0", "an array has too many");
        check(&json!({"type": "record", "name": "R", "fields": [{"name": "r", "type": "R"}]}), b"", TOO_DEEP);
    }
}
