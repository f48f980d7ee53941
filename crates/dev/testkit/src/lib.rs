//! Test support shared by the workspace's crates. Only tests depend on it.
//!
//! It builds neither Tokio nor a crate of the workspace, because the unit tests of the lowest layers use it.

mod binary;
mod cluster;
mod deadline;
mod eventually;
mod long;
mod manuals;
mod ports;
mod process;
mod proxy;
mod random;
mod require;
pub mod servers;
mod streams;
mod used;

pub use binary::{ottla, ottla_binary, ottla_path, search_path};
pub use cluster::{CLUSTER_ID, CONTROLLER, Cluster};
pub use deadline::{Deadline, timeout};
pub use eventually::{eventually, eventually_async};
pub use long::Area;
pub use manuals::in_each_manual;
pub use ports::{Port, free_port};
pub use process::Process;
pub use proxy::FaultProxy;
pub use random::Random;
pub use require::{cases, compat, oracle, require, require_program, unsupported};
pub use streams::{Captured, Ran};
pub use used::Used;
