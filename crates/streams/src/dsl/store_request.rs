//! Checks that the options of each `materialized` call take effect.

use base::sync::Mutex;

use crate::error::{Error, Result};
use crate::store::Materialized;

/// The kind of store that an operator creates.
#[derive(Clone, Copy, Debug)]
pub(super) enum StoreUse {
    Table,
    /// A window or session store, whose retention must be at least `retention` milliseconds.
    Windows {
        retention: i64,
    },
    Join,
}

/// Store options, and the operators that have applied them.
#[derive(Debug)]
pub(super) struct StoreRequest {
    pub(super) options: Materialized,
    uses: Mutex<Vec<StoreUse>>,
}

impl StoreRequest {
    pub(super) fn new(options: Materialized) -> Self {
        Self { options, uses: Mutex::default() }
    }

    /// Records that an operator applies the options to a store of this kind, and returns the options.
    pub(super) fn apply(&self, kind: StoreUse) -> Materialized {
        self.uses.lock().push(kind);
        self.options.clone()
    }

    /// Warns of options that no operator applied, or that its store does not have. Refuses a retention that loses open windows.
    pub(super) fn check(&self) -> Result<()> {
        let name = self.options.name.as_deref().unwrap_or("without a name");
        let uses = self.uses.lock();
        if uses.is_empty() {
            tracing::warn!(
                "no operator creates the store {name}: `materialized` configures the operator that follows it, as in \
                 `.materialized(…).count()`"
            );
        }

        for kind in uses.iter() {
            match (*kind, self.options.retention, self.options.history) {
                (StoreUse::Windows { retention }, Some(kept), _) if kept < retention => {
                    return Err(Error::Topology(format!(
                        "The retention period of the window store {name} must be no smaller than its window size plus the \
                         grace period. Got [{kept}] where [{retention}] are needed."
                    )));
                }
                (StoreUse::Table | StoreUse::Join, Some(_), _) => {
                    tracing::warn!(
                        "the store {name} has a retention, which applies only to windowed aggregations"
                    );
                }
                (StoreUse::Windows { .. } | StoreUse::Join, _, Some(_)) => {
                    tracing::warn!(
                        "the store {name} is windowed, and only key-value stores can be versioned"
                    );
                }
                _ => {}
            }
        }
        Ok(())
    }
}
