//! The HDFS sink, over Hadoop's RPC protocol or WebHDFS.

mod rpc;
mod sink;
#[cfg(test)]
mod tests;
mod webhdfs;

pub(crate) use sink::PLUGIN as SINK;

const TIMEOUT: std::time::Duration = std::time::Duration::from_secs(120);

/// A file is written under this name and then renamed, so that readers never see a part of it.
fn hidden_name(path: &str) -> String {
    let (folder, file) = path.rsplit_once('/').unwrap_or_default();
    format!("{folder}/.{file}.part")
}
