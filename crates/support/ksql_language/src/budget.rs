//! The memory and time budget of a row. Every value that the row's expressions build counts against the budget, even
//! an intermediate one.
//! Every loop whose cost is not linear in its input must [`spend`] its steps.
//!
//! Values share their parts, so a value counts with the size that it has when it is written out.
//!
//! Invariant: once a charge fails, all later charges of that row fail, and [`Budget::run`] reports it. No expression can turn
//! the failure into a null.

use std::cell::Cell;
use std::fmt;
use std::time::{Duration, Instant};

use service_runtime::blocking::off_workers;

use crate::data::types::SqlType;
use crate::data::value::Value;
use crate::error::Error;
use crate::syntax::expression::Expression;

/// The property that sets the budget.
pub const PROPERTY: &str = "ksql.query.row.memory.bytes";
pub const BYTES_DEFAULT: usize = 64 << 20;
/// The cost of a heap allocation, apart from its contents.
const ALLOCATION: usize = 16;
/// The cost of one more string in an array or map, apart from its text.
pub const ITEM: usize = size_of::<Value>() + ALLOCATION;
/// How long the expressions of one row may run.
const TIME_MAX: Duration = Duration::from_secs(60);
/// The number of steps between two readings of the clock. A step is about the work for one byte.
const STEPS_PER_CHECK: usize = 1 << 16;
/// The least that a call spends, so that the clock is also read between calls whose cost is unknown.
pub(crate) const CALL_STEPS: usize = 256;
/// A constant that the planner evaluates may take one step per this many bytes of its budget. Constants are limited by
/// steps and not by time, so that each replay of a statement has the same outcome.
const BYTES_PER_CONSTANT_STEP: usize = 4;
/// This and the next three values are markers. One of them replaces [`Account::limit`] when a row fails for a reason
/// other than memory.
const OUT_OF_TIME: usize = usize::MAX;
const OUT_OF_STEPS: usize = usize::MAX - 1;
const INTEGER_OVERFLOW: usize = usize::MAX - 2;
const BIGINT_OVERFLOW: usize = usize::MAX - 3;
/// Expressions that together have more operands than this are not [brief](is_brief).
const BRIEF_OPERANDS_MAX: usize = 64;

/// The memory budget of the row that this thread is evaluating.
#[derive(Clone, Copy)]
struct Account {
    /// The budget in bytes, or a marker such as [`OUT_OF_TIME`]. Zero outside [`Budget::run`].
    limit: usize,
    /// The bytes that remain, or `None` once the row has failed.
    left: Option<usize>,
}

thread_local! {
    static ACCOUNT: Cell<Account> = const { Cell::new(Account { limit: 0, left: Some(usize::MAX) }) };
    /// The steps of this row since the clock was last read.
    static STEPS: Cell<usize> = const { Cell::new(0) };
    /// When the clock was first read for this row, and how many steps the row has left.
    static CLOCK: Cell<(Option<Instant>, usize)> = const { Cell::new((None, usize::MAX)) };
    static OUTPUT: Cell<u64> = const { Cell::new(0) };
}

/// A row needed more than its budget, or more bits than an integer has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Exceeded(usize);

impl Exceeded {
    pub fn is_overflow(self) -> bool {
        matches!(self.0, INTEGER_OVERFLOW | BIGINT_OVERFLOW)
    }
}

impl fmt::Display for Exceeded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            OUT_OF_TIME => write!(f, "The expressions of a row run for more than {} s.", TIME_MAX.as_secs()),
            OUT_OF_STEPS => f.write_str("A constant in the statement is too costly to compute."),
            INTEGER_OVERFLOW => {
                f.write_str("A result overflows INTEGER. Use CAST(… AS BIGINT) on an operand.")
            }
            BIGINT_OVERFLOW => {
                f.write_str("A result overflows BIGINT. Use CAST(… AS DECIMAL(38, 0)) on an operand.")
            }
            limit => write!(f, "A row needs more than {limit} bytes of memory ({PROPERTY})."),
        }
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
pub struct Budget(usize);

impl Default for Budget {
    fn default() -> Self {
        Self(BYTES_DEFAULT)
    }
}

/// Restores the enclosing account when dropped. That includes a panic, after which the thread goes on to serve other
/// queries.
struct Restore(Account);

impl Drop for Restore {
    fn drop(&mut self) {
        ACCOUNT.set(self.0);
    }
}

impl Budget {
    pub fn new(bytes: usize) -> Self {
        Self(bytes)
    }

    /// Returns the budget in bytes, which is also the most that a batch of input records may decompress to.
    pub fn bytes(self) -> usize {
        self.0
    }

    /// Runs the work for one row. A nested call starts with the memory that the enclosing call has left, and refunds
    /// what it used. The time limit starts anew in a nested call, because a slow client delays the rows of a join or
    /// of EXPLODE.
    #[inline]
    pub fn run<T>(self, work: impl FnOnce() -> T) -> Result<T, Exceeded> {
        let outer = Restore(ACCOUNT.get());
        if outer.0.limit == 0 {
            ACCOUNT.set(Account { limit: self.0, left: Some(self.0) });
        }
        STEPS.set(0);
        CLOCK.set((None, usize::MAX));

        let result = work();
        check().map(|()| result)
    }

    /// Like [`Self::run`], for the planner to evaluate `constant`.
    pub fn run_constant<T>(self, constant: &Expression, work: impl FnOnce() -> T) -> Result<T, Exceeded> {
        let run = || {
            self.run(|| {
                CLOCK.set((None, self.0 / BYTES_PER_CONSTANT_STEP));
                work()
            })
        };
        if is_brief([constant]) { run() } else { off_workers(run) }
    }

    /// Evaluates a literal parameter of a stored statement. The budget is small, because a statement can have
    /// thousands of parameters, and other statements wait while it is replayed.
    pub fn run_parameter<T>(parameter: &Expression, work: impl FnOnce() -> T) -> Result<T, Exceeded> {
        Self(256 << 10).run_constant(parameter, work).map_err(|_| Exceeded(OUT_OF_STEPS))
    }

    /// Checks a size that was measured elsewhere.
    pub fn admit(self, bytes: usize) -> Result<(), Exceeded> {
        if bytes > self.0 { Err(Exceeded(self.0)) } else { Ok(()) }
    }
}

/// Whether this thread is inside [`Budget::run`].
#[inline]
pub fn is_open() -> bool {
    ACCOUNT.get().limit != 0
}

/// Fails if the current row has exceeded its budget.
#[inline]
pub fn check() -> Result<(), Exceeded> {
    let Account { limit, left } = ACCOUNT.get();
    left.map(drop).ok_or(Exceeded(limit))
}

/// Changes the bytes that the current row has left. The row fails if `change` returns `None`.
#[inline]
fn update(change: impl FnOnce(usize) -> Option<usize>) -> Result<(), Exceeded> {
    let Account { limit, left } = ACCOUNT.get();
    if limit != 0 {
        ACCOUNT.set(Account { limit, left: left.and_then(change) });
    }
    check()
}

/// Fails the current row, because an integer has overflowed.
#[cold]
pub fn overflow(is_bigint: bool) -> Exceeded {
    let limit = if is_bigint { BIGINT_OVERFLOW } else { INTEGER_OVERFLOW };
    if is_open() && check().is_ok() {
        ACCOUNT.set(Account { limit, left: None });
    }
    Exceeded(limit)
}

/// Deducts `bytes` from the budget of the current row.
pub fn charge(bytes: usize) -> Result<(), Exceeded> {
    update(|left| left.checked_sub(bytes))
}

/// Accounts for work of about `steps` steps. Fails once the row has run out of time.
#[inline]
pub(crate) fn spend(steps: usize) -> Result<(), Exceeded> {
    let steps = STEPS.get().saturating_add(steps);
    STEPS.set(steps);
    if steps < STEPS_PER_CHECK {
        return Ok(());
    }
    ::formats::interruption::poll();
    read_clock(steps)
}

/// Runs work that cannot [`spend`] its steps. Interrupts it and returns `None` once the row has run out of time.
pub(crate) fn in_time<T>(work: impl FnOnce() -> T) -> Option<T> {
    let is_out_of_time = || {
        let steps = STEPS.get();
        let is_out = read_clock(0).is_err();
        STEPS.set(steps);
        is_out
    };
    ::formats::interruption::interruptible(is_out_of_time, work).ok()
}

/// Deducts `steps`, and fails the row if it has run out of steps or of time.
#[cold]
fn read_clock(steps: usize) -> Result<(), Exceeded> {
    let (since, left) = CLOCK.get();
    let since = since.unwrap_or_else(Instant::now);
    CLOCK.set((Some(since), left.saturating_sub(steps)));

    if is_open() && check().is_ok() && (steps > left || since.elapsed() > TIME_MAX) {
        ACCOUNT.set(Account { limit: if steps > left { OUT_OF_STEPS } else { OUT_OF_TIME }, left: None });
    }

    // The step counter is reset only on success, so that after a failure every later `spend` comes here and fails too.
    check().map(|()| STEPS.set(0))
}

/// Whether the last row of this thread did so much work that its query should check if the client is still there.
#[inline]
pub fn was_costly() -> bool {
    CLOCK.get().0.is_some()
}

/// Whether these expressions only copy and compare a few values, so that a worker of the runtime may evaluate them.
pub fn is_brief<'a>(expressions: impl IntoIterator<Item = &'a Expression>) -> bool {
    use Expression::{Arithmetic, Call, Cast, Concat, Like, UserCall};
    let operands = Cell::new(0);
    let is_costly = |part: &Expression| {
        operands.set(operands.get() + part.parts().len());
        operands.get() > BRIEF_OPERANDS_MAX
            || matches!(
                part,
                Arithmetic(..) | Call { .. } | Cast(..) | Concat(..) | Like { .. } | UserCall(..)
            )
    };
    !expressions.into_iter().any(|expression| expression.any(&is_costly))
}

pub(crate) fn charge_value(value: &Value, kind: &SqlType) -> Result<(), Exceeded> {
    update(|left| subtract(left, value, kind))
}

/// Checks that `bytes` are left, without deducting them. Call this before building a result that can be far larger
/// than its arguments.
pub fn reserve(bytes: usize) -> Result<(), Exceeded> {
    update(|left| (bytes <= left).then_some(left))
}

/// Like [`reserve`], for `value` converted to `kind`, or written with the field names of `kind`.
pub(crate) fn reserve_value(value: &Value, kind: &SqlType) -> Result<(), Exceeded> {
    update(|left| subtract(left, value, kind).map(|_| left))
}

/// Appends the values of a result to `row`. The row is charged for what computing it costs, or for its size if that is
/// more, because a row can repeat a large column.
#[inline]
pub fn build_row<'a>(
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
pub fn output() -> u64 {
    OUTPUT.get()
}

/// Subtracts the heap size of a value from `left`. Returns `None` as soon as the size exceeds `left`, which also
/// bounds the time.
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

/// Like [`subtract`], for an array, map or struct. `kind` may be the target of a cast, and need not have the shape of
/// the value.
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
pub fn decoded_json_size(text: &[u8]) -> usize {
    /// The memory of one JSON value, including spare capacity in its parent.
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
