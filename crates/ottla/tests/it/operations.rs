//! Everyday operator events on clusters of real processes. `OTTLA_UNDER_TEST` names another binary to run them against.

mod failover;
mod health;
mod integrity;
mod messages;
mod requests;
mod resources;
pub mod rig;
mod settings;
