//! Everyday operator events on clusters of real processes. `OTTLA_UNDER_TEST` names another binary to run them against.

mod failover;
mod integrity;
mod messages;
mod process;
mod requests;
mod resources;
pub mod rig;
mod settings;
