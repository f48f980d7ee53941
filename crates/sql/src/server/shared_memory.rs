//! The memory that pull queries borrow beyond their own. Each query takes at most half of what is free, so later
//! queries get some too.

use std::sync::Arc;

use base::sync::Mutex;

/// The number of bytes that are free to borrow.
pub(crate) struct SharedMemory(Arc<Mutex<u64>>);

/// Borrowed memory, which is returned when the loan is dropped.
pub(crate) struct Loan {
    pub(crate) bytes: u64,
    free: Arc<Mutex<u64>>,
}

impl SharedMemory {
    pub(crate) fn new(bytes: u64) -> Self {
        Self(Arc::new(Mutex::new(bytes)))
    }

    pub(crate) fn lend(&self, wanted: u64) -> Loan {
        let mut free = self.0.lock();
        let bytes = wanted.min(*free / 2);
        *free -= bytes;
        Loan { bytes, free: self.0.clone() }
    }
}

impl Drop for Loan {
    fn drop(&mut self) {
        *self.free.lock() += self.bytes;
    }
}
