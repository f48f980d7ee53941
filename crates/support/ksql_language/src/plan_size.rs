//! Limits on the size of types and rows, which a short statement can double at each level of nesting.

use crate::data::types::SqlType;
use crate::error::{Error, Result};

const COLUMNS_MAX: usize = 10_000;
/// The most bytes that the names and types of one row, or one type, take when they are written out.
const SCHEMA_BYTES_MAX: usize = 4 << 20;
/// What a type adds to a description, apart from its field names.
const TYPE_BYTES: usize = 32;
/// The most fractional digits of a declared DECIMAL type. The limit exists because every value is padded to the scale
/// of its type.
pub(crate) const SCALE_MAX: u32 = 10_000;
/// The most digits of an arithmetic operand. The limit exists because a product has the digits of both operands.
pub(crate) const OPERAND_PRECISION_MAX: u32 = 2 * SCALE_MAX;

/// Adds up the number and the described size of a row's columns, and fails when either exceeds its limit.
#[derive(Default)]
pub struct RowWidth {
    columns: usize,
    bytes: usize,
}

impl RowWidth {
    pub fn add(&mut self, name: &str, kind: Option<&SqlType>) -> Result<()> {
        self.columns += 1;
        if self.columns > COLUMNS_MAX {
            return Err(Error::statement(format!("A query can have at most {COLUMNS_MAX} columns.")));
        }
        self.add_bytes(name.len())?;
        kind.map_or(Ok(()), |kind| self.add_type(kind))
    }

    fn add_bytes(&mut self, bytes: usize) -> Result<()> {
        self.bytes += bytes;
        if self.bytes > SCHEMA_BYTES_MAX {
            return Err(Error::statement(format!(
                "The names and types of a row can take at most {SCHEMA_BYTES_MAX} bytes."
            )));
        }
        Ok(())
    }

    fn add_type(&mut self, kind: &SqlType) -> Result<()> {
        self.add_bytes(TYPE_BYTES)?;
        match kind {
            SqlType::Array(item) => self.add_type(item),
            SqlType::Map(key, value) => self.add_type(key).and_then(|()| self.add_type(value)),
            SqlType::Struct(fields) => fields.iter().try_for_each(|field| {
                self.add_bytes(field.name.len()).and_then(|()| self.add_type(&field.kind))
            }),
            _ => Ok(()),
        }
    }
}

pub fn check_type(kind: &SqlType) -> Result<()> {
    RowWidth::default().add_type(kind)
}
