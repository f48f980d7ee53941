//! The client against scripted brokers, which inject faults and assert what a real broker does not check.

mod admin;
mod corrupt_log;
mod faults;
mod follower_fetch;
mod groups;
mod server;
