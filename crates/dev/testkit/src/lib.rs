//! Test support shared by the workspace's crates. Only tests depend on it.

mod eventually;
mod node;
mod ports;
mod proxy;
mod random;
mod require;
pub mod servers;
mod streams;
mod used;

pub use eventually::{eventually, eventually_async};
pub use node::SingleNode;
pub use ports::free_port;
pub use proxy::FaultProxy;
pub use random::Random;
pub use require::{cases, compat, oracle, ottla_binary, require, unsupported};
pub use streams::{Captured, Ran};
pub use used::Used;
