//! Processor nodes at run time, and the records that pass between them.
//!
//! Records are forwarded by reference, depth first, as in Kafka Streams: one record passes through the whole
//! sub-topology before the next enters. Keys and values are `dyn Any`; the typed DSL guarantees their types.
//!
//! Invariant: a node is never re-entered, because a topology is acyclic.

use std::any::Any;

use bytes::Bytes;
use client::RecordHeader;

use crate::error::{BoxError, Error, RecordPlace};
use crate::error_handler::{Failed, OnError, Stage};
use crate::task::{Plan, State};

/// A record passed between nodes. A table's record is a change, and `old` is the key's previous value.
#[derive(Clone, Copy)]
pub(crate) struct Flow<'a> {
    pub(crate) key: Option<&'a dyn Any>,
    pub(crate) value: Option<&'a dyn Any>,
    pub(crate) old: Option<&'a dyn Any>,
    /// False only for an out-of-order update of a versioned table.
    pub(crate) is_latest: bool,
    pub(crate) timestamp: i64,
    pub(crate) headers: &'a [RecordHeader],
}

fn typed<T: 'static>(data: Option<&dyn Any>) -> Option<&T> {
    data.map(|data| data.downcast_ref().expect("the types of an edge are those of the DSL"))
}

pub(crate) fn erase<T: 'static>(data: Option<&T>) -> Option<&dyn Any> {
    data.map(|data| data as &dyn Any)
}

impl<'a> Flow<'a> {
    pub(crate) fn key<K: 'static>(&self) -> Option<&'a K> {
        typed(self.key)
    }

    pub(crate) fn value<V: 'static>(&self) -> Option<&'a V> {
        typed(self.value)
    }

    pub(crate) fn old<V: 'static>(&self) -> Option<&'a V> {
        typed(self.old)
    }

    pub(crate) fn with_key<'b, K: 'static>(self, key: Option<&'b K>) -> Flow<'b>
    where
        'a: 'b,
    {
        Flow { key: erase(key), ..self }
    }

    /// Returns the record with another value and no old value.
    pub(crate) fn with_value<'b, V: 'static>(self, value: Option<&'b V>) -> Flow<'b>
    where
        'a: 'b,
    {
        Flow { value: erase(value), old: None, ..self }
    }

    pub(crate) fn with_change<'b, V: 'static>(self, new: Option<&'b V>, old: Option<&'b V>) -> Flow<'b>
    where
        'a: 'b,
    {
        Flow { value: erase(new), old: erase(old), ..self }
    }

    /// Returns the record with another timestamp.
    pub(crate) fn at(self, timestamp: i64) -> Self {
        Flow { timestamp, ..self }
    }
}

/// A change that has reached one side of a join of tables, and waits because the same update may reach the other.
pub(crate) struct DeferredChange {
    /// The node that is forwarding the update.
    pub(crate) origin: usize,
    /// The node that merges both sides.
    pub(crate) join: usize,
    /// The node of the side that the change has reached.
    pub(crate) side: usize,
    pub(crate) key: Bytes,
    /// `None` without a row, and `Some(None)` for a value that its serde writes as null.
    pub(crate) new: Option<Option<Bytes>>,
    pub(crate) old: Option<Option<Bytes>>,
    pub(crate) is_latest: bool,
    pub(crate) timestamp: i64,
    pub(crate) headers: Vec<RecordHeader>,
}

impl DeferredChange {
    /// Returns the record without its key and values.
    pub(crate) fn metadata(&self) -> Flow<'_> {
        Flow {
            key: None,
            value: None,
            old: None,
            is_latest: self.is_latest,
            timestamp: self.timestamp,
            headers: &self.headers,
        }
    }
}

/// A task's instance of a processor node.
pub(crate) trait Node: Send {
    /// Called after the stores are restored and before the first record.
    fn start(&mut self, _context: &mut Context<'_>) -> Result<(), BoxError> {
        Ok(())
    }

    fn process(&mut self, context: &mut Context<'_>, flow: &Flow<'_>) -> Result<(), BoxError>;

    /// Called with a change that this node has deferred, if the other side of its join has not changed.
    fn resume(&mut self, _context: &mut Context<'_>, _change: &DeferredChange) -> Result<(), BoxError> {
        Ok(())
    }

    /// Called when a scheduled punctuation is due.
    fn punctuate(
        &mut self,
        _context: &mut Context<'_>,
        _schedule: usize,
        _time: i64,
    ) -> Result<(), BoxError> {
        Ok(())
    }

    /// Called before a commit, to forward cached records.
    fn flush(&mut self, _context: &mut Context<'_>) -> Result<(), BoxError> {
        Ok(())
    }

    /// Returns how many calls an async operator may have in flight, or `None` for any other node.
    fn concurrency(&self) -> Option<usize> {
        None
    }

    /// Called when the task is closed.
    fn close(&mut self) {}
}

struct Step<F>(F);

impl<F: FnMut(&mut Context<'_>, &Flow<'_>) -> Result<(), BoxError> + Send> Node for Step<F> {
    fn process(&mut self, context: &mut Context<'_>, flow: &Flow<'_>) -> Result<(), BoxError> {
        (self.0)(context, flow)
    }
}

/// Wraps a function as a node.
pub(crate) fn step<F>(f: F) -> Box<dyn Node>
where
    F: FnMut(&mut Context<'_>, &Flow<'_>) -> Result<(), BoxError> + Send + 'static,
{
    Box::new(Step(f))
}

/// A node's access to its task.
pub(crate) struct Context<'a> {
    pub(crate) plan: &'a Plan,
    /// The task's nodes. A node's slot is empty while the node is running.
    pub(crate) nodes: &'a mut [Option<Box<dyn Node>>],
    pub(crate) state: &'a mut State,
    /// The index of the node that is running.
    pub(crate) node: usize,
}

impl Context<'_> {
    /// Reborrows the context for a shorter lifetime.
    pub(crate) fn reborrow(&mut self) -> Context<'_> {
        Context { plan: self.plan, nodes: &mut *self.nodes, state: &mut *self.state, node: self.node }
    }

    /// Forwards the record to all children, in the order in which they were added.
    pub(crate) fn forward(&mut self, flow: &Flow<'_>) -> Result<(), BoxError> {
        let plan = self.plan;
        self.forward_to_children(&plan.children[self.node], flow)
    }

    /// Forwards the record to the named child only.
    pub(crate) fn forward_to(&mut self, name: &str, flow: &Flow<'_>) -> Result<(), BoxError> {
        let plan = self.plan;
        let child = plan.children[self.node].iter().find(|child| &*plan.names[**child] == name);
        let unknown = || format!("{name} is not a child of {}", plan.names[self.node]);
        self.forward_to_children(&[*child.ok_or_else(unknown)?], flow)
    }

    /// Forwards the record to the n-th child only.
    pub(crate) fn forward_to_nth(&mut self, child: usize, flow: &Flow<'_>) -> Result<(), BoxError> {
        let plan = self.plan;
        self.forward_to_children(&[plan.children[self.node][child]], flow)
    }

    fn forward_to_children(&mut self, children: &[usize], flow: &Flow<'_>) -> Result<(), BoxError> {
        for (index, child) in children.iter().enumerate() {
            self.enter(*child, flow, |node, context| node.process(context, flow))?;
            if !self.state.deferred_changes.is_empty() {
                self.resume_joins_before(children.get(index + 1).copied().unwrap_or(usize::MAX))?;
            }
        }
        Ok(())
    }

    /// Resumes the changes that wait for this node, upstream joins first. Nodes are in topological order, so the children from
    /// `next_child` on cannot reach an earlier join.
    fn resume_joins_before(&mut self, next_child: usize) -> Result<(), BoxError> {
        loop {
            let deferred = self.state.deferred_changes.iter().enumerate();
            let due = deferred.filter(|(_, change)| change.origin == self.node && change.join < next_child);
            let Some((index, _)) = due.min_by_key(|(_, change)| change.join) else { return Ok(()) };
            let change = self.state.deferred_changes.remove(index);
            self.enter(change.side, &change.metadata(), |node, context| node.resume(context, &change))?;
        }
    }

    /// Returns whether the current record came through a processor that has not returned yet.
    pub(crate) fn is_running(&self, processor: usize) -> bool {
        self.nodes[processor].is_none()
    }

    /// Runs one node. An error is attributed to that node, unless a downstream node raised the error.
    pub(crate) fn enter(
        &mut self,
        index: usize,
        flow: &Flow<'_>,
        run: impl FnOnce(&mut dyn Node, &mut Context<'_>) -> Result<(), BoxError>,
    ) -> Result<(), BoxError> {
        let mut node = self.nodes[index].take().expect("a topology has no cycles");
        let mut context =
            Context { plan: self.plan, nodes: &mut *self.nodes, state: &mut *self.state, node: index };
        let result = run(&mut *node, &mut context);
        let result = result.or_else(|error| context.handle_error(error, flow));
        self.nodes[index] = Some(node);
        result
    }

    fn handle_error(&mut self, error: BoxError, flow: &Flow<'_>) -> Result<(), BoxError> {
        let stage = if self.plan.is_sink[self.node] { Stage::Production } else { Stage::Processing };
        self.decide(stage, error, flow.headers)
    }

    /// Passes a failure to the error handler. An [`Error`] bypasses the handler, because such an error was already
    /// handled or is always fatal. Returns `Ok` if the handler skips the record. `headers` are reported unless the
    /// input record's original headers were kept.
    pub(crate) fn decide(
        &mut self,
        stage: Stage,
        error: BoxError,
        headers: &[RecordHeader],
    ) -> Result<(), BoxError> {
        if error.is::<Error>() {
            return Err(error);
        }

        let node = &self.plan.names[self.node];
        let record = &self.state.record;
        let place = RecordPlace {
            topic: record.topic.to_string(),
            partition: record.partition,
            offset: record.offset,
        };
        let failed = Failed {
            stage,
            node,
            task: &self.state.task_id,
            record: &place,
            key: record.key.as_ref(),
            value: record.value.as_ref(),
            headers: record.original_headers.as_deref().unwrap_or(headers),
            error: &*error,
        };

        // If a dead-letter topic is configured, the record goes there whatever the handler decides.
        let response = self.state.errors.decide(&failed);
        let letter = self.state.errors.dead_letter(&failed);
        self.state.outbox.extend(letter);

        match response {
            OnError::Continue => {
                self.drop_record(&error.to_string());
                Ok(())
            }
            OnError::Fail => Err(Box::new(Error::Processing {
                node: node.to_string(),
                task: self.state.task_id.to_string(),
                record: place,
                source: error,
            })),
        }
    }

    /// Advances the stream time of a store to a record's timestamp, and returns the stream time.
    pub(crate) fn advance_time(&mut self, store: usize, timestamp: i64) -> i64 {
        self.state.stores[store]
            .time()
            .expect("an operator that depends on time has such a store")
            .advance(timestamp)
    }

    /// Returns the time up to which a record closes a store's windows. This close time is `delay` behind the stream
    /// time and never decreases. The call does not advance the stream time.
    pub(crate) fn close_time(
        &mut self,
        store: usize,
        timestamp: i64,
        delay: i64,
        emits_on_close: bool,
    ) -> i64 {
        let store = &mut self.state.stores[store];
        let time = store.time().expect("an operator that depends on time has such a store");
        let close_time = time.closed.unwrap_or(i64::MIN).max(time.now.max(timestamp) - delay);
        time.closed = Some(close_time);

        if std::mem::take(&mut time.lacks_emit_time) && emits_on_close && time.now >= 0 {
            // The commit does not say up to when final results were emitted. Each window was emitted with the record
            // that closed it, so that time follows from the stream time.
            let emitted = time.now - delay;
            self.state.closed.entry(store.log().store.clone()).or_insert(emitted);
        }
        close_time
    }

    /// Drops a record whose window is closed.
    pub(crate) fn drop_late_record(&mut self, reason: &str) {
        self.state.late += 1;
        self.drop_record(reason);
    }

    /// Counts a dropped record for this node, and logs a warning at decreasing frequency.
    pub(crate) fn drop_record(&mut self, reason: &str) {
        let dropped = &mut self.state.dropped[self.node];
        *dropped += 1;
        if dropped.is_power_of_two() {
            let record = &self.state.record;
            tracing::warn!(
                node = &*self.plan.names[self.node],
                topic = &*record.topic,
                partition = record.partition,
                offset = record.offset,
                dropped,
                "skipping record: {reason}"
            );
        }
    }
}
