//! The process that started this node as part of a local cluster, and writes to its standard input.

use std::sync::mpsc::{Receiver, channel};

use super::Node;

/// The parent process, which sends one line: a value for [`base::config::SERVICE_URLS`], and if there is a schema
/// registry, a tab and the registry's URL.
pub struct Parent {
    lines: Receiver<String>,
}

impl Parent {
    /// Whether a local cluster runs a schema registry.
    pub const HAS_REGISTRY: bool = cfg!(feature = "services");

    /// Makes this process exit when standard input ends, which it does even if the parent is killed.
    pub fn watch() -> Self {
        let (sender, lines) = channel();
        std::thread::spawn(move || {
            for line in std::io::stdin().lines().map_while(Result::ok) {
                // The node may have failed to start.
                let _ = sender.send(line);
            }
            std::process::exit(1);
        });
        Self { lines }
    }

    /// Makes the node publish the services that the parent names, now or later.
    pub fn publish_services(self, node: &Node) {
        let published = node.service_urls().clone();
        let registry = node.registry().cloned();
        std::thread::spawn(move || {
            let Ok(line) = self.lines.recv() else { return };
            let mut fields = line.split('\t');
            published.publish(fields.next().unwrap_or_default().to_owned());
            if let (Some(registry), Some(url)) = (registry, fields.next()) {
                registry.set_default(url);
            }
        });
    }
}
