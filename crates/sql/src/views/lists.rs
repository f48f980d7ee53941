//! The items of `array_agg` and `string_agg`. Each change of a group reads all of them.
//!
//! ```text
//! v | call | group | sort keys | item → count | the item
//! ```

use standard_sql::views::List;

use super::state::{self, Cursor, Store, inconsistent, number};
use super::totals::canonical;
use crate::data::sort_key;
use crate::data::value::{Value, memory_size};
use crate::error::Result;

/// The largest list of one group. This limit decides which groups fail, so it is not configurable.
const BYTES_MAX: usize = 16 << 20;
pub(super) const TOO_LARGE: &str = "a group of array_agg, string_agg or json_agg has more than 16 MiB";

pub(super) fn add(
    store: &mut dyn Store,
    list: &List,
    mut key: Vec<u8>,
    argument: &Value,
    count: i64,
) -> Result<()> {
    let Value::Struct(fields) = argument else { return Err(inconsistent("an item of a list")) };
    state::put_sort_keys(&mut key, list.order.iter().copied(), fields);
    sort_key::put(&mut key, &fields[0]);
    store.count(key, count, canonical(&fields[0])).map(drop)
}

/// Returns a group's list, or just one item if the plan needs only that. `prefix` is the start of the store keys of
/// the group's items. Returns `None` if the list is too large.
pub(super) fn read(
    store: &dyn Store,
    list: &List,
    is_distinct: bool,
    prefix: Vec<u8>,
) -> Result<Option<Value>> {
    let separator_bytes = list.separator.as_ref().map_or(0, String::len);
    let end = state::after(&prefix);
    let mut cursor = Cursor::new(prefix, end);

    // `only_item` is the index of the wanted item. Each entry is a count of copies, followed by the item.
    if let Some(mut skipped) = list.only_item {
        while let Some((_, mut entry)) = cursor.next(store)? {
            let copies = if is_distinct { 1 } else { number(&entry, 0) as usize };
            let Some(rest) = skipped.checked_sub(copies) else { return Ok(entry.pop()) };
            skipped = rest;
        }
        return Ok(Some(Value::Null));
    }

    let mut items = Vec::new();
    let mut bytes: usize = 0;
    while let Some((_, mut entry)) = cursor.next(store)? {
        let copies = if is_distinct { 1 } else { number(&entry, 0) as usize };
        let item = entry.pop().unwrap_or_default();
        let item_bytes = memory_size(std::slice::from_ref(&item)) + separator_bytes;
        bytes = bytes.saturating_add(item_bytes.saturating_mul(copies));
        if bytes > BYTES_MAX {
            return Ok(None);
        }
        items.extend(std::iter::repeat_n(item, copies));
    }

    Ok(Some(match &list.separator {
        _ if items.is_empty() => Value::Null,
        Some(separator) => {
            Value::text(Vec::from_iter(items.iter().filter_map(Value::as_str)).join(separator))
        }
        None => Value::Array(items.into()),
    }))
}
