//! The memory that pull queries borrow beyond their own. Each takes at most half of what is free, so later ones get some too.

use std::sync::Arc;

use base::sync::Mutex;

/// The free bytes.
pub(crate) struct SharedMemory(Arc<Mutex<u64>>);

/// It is returned when this is dropped.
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
