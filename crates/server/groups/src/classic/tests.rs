//! Scripted tests of classic groups. [`scene`] describes the script language.

mod generations;
mod list;
mod offsets;
mod recovery;
mod scene;
mod states;
mod static_members;
mod timers;
