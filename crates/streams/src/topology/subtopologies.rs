//! Sub-topologies (nodes connected without an intermediate topic), and the topics that each reads and writes.

use std::collections::{BTreeMap, BTreeSet};

use super::{Kind, Topics, Topology};
use crate::error::{Error, Result};
use crate::store::{CHANGELOG_EXTRA_RETENTION, Layout, StoreSpec};

/// The nodes that run in one task, with the full names of their topics.
#[derive(Clone, Debug, Default)]
pub(crate) struct Subtopology {
    pub(crate) id: usize,
    pub(crate) nodes: Vec<usize>,
    pub(crate) is_global: bool,
    pub(crate) sources: BTreeSet<String>,
    /// The source topics that are repartition topics, with their explicit partition count, if any.
    pub(crate) repartition: BTreeMap<String, Option<i32>>,
    pub(crate) sinks: BTreeSet<String>,
    pub(crate) stores: Vec<StoreSpec>,
    /// For each store, the source topics whose records reach it.
    pub(crate) store_sources: BTreeMap<String, BTreeSet<String>>,
}

impl Topology {
    /// Returns all sub-topologies in id order, which follows their first nodes. Source patterns are matched
    /// against `topics`.
    pub(crate) fn subtopologies(&self, application_id: &str, topics: &[String]) -> Vec<Subtopology> {
        // `found` pairs each sub-topology with its root, the node that represents it in the union-find structure.
        // `upstream` holds, for each node so far, the source topics whose records reach that node.
        let mut found: Vec<(usize, Subtopology)> = Vec::new();
        let mut upstream: Vec<BTreeSet<String>> = Vec::new();
        for (index, node) in self.nodes.iter().enumerate() {
            let mut sources: BTreeSet<String> =
                node.parents.iter().flat_map(|parent| &upstream[*parent]).cloned().collect();

            let root = self.root(index);
            let id = found.iter().position(|(other, _)| *other == root).unwrap_or_else(|| {
                let id = found.len();
                let is_global = self.is_global(index);
                found.push((root, Subtopology { id, is_global, ..Default::default() }));
                id
            });
            let subtopology = &mut found[id].1;
            subtopology.nodes.push(index);

            match &node.kind {
                Kind::Source { topics: Topics::Names(names), .. } => {
                    for topic in names {
                        let name = self.topic_name(application_id, topic);
                        if let Some(partitions) = self.internal_topics.get(topic) {
                            subtopology.repartition.insert(name.clone(), *partitions);
                        }
                        sources.insert(name);
                    }
                }
                Kind::Source { topics: Topics::Pattern(pattern), .. } => {
                    let matching = topics.iter().filter(|topic| super::matches(pattern, topic));
                    sources.extend(matching.cloned());
                }
                Kind::Sink { topic: Some(topic), .. } => {
                    subtopology.sinks.insert(self.topic_name(application_id, topic));
                }
                _ => {}
            }

            // A node without parents is a source. `store_sources` notes for each store the source topics whose records
            // reach it.
            if node.parents.is_empty() {
                subtopology.sources.extend(sources.iter().cloned());
            }
            for store in &node.stores {
                subtopology.store_sources.entry(store.clone()).or_default().extend(sources.iter().cloned());
                if !subtopology.stores.iter().any(|spec| spec.name == *store) {
                    subtopology.stores.push(self.stores[store].spec.clone());
                }
            }
            upstream.push(sources);
        }
        found.into_iter().map(|(_, subtopology)| subtopology).collect()
    }

    /// Returns the groups of topics that must be co-partitioned.
    pub(crate) fn copartitioned_topics(&self, application_id: &str) -> Vec<BTreeSet<String>> {
        let named = self.copartitioned_names().into_iter();
        let in_cluster = |topic: &String| self.topic_name(application_id, topic);
        named.map(|group| group.iter().map(in_cluster).collect()).collect()
    }

    /// Returns the groups of co-partitioned topics by their names in the topology. Groups that overlap are merged.
    fn copartitioned_names(&self) -> Vec<BTreeSet<String>> {
        let topics = |source: &String| match &self.nodes[*self.names.get(source.as_str())?].kind {
            Kind::Source { topics: Topics::Names(names), .. } => Some(names.clone()),
            _ => None,
        };
        let mut groups: Vec<BTreeSet<String>> = Vec::new();
        for sources in &self.copartitioned {
            let mut group: BTreeSet<String> = sources.iter().filter_map(topics).flatten().collect();
            groups.retain(|other| {
                let apart = other.is_disjoint(&group);
                if !apart {
                    group.extend(other.iter().cloned());
                }
                apart
            });
            groups.push(group);
        }
        groups
    }

    /// Refuses topics that are joined but were given different numbers of partitions.
    pub(crate) fn validate_copartition(&self) -> Result<()> {
        for group in self.copartitioned_names() {
            let requested =
                group.iter().filter_map(|topic| Some((topic, (*self.internal_topics.get(topic)?)?)));
            let requested: BTreeMap<_, _> = requested.collect();
            let counts: BTreeSet<_> = requested.values().collect();
            if requested.len() == group.len() && counts.len() > 1 {
                return Err(Error::Topology(format!(
                    "Following topics do not have the same number of partitions: {requested:?}"
                )));
            }
        }
        Ok(())
    }

    /// Returns the configs of a store's changelog topic.
    pub(crate) fn changelog_configs(spec: &StoreSpec) -> Vec<(&'static str, String)> {
        let with_margin = |time: i64| time.saturating_add(CHANGELOG_EXTRA_RETENTION).to_string();
        match spec.layout {
            // Keys are unique when duplicates are retained, so compaction would remove nothing.
            Layout::Window { retention, duplicates: true, .. } => {
                vec![("cleanup.policy", "delete".to_owned()), ("retention.ms", with_margin(retention))]
            }
            Layout::Window { retention, .. } | Layout::Session { retention, .. } => {
                vec![
                    ("cleanup.policy", "compact,delete".to_owned()),
                    ("retention.ms", with_margin(retention)),
                ]
            }
            Layout::Versioned { history } => {
                vec![
                    ("cleanup.policy", "compact".to_owned()),
                    ("min.compaction.lag.ms", with_margin(history)),
                ]
            }
            Layout::KeyValue | Layout::Suppress | Layout::Waiting { .. } => {
                vec![("cleanup.policy", "compact".to_owned())]
            }
        }
    }
}
