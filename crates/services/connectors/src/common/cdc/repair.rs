//! Repairs the topic of one table while streaming pauses. A repair sends all rows again, and then asks the worker for
//! a sweep, which deletes all other keys from the topic.
//!
//! ```text
//! Marking ──► Sending ──► Sweeping ──► the outcome       each state lasts at least one poll
//! Probing ──► Probed                                     only finds out whether the topic has had records
//! ```
//! Invariant: a repair asks for a sweep only after a snapshot that has read the whole table, without a rejected row.

use connect::{Error, RepairStep, Result, SourceRecord, SourceTaskContext, Sweep, SweepOutcome};

use super::include_exclude::Selection;
use super::record_layout::Layout;
use super::table_watch::{NO_KEY, TableName};

/// The snapshot of a repair. The snapshot must see every transaction that has been streamed.
pub(crate) trait Rows {
    /// Returns the next rows, or `None` at the end.
    async fn next_rows(&mut self) -> Result<Option<Vec<SourceRecord>>>;

    fn tally(&self) -> &Tally;
}

/// What a snapshot has done besides returning rows.
#[derive(Default)]
pub(crate) struct Tally {
    /// The sweep for the last table that the snapshot has opened. The outer `None` means that it has opened no table,
    /// and the inner one that the table has no primary key.
    opened: Option<Option<Sweep>>,
    pub(crate) rejected: u64,
}

impl Tally {
    pub(crate) fn open(&mut self, layout: &Layout) {
        self.opened = Some(layout.sweep());
    }
}

enum State<S> {
    Probing,
    Probed,
    Marking(S),
    /// The snapshot, and the number of records sent so far.
    Sending(S, u64),
    Sweeping,
}

pub(crate) struct Repair<S> {
    table: TableName,
    state: State<S>,
}

impl<S: Rows> Repair<S> {
    pub(crate) fn new(table: TableName, snapshot: S) -> Self {
        Self { table, state: State::Marking(snapshot) }
    }

    pub(crate) fn probe(table: TableName) -> Self {
        Self { table, state: State::Probing }
    }

    /// Returns the records of one poll, or `None` once the repair has ended and the table watch has its outcome.
    pub(crate) async fn next(
        &mut self,
        selection: &Selection,
        context: &SourceTaskContext,
    ) -> Result<Option<Vec<SourceRecord>>> {
        let topic = selection.topic(&self.table.0, &self.table.1);

        // A state that continues returns early. `Sweeping` stays in place unless the arm sets another state.
        // `has_all_rows` tells whether every row of the table was sent.
        let (outcome, has_all_rows) = match std::mem::replace(&mut self.state, State::Sweeping) {
            State::Probing => {
                context.repair(RepairStep::Probe(topic.into()));
                self.state = State::Probed;
                return Ok(Some(Vec::new()));
            }
            State::Probed => {
                selection.watch.lock().probed(&self.table, context.had_records(&topic));
                return Ok(None);
            }
            State::Marking(snapshot) => {
                // The mark tells the worker where the rows begin that the sweep keeps.
                context.repair(RepairStep::Mark(topic.into()));
                self.state = State::Sending(snapshot, 0);
                return Ok(Some(Vec::new()));
            }
            State::Sending(mut snapshot, sent) => match snapshot.next_rows().await {
                Ok(Some(records)) => {
                    self.state = State::Sending(snapshot, sent + records.len() as u64);
                    return Ok(Some(records));
                }
                Ok(None) => match snapshot.tally() {
                    // `opened` is `None` if the snapshot has opened no table, and `Some(None)` if the table has no
                    // primary key.
                    Tally { opened: None, .. } => (canceled("it is no longer captured"), false),
                    Tally { rejected: 1.., .. } => (canceled("some of its rows were rejected"), false),
                    Tally { opened: Some(None), .. } => (canceled(NO_KEY), true),

                    // A sweep of a shared topic would delete the keys of the other table.
                    _ if let Some((namespace, name)) = self.other_table(&topic, selection) => {
                        (canceled(&format!("the table {namespace}.{name} has the same topic")), true)
                    }
                    Tally { opened: Some(Some(sweep)), .. } => {
                        let mut sweep = sweep.clone();
                        (sweep.rows, sweep.has_tombstones) = (sent, selection.tombstones);
                        context.repair(RepairStep::Sweep(sweep));
                        return Ok(Some(Vec::new()));
                    }
                },
                Err(error) => (abandoned(error)?, false),
            },
            State::Sweeping => {
                (context.take_sweep_outcome().unwrap_or_else(|| canceled("the worker has not swept")), true)
            }
        };

        context.progress(None);
        selection.watch.lock().repaired(&self.table, outcome, has_all_rows);
        Ok(None)
    }

    /// Finds another table with the same topic. Tables can share a topic, because its name has an underscore for each
    /// invalid character.
    fn other_table(&self, topic: &str, selection: &Selection) -> Option<TableName> {
        let names = selection.watch.lock().present_names();
        names.into_iter().find(|other| *other != self.table && selection.topic(&other.0, &other.1) == topic)
    }
}

fn canceled(reason: &str) -> SweepOutcome {
    SweepOutcome::Canceled(reason.to_owned())
}

/// Turns an error that is not retriable, such as a missing privilege, into a canceled repair. The error would recur,
/// and must not stop the capture of the other tables.
pub(crate) fn abandoned(error: Error) -> Result<SweepOutcome> {
    if error.is_retriable() {
        Err(error)
    } else {
        Ok(SweepOutcome::Canceled(format!("the connector {error}")))
    }
}
