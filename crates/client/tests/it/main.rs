//! The client against scripted brokers, which fail where a test wants it and assert what a real one lets pass.

mod admin;
mod damage;
mod faults;
mod groups;
mod nearest;
mod server;
