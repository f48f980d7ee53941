//! A topology: named sources, processors and sinks, their state stores, and the resulting sub-topologies.
//!
//! [`crate::StreamsBuilder`] builds one. It can be described ([`Topology::describe`]), tested without a
//! cluster ([`crate::TestDriver`]) and run ([`crate::Streams`]).
//!
//! Invariant: nodes are stored in insertion order, parents before children.

mod describe;
mod java_hash_order;
mod subtopologies;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt;
use std::sync::Arc;

use base::sync::RwLock;
use regex_lite::Regex;

use crate::error::{Error, Result};
use crate::processor_node::Node;
use crate::store::{StateStore, StoreSpec};
use crate::task::{Plan, Resource, Source, State, Task, TaskId};
pub(crate) use subtopologies::Subtopology;

/// Instantiates a node for a task.
pub(crate) type NodeFactory = Arc<dyn Fn(&Setup<'_>) -> Result<Box<dyn Node>> + Send + Sync>;

/// The global stores, which tasks can read but not write.
pub(crate) type Globals = BTreeMap<String, Arc<RwLock<StateStore>>>;

/// Where a source starts when the group has no committed offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetReset {
    /// At the log start offset.
    Earliest,
    /// At the end of the log.
    Latest,
}

#[derive(Clone)]
pub(crate) enum Topics {
    Names(Vec<String>),
    Pattern(Regex),
}

#[derive(Clone)]
pub(crate) enum Kind {
    Source {
        topics: Topics,
        source: Arc<dyn Source>,
        reset: Option<OffsetReset>,
        global: bool,
    },
    Processor(NodeFactory),
    /// A sink. If `topic` is `None`, the topic is chosen per record.
    Sink {
        topic: Option<String>,
        make: NodeFactory,
    },
}

#[derive(Clone)]
pub(crate) struct NodeSpec {
    pub(crate) name: Arc<str>,
    pub(crate) parents: Vec<usize>,
    pub(crate) kind: Kind,
    pub(crate) stores: Vec<String>,
}

#[derive(Clone)]
struct RegisteredStore {
    spec: StoreSpec,
    users: Vec<usize>,
    global: bool,
}

/// An application's graph of sources, processors, sinks and state stores.
#[derive(Clone, Default)]
pub struct Topology {
    pub(crate) nodes: Vec<NodeSpec>,
    names: HashMap<Arc<str>, usize>,
    stores: BTreeMap<String, RegisteredStore>,
    /// The repartition topics, with their explicit partition count, if any.
    internal_topics: BTreeMap<String, Option<i32>>,
    /// Stores that use a source topic as their changelog.
    source_changelogs: BTreeMap<String, String>,
    /// Groups of sources whose topics must be co-partitioned.
    copartitioned: Vec<BTreeSet<String>>,
    /// Each node's parent in the union-find structure of sub-topologies.
    union_parents: Vec<usize>,
}

impl fmt::Debug for Topology {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.describe())
    }
}

impl Topology {
    fn add(&mut self, name: &str, parents: &[String], kind: Kind) -> Result<usize> {
        if self.names.contains_key(name) {
            return Err(Error::Topology(format!("Processor {name} is already added.")));
        }

        let find = |parent: &String| {
            let index = self.names.get(parent.as_str()).copied();
            let index = index.ok_or_else(|| Error::Topology(format!("Parent node {parent} is unknown.")))?;
            match self.nodes[index].kind {
                Kind::Sink { .. } => Err(Error::Topology(format!("Sink {parent} cannot be used a parent."))),
                _ => Ok(index),
            }
        };
        let parents = parents.iter().map(find).collect::<Result<Vec<_>>>()?;

        let index = self.nodes.len();
        let name: Arc<str> = name.into();
        self.names.insert(name.clone(), index);
        self.union_parents.push(index);
        parents.iter().for_each(|parent| self.unite(index, *parent));
        self.nodes.push(NodeSpec { name, parents, kind, stores: Vec::new() });
        Ok(index)
    }

    pub(crate) fn add_source(
        &mut self,
        name: &str,
        topics: Topics,
        source: Arc<dyn Source>,
        reset: Option<OffsetReset>,
        global: bool,
    ) -> Result<()> {
        self.check_topics(&topics)?;
        self.add(name, &[], Kind::Source { topics, source, reset, global }).map(drop)
    }

    /// Refuses topics that another source already reads.
    fn check_topics(&self, new: &Topics) -> Result<()> {
        let registered = self.nodes.iter().filter_map(|node| match &node.kind {
            Kind::Source { topics, .. } => Some(topics),
            _ => None,
        });
        for other in registered {
            let clash = match (new, other) {
                (Topics::Names(new), Topics::Names(other)) => {
                    let twice = new.iter().find(|topic| other.contains(topic));
                    twice.map(|topic| format!("Topic {topic} has already been registered by another source."))
                }
                (Topics::Names(names), Topics::Pattern(pattern)) => {
                    let matching = names.iter().find(|topic| matches(pattern, topic));
                    matching.map(|topic| {
                        format!("Topic {topic} matches a Pattern already registered by another source.")
                    })
                }
                (Topics::Pattern(pattern), Topics::Names(names)) => {
                    names.iter().any(|topic| matches(pattern, topic)).then(|| {
                        format!(
                            "Pattern {pattern} will match a topic that has already been registered by another source."
                        )
                    })
                }

                // Two patterns are not compared.
                (Topics::Pattern(_), Topics::Pattern(_)) => None,
            };
            clash.map_or(Ok(()), |text| Err(Error::Topology(text)))?;
        }
        Ok(())
    }

    pub(crate) fn add_processor(&mut self, name: &str, parents: &[String], make: NodeFactory) -> Result<()> {
        self.add(name, parents, Kind::Processor(make)).map(drop)
    }

    /// Adds a sink. `topic` is `None` if the topic is chosen per record.
    pub(crate) fn add_sink(
        &mut self,
        name: &str,
        topic: Option<String>,
        parents: &[String],
        make: NodeFactory,
    ) -> Result<()> {
        self.add(name, parents, Kind::Sink { topic, make }).map(drop)
    }

    pub(crate) fn add_internal_topic(&mut self, topic: &str, partitions: Option<i32>) {
        self.internal_topics.insert(topic.to_owned(), partitions);
    }

    pub(crate) fn copartition(&mut self, sources: BTreeSet<String>) {
        self.copartitioned.push(sources);
    }

    /// Adds a store, unless it is there already, and connects the nodes of these names to it.
    pub(crate) fn add_store(&mut self, spec: &StoreSpec, users: &[&str]) -> Result<()> {
        let stored = self.stores.get(&spec.name);
        if stored.is_some_and(|stored| stored.global || stored.spec != *spec) {
            let name = &spec.name;
            return Err(Error::Topology(format!(
                "A different StateStore has already been added with the name {name}"
            )));
        }

        let new = || RegisteredStore { spec: spec.clone(), users: Vec::new(), global: false };
        self.stores.entry(spec.name.clone()).or_insert_with(new);
        users.iter().try_for_each(|user| self.connect(user, &spec.name))
    }

    pub(crate) fn add_global_store(&mut self, spec: &StoreSpec, user: &str) -> Result<()> {
        self.add_store(spec, &[user])?;
        self.stores.get_mut(&spec.name).expect("it was added").global = true;
        Ok(())
    }

    /// Connects a node to a store. Nodes that share a store belong to the same sub-topology.
    pub(crate) fn connect(&mut self, node: &str, store: &str) -> Result<()> {
        let Some(index) = self.names.get(node).copied() else {
            return Err(Error::Topology(format!("Processor {node} is not added yet.")));
        };
        let Some(stored) = self.stores.get_mut(store) else {
            return Err(Error::Topology(format!("StateStore {store} is not added yet.")));
        };

        if stored.global {
            return Ok(());
        }
        let first = stored.users.first().copied();
        if !stored.users.contains(&index) {
            stored.users.push(index);
            self.nodes[index].stores.push(store.to_owned());
        }
        if let Some(first) = first {
            self.unite(first, index);
        }
        Ok(())
    }

    /// Uses a source topic as the store's changelog.
    pub(crate) fn reuse_source_topic(&mut self, store: &str, topic: &str) {
        self.source_changelogs.insert(store.to_owned(), topic.to_owned());
    }

    pub(crate) fn store(&self, name: &str) -> Option<&StoreSpec> {
        self.stores.get(name).map(|stored| &stored.spec)
    }

    /// Returns the node that represents this node's sub-topology in the union-find structure.
    fn root(&self, mut node: usize) -> usize {
        while self.union_parents[node] != node {
            node = self.union_parents[node];
        }
        node
    }

    /// Puts two nodes into the same sub-topology.
    fn unite(&mut self, first: usize, second: usize) {
        let (first, second) = (self.root(first), self.root(second));
        self.union_parents[first.max(second)] = first.min(second);
    }

    /// Whether the node belongs to a sub-topology that fills a global store.
    pub(crate) fn is_global(&self, node: usize) -> bool {
        let root = self.root(node);
        let global = |node: &NodeSpec| matches!(node.kind, Kind::Source { global: true, .. });
        self.nodes.iter().enumerate().any(|(index, spec)| global(spec) && self.root(index) == root)
    }

    /// Returns the topic's name in the cluster. Internal topics are prefixed with the application id.
    pub(crate) fn topic_name(&self, application_id: &str, topic: &str) -> String {
        if self.internal_topics.contains_key(topic) {
            format!("{application_id}-{topic}")
        } else {
            topic.to_owned()
        }
    }

    pub(crate) fn changelog_name(&self, application_id: &str, store: &str) -> String {
        let own = || format!("{application_id}-{store}-changelog");
        self.source_changelogs.get(store).cloned().unwrap_or_else(own)
    }

    /// Returns the repartition and changelog topics that an application with this id creates.
    pub fn internal_topics(&self, application_id: &str) -> BTreeSet<String> {
        let repartition = self.internal_topics.keys().map(|topic| self.topic_name(application_id, topic));
        let logged = self.stores.iter().filter(|(name, stored)| !stored.global && self.is_logged(name));
        repartition.chain(logged.map(|(name, _)| self.changelog_name(application_id, name))).collect()
    }

    /// Whether the store writes a changelog of its own.
    pub(crate) fn is_logged(&self, store: &str) -> bool {
        self.store(store).is_some_and(|spec| spec.logged) && !self.source_changelogs.contains_key(store)
    }

    /// Instantiates these nodes as a task, with stores from `open`. `inputs` gives the partitions of each
    /// source.
    pub(crate) fn task(
        &self,
        id: TaskId,
        nodes: &[usize],
        application_id: &str,
        globals: &Globals,
        inputs: impl Fn(&Topics) -> Vec<(Arc<str>, i32)>,
        mut open: impl FnMut(&StoreSpec) -> Result<StateStore>,
    ) -> Result<Task> {
        // The task numbers its nodes and stores from 0, in the topology's order.
        let task_index: HashMap<usize, usize> =
            nodes.iter().enumerate().map(|(new, old)| (*old, new)).collect();
        let mut names: Vec<String> = Vec::new();
        for store in nodes.iter().flat_map(|node| &self.nodes[*node].stores) {
            if !names.contains(store) && !globals.contains_key(store) {
                names.push(store.clone());
            }
        }
        let specs = names.iter().map(|name| &self.stores[name].spec);
        let stores = specs.map(&mut open).collect::<Result<Vec<_>>>()?;

        let mut plan = Plan {
            names: nodes.iter().map(|node| self.nodes[*node].name.clone()).collect(),
            children: vec![Vec::new(); nodes.len()],
            is_sink: Vec::new(),
            resources: Vec::new(),
            sources: Vec::new(),
        };

        let setup = Setup { topology: self, application_id, stores: &names, globals, node: "" };
        let (mut instances, mut queues) = (Vec::new(), Vec::new());
        for (new, old) in nodes.iter().enumerate() {
            let spec = &self.nodes[*old];
            for parent in &spec.parents {
                plan.children[task_index[parent]].push(new);
            }
            plan.is_sink.push(matches!(spec.kind, Kind::Sink { .. }));
            let written = match &spec.kind {
                Kind::Sink { topic, .. } => Some(Resource::Topic(topic.clone())),
                _ => None,
            };
            plan.resources.push(spec.stores.iter().cloned().map(Resource::Store).chain(written).collect());

            let setup = Setup { node: &spec.name, ..setup };
            let (node, source) = match &spec.kind {
                Kind::Source { topics, source, .. } => {
                    queues
                        .extend(inputs(topics).into_iter().map(|(topic, partition)| (topic, partition, new)));
                    (None, Some(source.clone()))
                }
                Kind::Processor(make) | Kind::Sink { make, .. } => (Some(make(&setup)?), None),
            };
            instances.push(node);
            plan.sources.push(source);
        }

        let state = State::new(id, nodes.len(), stores);
        Ok(Task::new(Arc::new(plan), instances, state, queues))
    }
}

/// Returns whether a pattern matches the whole name of a topic.
pub(crate) fn matches(pattern: &Regex, topic: &str) -> bool {
    pattern.find(topic).is_some_and(|found| found.range() == (0..topic.len()))
}

/// The context for instantiating a node.
#[derive(Clone, Copy)]
pub(crate) struct Setup<'a> {
    topology: &'a Topology,
    pub(crate) application_id: &'a str,
    stores: &'a [String],
    globals: &'a Globals,
    node: &'a str,
}

/// A reference to a task's own store or to a global store.
#[derive(Clone)]
pub(crate) enum StoreRef {
    Own(usize),
    Global(Arc<RwLock<StateStore>>),
}

impl Setup<'_> {
    /// Returns the store's index in the task.
    pub(crate) fn store(&self, name: &str) -> Result<usize> {
        self.stores.iter().position(|store| store == name).ok_or_else(|| {
            let node = self.node;
            Error::Topology(format!(
                "Processor {node} has no access to StateStore {name} as the store is not connected to the processor."
            ))
        })
    }

    pub(crate) fn any_store(&self, name: &str) -> Result<StoreRef> {
        match self.globals.get(name) {
            Some(store) => Ok(StoreRef::Global(store.clone())),
            None => self.store(name).map(StoreRef::Own),
        }
    }

    /// Whether the store keeps versions.
    pub(crate) fn is_versioned(&self, name: &str) -> bool {
        let versioned = |spec: &StoreSpec| matches!(spec.layout, crate::store::Layout::Versioned { .. });
        self.topology.store(name).is_some_and(versioned)
    }

    pub(crate) fn has_versioned_store(&self) -> bool {
        self.topology.stores.keys().any(|name| self.is_versioned(name))
    }

    /// Returns the store's changelog topic name, which is passed to serdes.
    pub(crate) fn changelog(&self, store: &str) -> Arc<str> {
        self.topology.changelog_name(self.application_id, store).into()
    }

    pub(crate) fn topic(&self, topic: &str) -> Arc<str> {
        self.topology.topic_name(self.application_id, topic).into()
    }
}
