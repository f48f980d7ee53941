//! Joins. A change of one side is paired with the stored rows of the other that have its key.
//!
//! ```text
//! l or r | key | row          → count | its matches, if the kind of join needs them
//! l or r | key | time | row   → the same, if the rows of the side expire
//! L or R | second | key       → 1, for the seconds of those times
//! ```
//! If a side has a [`Reference`], `row` is only its computed columns, and then the key of the table's row.

use std::ops::Range;
use std::rc::Rc;

use bytes::Bytes;
use standard_sql::views::{Join, JoinKind, Reference};

use super::dataflow::{BATCH_BYTES, BATCH_ROWS, Context, Delta};
use super::state::{self, Cursor, FastMap, KEY_HEADER_BYTES, inconsistent, number, plus};
use super::table_versions;
use crate::data::value::{Value, memory_size};
use crate::data::{codec, sort_key};
use crate::error::Result;

const LEFT: usize = 0;
const SECTIONS: [u8; 2] = *b"lr";
const TIME_SECTIONS: [u8; 2] = *b"LR";
/// The length of a time's sort key.
const TIME_BYTES: usize = 9;

/// Work that waits until the condition has been evaluated for a batch of pairs.
enum Pending {
    /// The next pair: a change by `count`, and a row of the other side.
    Pair { count: i64, other_key: Bytes, other_count: i64 },
    /// A change whose pairs all come before this entry. `key` is where the changed row is stored, or `None` if the row
    /// can never match or has been stored already.
    End { delta: Delta, key: Option<Vec<u8>> },
}

/// A stored row of the side that does not change.
struct Partner {
    key: Bytes,
    row: Vec<Value>,
    count: i64,
}

struct Joiner<'a, 'b> {
    context: &'a mut Context<'b>,
    join: &'a Join,
    /// The side that changes.
    side: usize,
    /// Caches the keys that have at most one row on the other side, as foreign keys do. A batch changes only its own side's rows.
    sole_partners: FastMap<Vec<u8>, Option<Rc<Partner>>>,
    pending: Vec<Pending>,
    pairs: Vec<Delta>,
    pair_bytes: usize,
    /// The number of matches that the current change has had so far.
    matches: i64,
}

pub(super) fn apply(context: &mut Context<'_>, join: &Join, side: usize, deltas: Vec<Delta>) -> Result<()> {
    let mut joiner = Joiner {
        context,
        join,
        side,
        sole_partners: FastMap::default(),
        pending: Vec::new(),
        pairs: Vec::new(),
        pair_bytes: 0,
        matches: 0,
    };
    for delta in deltas {
        joiner.add(delta)?;
    }
    joiner.settle()
}

fn second_of(time: &Value) -> Option<Value> {
    Some(Value::Bigint(time.as_i64()?.div_euclid(1_000_000)))
}

/// Deletes the rows of a side whose times are in the seconds that have ended within this range.
pub(super) fn forget(context: &mut Context<'_>, side: usize, times: &Range<Value>) -> Result<()> {
    let [first, end] =
        [&times.start, &times.end].map(|time| state::key(context.id, TIME_SECTIONS[side], &second_of(time)));
    let key_start = first.len();
    let mut cursor = Cursor::new(first, end);
    while let Some((entry, _)) = cursor.next(context.store)? {
        let prefix = [&state::key(context.id, SECTIONS[side], []), &entry[key_start..]].concat();
        let mut end = prefix.clone();
        sort_key::put(&mut end, &times.end);
        context.store.delete_range(prefix, end)?;
        context.store.put(entry.to_vec(), None)?;
    }
    Ok(())
}

/// Appends what the join keeps of a row.
fn put_row(key: &mut Vec<u8>, delta: &Delta, reference: Option<&Reference>) {
    let Some(reference) = reference else {
        for value in &delta.row {
            codec::put(key, value);
        }
        return;
    };

    let table_key = delta.table_key.clone().expect("filters and projections pass the key on");
    let computed = delta.row.iter().zip(&reference.columns).filter(|(_, copied)| copied.is_none());
    for (value, _) in computed {
        codec::put(key, value);
    }
    codec::put(key, &Value::Bytes(table_key));
}

fn decode_row(context: &Context<'_>, side: usize, bytes: &[u8]) -> Result<Vec<Value>> {
    let mut kept = state::decode(bytes)?;
    let Some(reference) = context.operator().reference(side) else { return Ok(kept) };
    let Some(Value::Bytes(table_key)) = kept.pop() else { return Err(inconsistent("a row of a join")) };
    let table_row = table_versions::row(context.store, reference.scan, &table_key)?;
    let mut computed = kept.into_iter();
    let row = reference.columns.iter().map(|copied| match copied {
        Some(column) => table_row.get(*column).cloned(),
        None => computed.next(),
    });
    row.collect::<Option<_>>().ok_or_else(|| inconsistent("a row of a join"))
}

fn side_by_side(side: usize, row: &[Value], other: &[Value]) -> Vec<Value> {
    if side == LEFT { [row, other].concat() } else { [other, row].concat() }
}

impl Joiner<'_, '_> {
    /// Whether the result depends on which rows of a side have a match.
    fn counts_matches(&self, side: usize) -> bool {
        match self.join.kind {
            JoinKind::Inner => false,
            JoinKind::Full => true,
            JoinKind::Right => side != LEFT,
            JoinKind::Left | JoinKind::Semi | JoinKind::Anti | JoinKind::Mark => side == LEFT,
        }
    }

    /// Emits what a row contributes apart from its pairs, on a side for which [`Self::counts_matches`] holds.
    fn emit_single(&mut self, side: usize, row: &[Value], is_matched: bool, count: i64) -> Result<()> {
        let row = match (self.join.kind, is_matched) {
            (JoinKind::Mark, _) => [row, &[Value::Boolean(is_matched)]].concat(),
            (JoinKind::Semi, true) | (JoinKind::Anti, false) => row.to_vec(),
            (JoinKind::Left | JoinKind::Right | JoinKind::Full, false) => {
                side_by_side(side, row, &vec![Value::Null; self.context.input(1 - side).types.len()])
            }
            _ => return Ok(()),
        };
        self.context.emit(row, count)
    }

    /// Pairs a change with the rows of the other side, and queues it to be stored.
    fn add(&mut self, mut delta: Delta) -> Result<()> {
        let values = self.join.keys[self.side].iter().map(|column| &delta.row[*column]);
        // The time is a join key or is compared in the condition, so a null time matches nothing either.
        let time = self.context.expiry_time(self.side, &delta.row);
        if !self.join.matches_nulls && values.clone().any(Value::is_null) || time.is_some_and(Value::is_null)
        {
            self.pending.push(Pending::End { delta, key: None });
            return Ok(());
        }

        // `prefix` selects the other side's rows with this key. A row that expires is also indexed by the second of
        // its time.
        let prefix = state::key(self.context.id, SECTIONS[1 - self.side], values.clone());
        if let Some(second) = time.and_then(second_of) {
            let entry = state::key(self.context.id, TIME_SECTIONS[self.side], [&second]);
            self.context.store.write([&entry, &prefix[KEY_HEADER_BYTES..]].concat(), &[Value::Integer(1)])?;
        }

        let mut key = state::key(self.context.id, SECTIONS[self.side], values.chain(time));
        put_row(&mut key, &delta, self.context.operator().reference(self.side));
        let mut key = Some(key);

        // For EXISTS, equal right rows count once, so only the first and the last of them visit the left rows.
        if let Some(key) = key.take_if(|_| !self.join.kind.returns_pairs() && self.side != LEFT) {
            let before = self.context.store.count(key, delta.count, Value::Null)?;
            delta.count = (before + delta.count).signum() - before.signum();
            if delta.count == 0 {
                return Ok(());
            }
        }

        // `sole_partners` caches the keys that have at most one row on the other side, with that row if there is one.
        if let Some(partner) = self.sole_partners.get(&prefix).cloned() {
            if let Some(partner) = partner {
                self.pair(&delta, &partner)?;
            }
        } else {
            self.pair_with_stored(&delta, prefix)?;
        }
        self.pending.push(Pending::End { delta, key });
        Ok(())
    }

    fn pair_with_stored(&mut self, delta: &Delta, prefix: Vec<u8>) -> Result<()> {
        let mut cursor = Cursor::new(prefix.clone(), state::after(&prefix));
        let has_times = self.context.operator().expiry(1 - self.side).is_some();
        let row_start = prefix.len() + if has_times { TIME_BYTES } else { 0 };
        let mut last = None;
        let mut is_cacheable = true;

        while let Some((key, entry)) = cursor.next(self.context.store)? {
            let row = decode_row(self.context, 1 - self.side, &key[row_start..])?;
            is_cacheable = last.is_none() && memory_size(&row) <= BATCH_BYTES / BATCH_ROWS;
            let count =
                if !self.join.kind.returns_pairs() && self.side == LEFT { 1 } else { number(&entry, 0) };
            let partner = Partner { row, key, count };
            self.pair(delta, &partner)?;
            last = Some(partner);
        }

        if is_cacheable {
            self.sole_partners.insert(prefix, last.map(Rc::new));
        }
        Ok(())
    }

    fn pair(&mut self, delta: &Delta, partner: &Partner) -> Result<()> {
        let row = side_by_side(self.side, &delta.row, &partner.row);
        let count =
            delta.count.checked_mul(partner.count).ok_or_else(|| inconsistent("a count is out of range"))?;
        self.pair_bytes += memory_size(&row);
        self.pairs.push(Delta { row, count, table_key: None });
        self.pending.push(Pending::Pair {
            count: delta.count,
            other_key: partner.key.clone(),
            other_count: partner.count,
        });
        if self.pairs.len() >= BATCH_ROWS || self.pair_bytes >= BATCH_BYTES { self.settle() } else { Ok(()) }
    }

    /// Evaluates the join's condition for the collected pairs, and then does the pending work in order.
    fn settle(&mut self) -> Result<()> {
        let pairs = std::mem::take(&mut self.pairs);
        self.pair_bytes = 0;
        let holds =
            if self.join.condition.is_some() { self.context.test(&pairs)? } else { vec![true; pairs.len()] };
        let mut pairs = pairs.into_iter().zip(holds);

        // The pairs of each change come before its `End`, in the same order as in `pairs`.
        for pending in std::mem::take(&mut self.pending) {
            match pending {
                Pending::Pair { count, other_key, other_count } => {
                    if let Some((pair, true)) = pairs.next() {
                        self.matches = plus(self.matches, other_count)?;
                        self.on_match(pair, count, &other_key)?;
                    }
                }
                Pending::End { delta, key } => {
                    let matches = std::mem::take(&mut self.matches);
                    let mut detail = Value::Null;

                    // Where the result depends on whether a row has a match, as in an outer join, the row may also be
                    // emitted without a partner, and its number of matches is stored with it.
                    if self.counts_matches(self.side) {
                        self.emit_single(self.side, &delta.row, matches > 0, delta.count)?;
                        detail = Value::Bigint(matches);
                    }

                    // There is no key if the row can never match, or has been stored already.
                    if let Some(key) = key {
                        self.context.store.count(key, delta.count, detail)?;
                    }
                }
            }
        }
        Ok(())
    }

    fn emit_pair(&mut self, pair: Delta) -> Result<()> {
        if self.join.kind.returns_pairs() { self.context.emit(pair.row, pair.count) } else { Ok(()) }
    }

    /// Handles a pair that meets the condition. The row of the other side gains `count` matches, which can change its
    /// unpaired result.
    fn on_match(&mut self, pair: Delta, count: i64, other_key: &[u8]) -> Result<()> {
        let other = 1 - self.side;
        if !self.counts_matches(other) {
            return self.emit_pair(pair);
        }

        let entry = self.context.store.read(other_key)?;
        let copies = number(&entry, 0);
        let was_matched = number(&entry, 1) > 0;
        let matches = plus(number(&entry, 1), count)?;
        self.context.store.write(other_key.to_vec(), &[Value::Bigint(copies), Value::Bigint(matches)])?;
        if was_matched == (matches > 0) {
            return self.emit_pair(pair);
        }

        let (left, right) = pair.row.split_at(self.context.input(LEFT).types.len());
        let row = [left, right][other].to_vec();
        self.emit_single(other, &row, was_matched, -copies)?;
        self.emit_pair(pair)?;
        self.emit_single(other, &row, !was_matched, copies)
    }
}
