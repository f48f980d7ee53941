//! Plays of classic groups, in a language of their own: see [`scene`].

mod generations;
mod list;
mod offsets;
mod recovery;
mod scene;
mod states;
mod static_members;
mod timers;
