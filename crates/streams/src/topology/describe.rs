//! Describes a topology in exactly Kafka Streams' text format, or as a Mermaid diagram.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt::Write;

use super::java_hash_order::hash_order;
use super::{Kind, NodeSpec, Topics, Topology};

impl Topology {
    /// Returns the same text as Kafka Streams' `Topology.describe()`.
    pub fn describe(&self) -> String {
        let mut text = "Topologies:\n ".to_owned();
        for group in self.subtopologies("", &[]) {
            let id = group.id;
            let global = if group.is_global { " for global store (will not generate tasks)" } else { "" };
            let _ = writeln!(text, "  Sub-topology: {id}{global}");
            let links = self.links(&group.nodes);
            for node in self.in_order(&group.nodes, &links) {
                let _ = writeln!(text, "    {}", self.describe_node(node, &links));
            }
            // Kafka ends a sub-topology with an empty line, but not a global store.
            if !group.is_global {
                text.push('\n');
            }
        }
        text
    }

    /// Links the nodes of a sub-topology as Kafka Streams does: neighbours are sorted by the number of
    /// downstream paths known at link time, and then by name.
    fn links(&self, nodes: &[usize]) -> Links {
        let mut links = Links::default();
        let names = hash_order(nodes.iter().map(|node| &*self.nodes[*node].name));
        let index = |name: &&str| self.names.get(*name).copied();
        for node in names.iter().filter_map(index) {
            for parent in &self.nodes[node].parents {
                let above = self.insert(&links, node, *parent, &links.above);
                let below = self.insert(&links, *parent, node, &links.below);
                links.above.insert(node, above);
                links.below.insert(*parent, below);
                links.grow(*parent, links.size(node));
            }
        }
        links
    }

    /// Returns a node's sorted neighbours with one more inserted.
    fn insert(
        &self,
        links: &Links,
        of: usize,
        new: usize,
        sides: &BTreeMap<usize, Vec<usize>>,
    ) -> Vec<usize> {
        let mut side = sides.get(&of).cloned().unwrap_or_default();
        let sort_key = |node: usize| (Reverse(links.size(node)), &self.nodes[node].name);
        let at = side.iter().position(|other| sort_key(new) < sort_key(*other)).unwrap_or(side.len());
        side.insert(at, new);
        side
    }

    /// Returns the nodes in the order in which Kafka Streams prints them.
    fn in_order(&self, nodes: &[usize], links: &Links) -> Vec<usize> {
        let mut nodes = nodes.to_vec();
        nodes.sort_by_key(|node| (Reverse(links.size(*node)), self.nodes[*node].name.clone()));
        nodes
    }

    fn names_of(&self, nodes: Option<&Vec<usize>>) -> String {
        let names = nodes.map(|nodes| nodes.iter().map(|node| &*self.nodes[*node].name).collect::<Vec<_>>());
        names.map_or_else(|| "none".to_owned(), |names| names.join(", "))
    }

    fn describe_node(&self, index: usize, links: &Links) -> String {
        let NodeSpec { name, kind, stores, .. } = &self.nodes[index];
        let (below, above) = (self.names_of(links.below.get(&index)), self.names_of(links.above.get(&index)));
        match kind {
            Kind::Source { topics, .. } => {
                let topics = match topics {
                    Topics::Names(names) => list(names),
                    Topics::Pattern(pattern) => pattern.to_string(),
                };
                format!("Source: {name} (topics: {topics})\n      --> {below}")
            }
            Kind::Processor(_) => {
                let stores = list(stores);
                format!("Processor: {name} (stores: {stores})\n      --> {below}\n      <-- {above}")
            }
            Kind::Sink { topic: Some(topic), .. } => {
                format!("Sink: {name} (topic: {topic})\n      <-- {above}")
            }
            Kind::Sink { topic: None, .. } => {
                format!("Sink: {name} (extractor class: closure)\n      <-- {above}")
            }
        }
    }

    /// Returns the topology as a Mermaid flowchart, including its topics and stores.
    pub fn mermaid(&self) -> String {
        let mut text = "flowchart TD\n".to_owned();
        let mut edges = String::new();

        // Writing to a `String` cannot fail, so the results are ignored.
        for group in self.subtopologies("", &[]) {
            let _ = writeln!(text, "  subgraph \"Sub-topology {}\"", group.id);
            for index in &group.nodes {
                let node = &self.nodes[*index];
                let _ = writeln!(text, "    n{index}[\"{}\"]", node.name);
                for parent in &node.parents {
                    let _ = writeln!(edges, "  n{parent} --> n{index}");
                }
                for store in &node.stores {
                    let _ = writeln!(edges, "  n{index} --- store_{}[(\"{store}\")]", identifier(store));
                }
                match &node.kind {
                    Kind::Source { topics: Topics::Names(names), .. } => {
                        for topic in names {
                            let id = identifier(topic);
                            let _ = writeln!(edges, "  topic_{id}([\"{topic}\"]) --> n{index}");
                        }
                    }
                    Kind::Sink { topic: Some(topic), .. } => {
                        let id = identifier(topic);
                        let _ = writeln!(edges, "  n{index} --> topic_{id}([\"{topic}\"])");
                    }

                    // A processor, a source with a pattern and a sink that chooses its topic per record have no topic
                    // to draw.
                    _ => {}
                }
            }
            text.push_str("  end\n");
        }
        text + &edges
    }
}

/// Each node's neighbours, and its number of downstream paths.
#[derive(Default)]
struct Links {
    above: BTreeMap<usize, Vec<usize>>,
    below: BTreeMap<usize, Vec<usize>>,
    downstream_paths: BTreeMap<usize, usize>,
}

impl Links {
    fn size(&self, node: usize) -> usize {
        1 + self.downstream_paths.get(&node).copied().unwrap_or_default()
    }

    /// Adds downstream paths to a node and to all nodes above it.
    fn grow(&mut self, node: usize, by: usize) {
        *self.downstream_paths.entry(node).or_default() += by;
        for parent in self.above.get(&node).cloned().unwrap_or_default() {
            self.grow(parent, by);
        }
    }
}

fn list(names: &[String]) -> String {
    format!("[{}]", hash_order(names.iter().map(String::as_str)).join(", "))
}

fn identifier(name: &str) -> String {
    name.chars().map(|letter| if letter.is_ascii_alphanumeric() { letter } else { '_' }).collect()
}
