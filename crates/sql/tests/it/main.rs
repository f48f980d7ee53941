//! The server from outside: the manual's examples, and the API as clients use it.

mod api;
mod manual;
mod node;
#[path = "../../../streams/tests/it/ports.rs"]
mod ports;
mod prompt;
mod servers;
