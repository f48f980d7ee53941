//! The permits of the connectors, or of the tasks, that this worker runs.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::config::Properties;
use crate::herder::Herder;
use crate::owners::{Owner, Permit, needs};

/// The permits, by connector name. A permit lasts as long as the owner and the configuration that it was made for.
#[derive(Default)]
pub(super) struct Permits(BTreeMap<String, (Owner, Properties, Arc<Permit>)>);

/// Whether a connector or task may run. A change stops or restarts it.
#[derive(Clone, Default, PartialEq)]
pub(super) struct Clearance {
    owner: Option<Owner>,
    /// The trace that the status shows while the connector or task is paused for a missing permission.
    pub(super) denial: Option<String>,
}

impl Permits {
    /// Keeps the permits of these connectors, and returns the clearance of each that has an owner. A permit tracks
    /// whether the owner's ACLs allow what the configuration needs. A clearance has the owner, and the reason for
    /// pausing if they do not.
    pub(super) async fn update(
        &mut self,
        herder: &Herder,
        configs: BTreeMap<&String, &Properties>,
        owners: &BTreeMap<String, Owner>,
    ) -> BTreeMap<String, Clearance> {
        // The old permits keep their owners' accounts until the new ones exist.
        let (before, mut clearances) = (std::mem::take(&mut self.0), BTreeMap::new());
        let providers = &herder.shared.providers;
        for (name, config) in configs {
            let Some(owner) = owners.get(name).filter(|_| herder.owners().are_checked()) else { continue };
            let permit = match before.get(name) {
                Some((same_owner, same_config, permit)) if (same_owner, same_config) == (owner, config) => {
                    permit.clone()
                }
                _ => {
                    // Errors are ignored here: an unknown class or a missing secret fails the connector when it
                    // starts, and a task checks its needs again.
                    let is_source = herder.plugin_of(config).is_ok_and(|plugin| plugin.is_source());
                    let needs = needs(&providers.resolve(config).unwrap_or_default(), is_source);
                    Arc::new(herder.owners().permit(owner, needs).await)
                }
            };

            let denial = permit
                .denial()
                .map(|reason| providers.redactor(config)(&format!("paused, because {reason}\n")));
            clearances.insert(name.clone(), Clearance { owner: Some(owner.clone()), denial });
            self.0.insert(name.clone(), (owner.clone(), config.clone(), permit));
        }
        clearances
    }

    pub(super) fn of(&self, connector: &str) -> Arc<Permit> {
        self.0.get(connector).map(|(.., permit)| permit.clone()).unwrap_or_default()
    }

    /// Drops a connector's permit if it is denied. That forgets the topics that the paused tasks have used, which they
    /// may not need again.
    pub(super) fn forget_if_denied(&mut self, connector: &str) {
        if self.of(connector).denial().is_some() {
            self.0.remove(connector);
        }
    }
}
