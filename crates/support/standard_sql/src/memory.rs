//! Divides the memory of a query among its operators, and keeps batches of wide rows small.

use std::fmt;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use datafusion::arrow::array::RecordBatch;
use datafusion::common::{DataFusionError, Result};
use datafusion::execution::memory_pool::{MemoryConsumer, MemoryLimit, MemoryPool, MemoryReservation};

/// The memory pool of one query. The operators that can spill compete for half of the pool, and each of them is sure
/// of a share of another quarter. That leaves room to merge what they spill, which DataFusion's own pools do not.
#[derive(Debug)]
pub(crate) struct Pool {
    size: usize,
    /// Whether `size` limits all operators together. Otherwise it limits each operator.
    is_shared: bool,
    used: AtomicUsize,
    /// The number of registered consumers that can spill.
    spillers: AtomicUsize,
}

impl Pool {
    pub(crate) fn new(size: usize) -> Self {
        Self { size, is_shared: true, used: 0.into(), spillers: 0.into() }
    }

    /// For a caller that has divided the memory already: each operator may use `size`.
    pub(crate) fn per_operator(size: usize) -> Self {
        Self { is_shared: false, ..Self::new(size) }
    }
}

impl fmt::Display for Pool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes of memory", self.size)
    }
}

impl MemoryPool for Pool {
    fn name(&self) -> &str {
        "query"
    }

    fn register(&self, consumer: &MemoryConsumer) {
        self.spillers.fetch_add(consumer.can_spill().into(), Relaxed);
    }

    fn unregister(&self, consumer: &MemoryConsumer) {
        self.spillers.fetch_sub(consumer.can_spill().into(), Relaxed);
    }

    fn grow(&self, _: &MemoryReservation, bytes: usize) {
        self.used.fetch_add(bytes, Relaxed);
    }

    fn shrink(&self, _: &MemoryReservation, bytes: usize) {
        self.used.fetch_sub(bytes, Relaxed);
    }

    fn try_grow(&self, reservation: &MemoryReservation, bytes: usize) -> Result<()> {
        let consumer = reservation.consumer();
        let held = reservation.size();
        let share = self.size / 4 / self.spillers.load(Relaxed).max(1);
        let should_spill = consumer.can_spill() && held > 0 && held + bytes > share;

        // `limit` is the most that all operators together may use after this request.
        let limit = match self.is_shared {
            // Rows that wait for a later pass leave the memory to the current one.
            true if should_spill && consumer.name().starts_with("RepartitionExec") => self.size / 8,
            true if should_spill => self.size / 2,
            false if held == 0 || held + bytes <= self.size => usize::MAX,
            _ => self.size,
        };

        let grown = self
            .used
            .try_update(Relaxed, Relaxed, |used| used.checked_add(bytes).filter(|total| *total <= limit));
        grown.map(drop).map_err(|_| {
            DataFusionError::ResourcesExhausted(format!("{} does not fit into {self}", consumer.name()))
        })
    }

    fn reserved(&self) -> usize {
        self.used.load(Relaxed)
    }

    fn memory_limit(&self) -> MemoryLimit {
        MemoryLimit::Finite(self.size)
    }
}

/// The width of rows that a plan assumes. Operators fill batches to a number of rows, whatever their width. So a scan
/// that finds far wider rows makes the query start again with smaller batches, unless the query has already returned
/// rows.
pub(crate) struct RowWidth {
    assumed: usize,
    /// The width that a scan has found, or `None` once it is too late to start again.
    found: OnceLock<Option<usize>>,
}

impl RowWidth {
    /// The bytes of a row that the first attempt assumes.
    pub(crate) const DEFAULT: usize = 128;

    pub(crate) fn new(assumed: usize) -> Self {
        Self { assumed, found: OnceLock::new() }
    }

    /// Fails if the rows of a batch are so wide that the query must start again.
    pub(crate) fn check(&self, batch: &RecordBatch) -> crate::Result<()> {
        let bytes = batch.get_array_memory_size();
        let width = bytes / batch.num_rows().max(1);
        if bytes > 64 << 10 && width > 4 * self.assumed && self.found.get_or_init(|| Some(width)).is_some() {
            return Err(crate::Error::new(crate::Error::INSUFFICIENT_RESOURCES, "the rows are too wide"));
        }
        Ok(())
    }

    /// Returns the width with which the query must start again. If that is `None`, no scan asks for a new start from
    /// now on.
    pub(crate) fn settle(&self) -> Option<usize> {
        *self.found.get_or_init(|| None)
    }
}
