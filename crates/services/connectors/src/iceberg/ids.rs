//! Compares the ids of rows in Arrow arrays, as bytes.

use std::collections::HashSet;

use arrow_array::cast::AsArray;
use arrow_array::{Array, ArrayRef};
use arrow_buffer::Buffer;
use arrow_schema::DataType;
use connect::{Error, Result};

/// A set of ids as [`for_each`] encodes them. The hash is a fast one, because a search looks up every row of a table.
pub(super) type IdSet = HashSet<Box<[u8]>, foldhash::fast::RandomState>;

/// An id column whose values can be read as bytes.
enum Cells<'a> {
    Fixed { values: Buffer, width: usize },
    Text(&'a arrow_array::StringArray),
    Binary(&'a arrow_array::LargeBinaryArray),
    Boolean(&'a arrow_array::BooleanArray),
}

impl<'a> Cells<'a> {
    fn of(array: &'a ArrayRef) -> Result<Self> {
        let width = match array.data_type() {
            DataType::Utf8 => return Ok(Self::Text(array.as_string())),
            DataType::LargeBinary => return Ok(Self::Binary(array.as_binary())),
            DataType::Boolean => return Ok(Self::Boolean(array.as_boolean())),
            DataType::FixedSizeBinary(width) => usize::try_from(*width).ok(),
            kind => kind.primitive_width().filter(|_| !kind.is_floating()),
        };
        let width =
            width.ok_or_else(|| Error::fatal(format!("an id column has the type {}", array.data_type())))?;
        let data = array.to_data();
        Ok(Self::Fixed { values: data.buffers()[0].slice(data.offset() * width), width })
    }

    #[inline]
    fn get(&self, row: usize) -> &[u8] {
        match self {
            Self::Fixed { values, width } => &values[row * width..][..*width],
            Self::Text(array) => array.value(row).as_bytes(),
            Self::Binary(array) => array.value(row),
            Self::Boolean(array) if array.value(row) => &[1],
            Self::Boolean(_) => &[0],
        }
    }
}

/// Calls `visit` with the index of each row, and bytes that are equal if rows are equal in these columns. Null equals null.
pub(super) fn for_each(columns: &[ArrayRef], mut visit: impl FnMut(usize, &[u8])) -> Result<()> {
    let cells: Vec<_> =
        columns.iter().map(|array| Ok((Cells::of(array)?, array.nulls()))).collect::<Result<_>>()?;

    let mut id = Vec::new();
    for row in 0..columns.first().map_or(0, |array| array.len()) {
        id.clear();
        for (cells, nulls) in &cells {
            if nulls.is_some_and(|nulls| nulls.is_null(row)) {
                id.extend_from_slice(&u32::MAX.to_le_bytes());
                continue;
            }
            let value = cells.get(row);
            id.extend_from_slice(&(value.len() as u32).to_le_bytes());
            id.extend_from_slice(value);
        }
        visit(row, &id);
    }
    Ok(())
}
