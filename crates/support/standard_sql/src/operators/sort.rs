//! A stable sort by key.

use std::sync::Arc;

use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::sorts::sort::SortExec;
use futures_util::{StreamExt, stream};

use super::input::{Input, KEY, POSITION, Sizes, ascending, source};
use super::{Operators, Output};
use crate::error::Result;
use crate::stream_operator::Batches;

/// With fewer entries than this, a sort that drops those beyond `top` is not worth its time.
const PRUNED_ROWS_MIN: usize = 1000;

/// The entries that one thread has for a sort.
pub struct Sort {
    input: Input,
    memory: usize,
    top: usize,
    /// No entry with this key or a greater one is among the first `top`.
    cutoff: Option<Vec<u8>>,
}

/// Returns a plan that sorts entries by their keys, and equal keys by their positions.
pub(super) fn sorted(batches: Batches) -> Result<Arc<dyn ExecutionPlan>> {
    Ok(Arc::new(SortExec::new(ascending([KEY, POSITION]), source(batches)?)))
}

impl Sort {
    /// Returns a sort that spills beyond `memory`.
    pub fn new(operators: &Operators, memory: usize) -> Self {
        // Sorting copies the entries, so they may fill only half of the memory.
        Self { input: Input::new(operators, memory / 2), memory, top: usize::MAX, cutoff: None }
    }

    /// Lets the sort drop all but the first `top` entries. DataFusion's own operator for that cannot spill.
    pub fn top(self, top: usize) -> Self {
        Self { top, ..self }
    }

    /// Whether an entry with this key could be among the first `top`.
    pub fn wants(&self, key: &[u8]) -> bool {
        self.cutoff.as_ref().is_none_or(|cutoff| key < &cutoff[..])
    }

    /// Adds an entry.
    ///
    /// # Errors
    /// The entries cannot be spilled.
    pub fn push(&mut self, key: &[u8], value: &[u8]) -> Result<()> {
        self.input.push(key, value)?;
        if self.input.sizes.rows <= self.top.saturating_mul(2).max(PRUNED_ROWS_MIN) {
            return Ok(());
        }

        // Sort the entries so far, keep the first `top`, and remember the first key that was dropped.
        let mut sorted = Self::finish(vec![Self { input: self.input.take(), cutoff: None, ..*self }])?;
        while let Some((key, value)) = sorted.next_entry()? {
            if self.input.sizes.rows == self.top {
                self.cutoff = Some(key.to_vec());
                break;
            }
            self.input.push(key, value)?;
        }
        Ok(())
    }

    /// Sorts the entries of one or more parts. Equal keys come in the order of the parts, and then of their arrival.
    ///
    /// # Errors
    /// The plan cannot start.
    pub fn finish(parts: Vec<Self>) -> Result<Output> {
        let operators = parts[0].input.operators.clone();
        let sizes = parts.iter().map(|part| part.input.sizes).fold(Sizes::default(), Sizes::plus);
        let memory = parts.iter().map(|part| part.memory).fold(0, usize::saturating_add);
        let plan = sorted(stream::iter(parts).flat_map(|part| part.input.into_batches()).boxed())?;
        let context = operators.context(sizes.working_memory(memory), sizes.batch_rows(memory, false));
        Output::new(&operators, plan.execute(0, context)?.boxed())
    }
}
