//! Finds the instance that hosts a partition of a store, from the last assignment.

use super::Shared;
use crate::error::{Error, Result};

/// The instance that hosts a partition of a store. The owner can change with each rebalance.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Owner {
    /// The partition. A global store has only partition 0, which is always local.
    pub partition: i32,
    /// Whether the owner is this instance.
    pub is_local: bool,
    /// The owner's `application.server` address, if it has one.
    pub server: Option<String>,
}

/// Returns the owner of each partition of a store, in order.
pub(super) fn owners(shared: &Shared, store: &str) -> Result<Vec<Owner>> {
    if shared.globals.contains_key(store) {
        return Ok(vec![Owner { partition: 0, is_local: true, server: shared.options.server.clone() }]);
    }

    let (layout, hosts) = (shared.layout.borrow().clone(), shared.hosts.lock());
    let tasks = layout.tasks.iter().filter(|(_, task)| task.stores.iter().any(|spec| spec.name == store));
    let owner = |id: &crate::task::TaskId| {
        let (process, host) = hosts.iter().find(|(_, host)| host.active.contains(id))?;
        Some(Owner {
            partition: id.partition,
            is_local: *process == shared.process.id,
            server: host.server.clone(),
        })
    };

    let owners: Option<Vec<_>> = tasks.map(|(id, _)| owner(id)).collect();
    let unknown = || Error::store(store, "its partitions are not assigned yet; retry shortly");
    owners.filter(|owners| !owners.is_empty()).ok_or_else(unknown)
}
