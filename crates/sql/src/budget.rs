//! The memory budget of a row. Every value that its expressions build counts against it, including intermediate ones.
//!
//! Values share their parts, so a value counts with the size that it has when it is written out.
//!
//! Invariant: once a charge fails, all later charges of that row fail, and [`Budget::run`] reports it. No expression can turn
//! the failure into a null.

use std::cell::Cell;
use std::fmt;
use std::time::{Duration, Instant};

use crate::data::types::SqlType;
use crate::data::value::Value;
use crate::error::Error;
use crate::settings::{Properties, limits};

/// The cost of a heap allocation, apart from its contents.
const ALLOCATION: usize = 16;
/// The cost of one more string in an array or map, apart from its text.
pub(crate) const ITEM: usize = size_of::<Value>() + ALLOCATION;
/// How long the loops of one row may run. Their calls are bounded by the memory, but each can scan a large column.
const LOOP_TIME_MAX: Duration = Duration::from_secs(60);
/// The clock is read once in so many calls.
const CALLS_PER_CHECK: u32 = 256;
/// The limit of an account that has run out of time.
const OUT_OF_TIME: usize = usize::MAX;

#[derive(Clone, Copy)]
struct Account {
    /// Zero outside [`Budget::run`].
    limit: usize,
    /// `None` once the budget is exceeded.
    left: Option<usize>,
}

thread_local! {
    static ACCOUNT: Cell<Account> = const { Cell::new(Account { limit: 0, left: Some(usize::MAX) }) };
    /// The calls of lambdas for this row, and when the clock was first read.
    static CALLS: Cell<(u32, Option<Instant>)> = const { Cell::new((0, None)) };
    static OUTPUT: Cell<u64> = const { Cell::new(0) };
}

/// A row needed more than its budget.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Exceeded(usize);

impl fmt::Display for Exceeded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0 == OUT_OF_TIME {
            return write!(f, "The lambdas of a row run for more than {} s.", LOOP_TIME_MAX.as_secs());
        }
        write!(f, "A row needs more than {} bytes of memory ({}).", self.0, limits::ROW_MEMORY.0)
    }
}

impl std::error::Error for Exceeded {}

impl From<Exceeded> for String {
    fn from(exceeded: Exceeded) -> Self {
        exceeded.to_string()
    }
}

impl From<Exceeded> for Error {
    fn from(exceeded: Exceeded) -> Self {
        Self::statement(exceeded)
    }
}

/// The bytes that one row may use.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Budget(usize);

impl Default for Budget {
    fn default() -> Self {
        Self(limits::ROW_MEMORY.1 as usize)
    }
}

/// Also restores the account after a panic, because the thread goes on to serve other queries.
struct Restore(Account);

impl Drop for Restore {
    fn drop(&mut self) {
        ACCOUNT.set(self.0);
    }
}

impl Budget {
    pub(crate) fn of(properties: &Properties) -> Self {
        Self(properties.limit(limits::ROW_MEMORY) as usize)
    }

    /// Runs the work for one row. A nested call starts with what the enclosing one has left, and refunds what it used.
    #[inline]
    pub(crate) fn run<T>(self, work: impl FnOnce() -> T) -> Result<T, Exceeded> {
        let outer = Restore(ACCOUNT.get());
        if outer.0.limit == 0 {
            ACCOUNT.set(Account { limit: self.0, left: Some(self.0) });
            CALLS.set((0, None));
        }
        let result = work();
        check().map(|()| result)
    }

    /// Checks a size that was measured elsewhere.
    pub(crate) fn admit(self, bytes: usize) -> Result<(), Exceeded> {
        if bytes > self.0 { Err(Exceeded(self.0)) } else { Ok(()) }
    }
}

/// Whether this thread is inside [`Budget::run`].
#[inline]
pub(crate) fn is_open() -> bool {
    ACCOUNT.get().limit != 0
}

/// Fails if the current row has exceeded its budget.
#[inline]
pub(crate) fn check() -> Result<(), Exceeded> {
    let Account { limit, left } = ACCOUNT.get();
    left.map(drop).ok_or(Exceeded(limit))
}

#[inline]
fn update(change: impl FnOnce(usize) -> Option<usize>) -> Result<(), Exceeded> {
    let Account { limit, left } = ACCOUNT.get();
    if limit != 0 {
        ACCOUNT.set(Account { limit, left: left.and_then(change) });
    }
    check()
}

pub(crate) fn charge(bytes: usize) -> Result<(), Exceeded> {
    update(|left| left.checked_sub(bytes))
}

/// Counts a call of a lambda, and returns how many this row has made.
pub(crate) fn count_call() -> Result<u32, Exceeded> {
    let (calls, mut since) = CALLS.get();
    let calls = calls.wrapping_add(1);
    if calls.is_multiple_of(CALLS_PER_CHECK)
        && is_open()
        && since.get_or_insert_with(Instant::now).elapsed() > LOOP_TIME_MAX
    {
        ACCOUNT.set(Account { limit: OUT_OF_TIME, left: None });
    }
    CALLS.set((calls, since));
    check().map(|()| calls)
}

pub(crate) fn charge_value(value: &Value, kind: &SqlType) -> Result<(), Exceeded> {
    update(|left| subtract(left, value, kind))
}

/// Checks that so much is left, before a result that can be far larger than its arguments is built.
pub(crate) fn reserve(bytes: usize) -> Result<(), Exceeded> {
    update(|left| (bytes <= left).then_some(left))
}

/// Like [`reserve`], for `value` converted to `kind`, or written with the field names of `kind`.
pub(crate) fn reserve_value(value: &Value, kind: &SqlType) -> Result<(), Exceeded> {
    update(|left| subtract(left, value, kind).map(|_| left))
}

/// Appends a result row to `row`. It costs what computing it costs, or its size if that is more: a row can repeat a large column.
#[inline]
pub(crate) fn build_row<'a>(
    row: &mut Vec<Value>,
    values: impl Iterator<Item = Value>,
    kinds: impl Iterator<Item = Option<&'a SqlType>>,
) -> Result<(), Exceeded> {
    let before = ACCOUNT.get().left.unwrap_or(0);
    row.extend(values);
    update(|left| {
        let mut columns = row.iter().zip(kinds);
        let after = columns.try_fold(before, |left, (value, kind)| {
            subtract(left, value, kind.unwrap_or(&SqlType::String))
        })?;
        OUTPUT.set(OUTPUT.get() + (before - after + row.len() * size_of::<i64>()) as u64);
        Some(left.min(after))
    })
}

/// The total size of the rows that [`build_row`] has built on this thread.
pub(crate) fn output() -> u64 {
    OUTPUT.get()
}

/// Subtracts the heap size of a value. Stops as soon as that exceeds `left`, which bounds the time as well.
#[inline]
fn subtract(left: usize, value: &Value, kind: &SqlType) -> Option<usize> {
    let bytes = match (value, kind) {
        (Value::String(text), _) => text.len(),
        (Value::Bytes(bytes), _) => bytes.len(),
        (Value::Array(_) | Value::Map(_) | Value::Struct(_), _) => return subtract_parts(left, value, kind),
        (Value::Decimal(number), _) => (number.unscaled.bits() / 3) as usize + number.scale as usize,
        (_, SqlType::Decimal { .. }) => 0,
        _ => return Some(left),
    };
    let padding = if let SqlType::Decimal { scale, .. } = kind { *scale as usize } else { 0 };
    left.checked_sub(ALLOCATION + bytes + padding)
}

/// `kind` may be the target of a cast, and need not have the shape of the value.
fn subtract_parts(left: usize, value: &Value, kind: &SqlType) -> Option<usize> {
    let slots = |count: usize| left.checked_sub(ALLOCATION + count * size_of::<Value>());
    match (value, kind) {
        (Value::Struct(values), SqlType::Struct(fields)) => {
            let left = slots(values.len().max(fields.len()))?;
            let left = fields.iter().try_fold(left, |left, field| left.checked_sub(field.name.len()))?;
            let kinds = fields.iter().map(|field| &field.kind).chain(std::iter::repeat(kind));
            values.iter().zip(kinds).try_fold(left, |left, (value, kind)| subtract(left, value, kind))
        }
        (Value::Array(items) | Value::Struct(items), _) => {
            let kind = if let SqlType::Array(item) = kind { item } else { kind };
            items.iter().try_fold(slots(items.len())?, |left, item| subtract(left, item, kind))
        }
        (Value::Map(entries), _) => {
            let (keys, values) =
                if let SqlType::Map(keys, values) = kind { (&**keys, &**values) } else { (kind, kind) };
            entries.iter().try_fold(slots(2 * entries.len())?, |left, (key, value)| {
                subtract(subtract(left, key, keys)?, value, values)
            })
        }
        _ => Some(left),
    }
}

/// Estimates the memory of a JSON text as a `serde_json::Value`, without parsing it.
pub(crate) fn decoded_json_size(text: &[u8]) -> usize {
    /// A node, and the spare capacity of its parent.
    const NODE: usize = 2 * size_of::<serde_json::Value>();
    let (mut nodes, mut is_in_string, mut is_escaped) = (1, false, false);
    for byte in text {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = is_in_string,
            b'"' => is_in_string = !is_in_string,
            b',' | b':' if !is_in_string => nodes += 1,
            // The first allocation of a container has room for several nodes.
            b'[' | b'{' if !is_in_string => nodes += 2,
            _ => {}
        }
    }
    text.len() + nodes * NODE
}

#[cfg(test)]
mod tests;
