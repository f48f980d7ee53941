//! The state of ROW_NUMBER with one store entry for each row, so that a change does not log all first rows of its partition.
//!
//! ```text
//! a table             partition | position → position | row
//! a stream            partition | position | tiebreak → position | row
//! a stream's first    partition → position
//! ```

use std::sync::Arc;

use bytes::Bytes;
use streams::{BoxError, KeyValueStore, Processor, ProcessorContext, Record};

use super::plan::Changes;
use super::ranking::Ranking;
use crate::data::sort_key;
use crate::data::value::{Key, Row, Value};

/// The tiebreak of the first row at a position. Later rows at the same position count up or down from this value.
const FIRST_TIEBREAK: u64 = 1 << 63;

type Store<'a> = KeyValueStore<'a, Bytes, Row>;

#[derive(Clone)]
pub(super) struct RankedRows {
    pub(super) ranking: Arc<Ranking>,
    pub(super) store: String,
}

fn position(entry: &[Value]) -> &[u8] {
    if let Some(Value::Bytes(position)) = entry.first() { position } else { &[] }
}

impl RankedRows {
    /// Makes a new row of a stream the first of its partition if it ranks first, and returns whether it does. Only the
    /// row's position is stored, because nothing else is needed again.
    fn replace_first(
        &self,
        partition: &Bytes,
        new: &[Value],
        store: &mut Store<'_>,
    ) -> Result<bool, BoxError> {
        if store
            .get(partition)?
            .is_some_and(|first| self.ranking.stays_before(position(&first.0), position(new)))
        {
            return Ok(false);
        }
        store.put(partition, Some(&Row(new[..1].to_vec()))).map(|()| true)
    }

    /// Inserts a new row of a stream if it ranks among the `first` entries, and returns whether it does.
    fn append(
        &self,
        partition: &[u8],
        new: &[Value],
        first: &[(Bytes, Row)],
        store: &mut Store<'_>,
    ) -> Result<bool, BoxError> {
        let place =
            first.partition_point(|(_, entry)| self.ranking.stays_before(position(&entry.0), position(new)));
        if place == self.ranking.top {
            return Ok(false);
        }

        let start = [partition, position(new)].concat();
        let tiebreak_of = |(key, _): &(Bytes, Row)| {
            Some(u64::from_be_bytes(key.strip_prefix(&start[..])?.try_into().ok()?))
        };
        let after_equal = first[..place].last().and_then(tiebreak_of).map(|earlier| earlier + 1);
        let before_equal = first.get(place).and_then(tiebreak_of).map(|later| later - 1);
        let tiebreak = after_equal.or(before_equal).unwrap_or(FIRST_TIEBREAK);

        store.put(&[&start[..], &tiebreak.to_be_bytes()].concat().into(), Some(&Row(new.to_vec())))?;
        if let Some((last, _)) = first.get(self.ranking.top - 1) {
            store.put(last, None)?;
        }
        Ok(true)
    }
}

/// Moves a row of a table from its `old` position to its new position. Either position may be null.
fn update(partition: &[u8], old: &Value, new: &[Value], store: &mut Store<'_>) -> Result<(), BoxError> {
    if let Value::Bytes(position) = old
        && *old != new[0]
    {
        store.put(&[partition, position].concat().into(), None)?;
    }
    if let Value::Bytes(position) = &new[0] {
        store.put(&[partition, position].concat().into(), Some(&Row(new.to_vec())))?;
    }
    Ok(())
}

impl Processor<Key, Row, Key, Row> for RankedRows {
    fn process(
        &mut self,
        record: Record<'_, Key, Row>,
        context: &mut ProcessorContext<'_, Key, Row>,
    ) -> Result<(), BoxError> {
        let (Some(key), Some(change)) = (record.key, record.value) else { return Ok(()) };

        // A change is the old row's position or null, followed by the new row's position or null, and the new row.
        let (old, new) = change.0.split_first().ok_or("an empty change")?;

        // The leading byte is there because the key of a changelog must not be empty.
        let mut partition = vec![0];
        key.columns.iter().for_each(|value| sort_key::put(&mut partition, value));
        let partition = Bytes::from(partition);

        let ranking = &*self.ranking;
        let mut store = context.key_value_store(&self.store)?;

        // For a stream's first row alone, only its position is stored. Places count from 0.
        if ranking.input == Changes::Append && ranking.top == 1 {
            if self.replace_first(&partition, new, &mut store)? {
                ranking.forward(record, 0, Some(new), context)?;
            }
            return Ok(());
        }

        // A table's change always updates the store. A stream's row is stored only if it ranks among the first.
        let before = store.entries_with_prefix(&partition, ranking.top)?;
        if ranking.input == Changes::Update {
            update(&partition, old, new, &mut store)?;
        } else if !self.append(&partition, new, &before, &mut store)? {
            return Ok(());
        }

        // Only the places whose entry has changed are forwarded.
        let after = store.entries_with_prefix(&partition, ranking.top)?;
        for place in 0..before.len().max(after.len()) {
            let entry = after.get(place).map(|(_, entry)| &entry.0[..]);
            if entry != before.get(place).map(|(_, entry)| &entry.0[..]) {
                ranking.forward(record, place, entry, context)?;
            }
        }
        Ok(())
    }
}
