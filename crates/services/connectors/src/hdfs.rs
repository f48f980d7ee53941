//! The HDFS sink, over WebHDFS.

mod sink;
#[cfg(test)]
mod tests;
mod webhdfs;

pub(crate) use sink::PLUGIN as SINK;
