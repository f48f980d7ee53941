//! Scripted tests of classic groups. [`script`] describes the script language.

mod generations;
mod list;
mod offsets;
mod recovery;
mod script;
mod states;
mod static_members;
mod timers;
