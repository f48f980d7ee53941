//! The errors of the rows that a view has left out. Errors are counted with the signs of their rows, so retracting a
//! row clears its error.
//!
//! ```text
//! view E                       → the number of all
//! view e | operator | row hash → count | message
//! ```

use super::state::{self, Store, VIEW};
use crate::data::codec;
use crate::data::value::Value;
use crate::error::{Result, shorten};

pub(super) fn add(
    store: &mut dyn Store,
    operator: usize,
    row: &[Value],
    count: i64,
    mut message: String,
) -> Result<()> {
    shorten(&mut message);
    let mut key = state::key(VIEW, b'e', [&Value::Integer(operator as i32)]);
    key.extend(state::hash(&codec::encode(row)).to_be_bytes());
    store.count(key, count, Value::text(message))?;
    store.count(state::key(VIEW, b'E', []), count, Value::Null).map(drop)
}

/// Returns the number of rows with errors, and the message of one such row.
pub(crate) fn summary(store: &dyn Store) -> Result<(i64, Option<String>)> {
    let count = state::number(&store.read(&state::key(VIEW, b'E', []))?, 0);
    if count == 0 {
        return Ok((0, None));
    }
    Ok((count, store.first_detail(&state::key(VIEW, b'e', []))?.as_str().map(str::to_owned)))
}
