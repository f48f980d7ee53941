//! COUNT_DISTINCT in sessions, with one store entry for each value. The state of a session only names its set.
//!
//! Adding a value and merging sessions only list the new value and the sets in the state. Before the state is stored,
//! everything listed moves into the largest set.
//!
//! ```text
//! store   LAST_SET → id        VALUES | set | value → nothing        ENDS | end | set → the set
//! ```

use std::sync::Arc;

use bytes::Bytes;
use streams::{BoxError, KeyValueStore, SessionSideStore};

use super::aggregate_calls::Totals;
use crate::aggregates::Aggregate;
use crate::data::sort_key;
use crate::data::value::{Row, Value};

const LAST_SET: Bytes = Bytes::from_static(&[0]);
const VALUES: u8 = 1;
const ENDS: u8 = 2;
/// The end of a set is rounded up to a multiple of this, so that few records change the end.
const END_STEP_MS: i64 = 60_000;
/// The most values that are read at once, and the most that one step of cleanup deletes from an expired set.
const BATCH: usize = 100;

type Store<'a> = KeyValueStore<'a, Bytes, Row>;

pub(super) struct SessionValues {
    store: String,
    /// The positions of the calls among all aggregates.
    calls: Vec<usize>,
}

#[derive(Clone, Copy)]
struct Set {
    id: i64,
    count: i64,
    end: i64,
}

impl Set {
    fn of(part: &Value) -> Option<Self> {
        let Value::Struct(numbers) = part else { return None };
        let [id, count, end] = &numbers[..] else { return None };
        Some(Self { id: id.as_i64()?, count: count.as_i64()?, end: end.as_i64()? })
    }

    fn to_value(self) -> Value {
        Value::Struct([self.id, self.count, self.end].map(Value::Bigint).into())
    }

    fn value_key(self, value: &[u8]) -> Bytes {
        [&[VALUES][..], &self.id.to_be_bytes(), value].concat().into()
    }

    fn end_key(self) -> Bytes {
        [&[ENDS][..], &self.end.to_be_bytes(), &self.id.to_be_bytes()].concat().into()
    }

    fn create(end: i64, store: &mut Store<'_>) -> Result<Self, BoxError> {
        let id = store.get(&LAST_SET)?.and_then(|last| last.0[0].as_i64()).unwrap_or(0) + 1;
        store.put(&LAST_SET, Some(&Row(vec![Value::Bigint(id)])))?;
        let set = Self { id, count: 0, end };
        set.put_end(store).map(|()| set)
    }

    fn put_end(self, store: &mut Store<'_>) -> Result<(), BoxError> {
        store.put(&self.end_key(), Some(&Row(vec![self.to_value()])))
    }

    fn insert(&mut self, value: &[u8], store: &mut Store<'_>) -> Result<(), BoxError> {
        let key = self.value_key(value);
        if store.get(&key)?.is_none() {
            store.put(&key, Some(&Row::default()))?;
            self.count += 1;
        }
        Ok(())
    }

    /// Deletes and returns up to [`BATCH`] values. If it returns fewer, the set itself has been deleted too.
    fn take_batch(self, store: &mut Store<'_>) -> Result<Vec<Bytes>, BoxError> {
        let prefix = self.value_key(&[]);
        let mut values = Vec::new();
        for (key, _) in store.entries_with_prefix(&prefix, BATCH)? {
            store.put(&key, None)?;
            values.push(key.slice(prefix.len()..));
        }
        if values.len() < BATCH {
            store.put(&self.end_key(), None)?;
        }
        Ok(values)
    }

    fn absorb(&mut self, other: Self, store: &mut Store<'_>) -> Result<(), BoxError> {
        loop {
            let values = other.take_batch(store)?;
            for value in &values {
                self.insert(value, store)?;
            }
            if values.len() < BATCH {
                return Ok(());
            }
        }
    }
}

fn parts(state: &Value) -> &[Value] {
    if let Value::Array(parts) = state { parts } else { &[] }
}

/// Moves the listed sets and the new value into the largest set, and gives that set the new end.
fn union(parts: &[Value], end: i64, store: &mut Store<'_>) -> Result<Set, BoxError> {
    let mut sets: Vec<Set> = parts.iter().filter_map(Set::of).collect();
    sets.sort_by_key(|set| set.count);
    let mut largest = sets.pop().map_or_else(|| Set::create(end, store), Ok)?;
    for set in sets {
        largest.absorb(set, store)?;
    }
    if let Some(Value::Bytes(value)) = parts.last() {
        largest.insert(value, store)?;
    }

    if largest.end != end {
        store.put(&largest.end_key(), None)?;
        largest.end = end;
        largest.put_end(store)?;
    }
    Ok(largest)
}

/// Deletes a batch of values from the oldest set if that set has expired, and returns whether it had.
fn shrink_oldest(expired_before: i64, store: &mut Store<'_>) -> Result<bool, BoxError> {
    let oldest = store.first_with_prefix(&Bytes::from_static(&[ENDS]))?;
    match oldest.and_then(|(_, entry)| Set::of(&entry.0[0])) {
        Some(set) if set.end < expired_before => set.take_batch(store).map(|_| true),
        _ => Ok(false),
    }
}

impl SessionValues {
    /// Replaces the aggregate of each COUNT_DISTINCT call, and returns the store that the replacements need.
    pub(super) fn plan(totals: &mut Totals, store: String) -> Option<Arc<dyn SessionSideStore<Row>>> {
        let mut calls = Vec::new();
        for (index, call) in totals.0.iter_mut().enumerate() {
            if call.name() == "COUNT_DISTINCT" {
                call.aggregate = Arc::new(ListParts);
                calls.push(index);
            }
        }
        if calls.is_empty() { None } else { Some(Arc::new(Self { store, calls })) }
    }
}

impl SessionSideStore<Row> for SessionValues {
    fn name(&self) -> &str {
        &self.store
    }

    fn settle(
        &self,
        states: &mut Row,
        session_end: i64,
        expired_before: i64,
        store: &mut Store<'_>,
    ) -> Result<(), BoxError> {
        let end = (session_end - session_end % END_STEP_MS).saturating_add(END_STEP_MS);
        for call in &self.calls {
            let state = &mut states.0[*call];
            if !parts(state).is_empty() {
                *state = Value::Array([union(parts(state), end, store)?.to_value()].into());
            }
        }

        // Cleanup takes two steps for each call, so that a record can delete more sets than it creates.
        for _ in 0..2 * self.calls.len() {
            if !shrink_oldest(expired_before, store)? {
                break;
            }
        }
        Ok(())
    }
}

/// Stands in for COUNT_DISTINCT. The state only lists sets and a new value, which [`SessionValues`] then merges in its
/// store.
struct ListParts;

impl Aggregate for ListParts {
    fn add(&self, state: Value, arguments: &[Value]) -> Value {
        if arguments[0].is_null() {
            return state;
        }
        let mut value = Vec::new();
        sort_key::put(&mut value, &arguments[0]);
        Value::Array([parts(&state), &[Value::Bytes(value.into())]].concat().into())
    }

    fn merge(&self, earlier: Value, later: Value) -> Value {
        Value::Array([parts(&earlier), parts(&later)].concat().into())
    }

    fn result(&self, state: &Value) -> Value {
        Value::Bigint(parts(state).first().and_then(Set::of).map_or(0, |set| set.count))
    }
}
