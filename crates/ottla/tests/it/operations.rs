//! Everyday operator events on clusters of real processes.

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
mod settings;
mod tool_options;
