//! What a server keeps on its disk for both dialects. All of it can be rebuilt from topics.
//!
//! [`table_shards`] spreads the rows of a table over the servers. Each shard is a [`table_store`], which consists of [`sorted_runs`].

pub(crate) mod sorted_runs;
pub(crate) mod state_dir;
pub(crate) mod table_shards;
pub(crate) mod table_store;
