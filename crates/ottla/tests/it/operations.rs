//! Everyday operator events on clusters of real processes. `OTTLA_UNDER_TEST` names another binary to run them against.

mod failover;
mod first_transaction;
mod health;
mod indexes;
mod integrity;
mod lost_metadata;
mod messages;
mod process;
mod requests;
mod resources;
pub mod rig;
mod settings;
mod tool_options;
