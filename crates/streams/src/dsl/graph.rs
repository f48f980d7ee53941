//! The logical graph of DSL operators in call order, and its translation into a topology.
//!
//! Generated names, indexes and node order match Kafka Streams, so a ported topology uses the same internal
//! topics.

use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap};
use std::sync::Arc;

use base::sync::{Mutex, MutexGuard};

use super::store_request::{StoreRequest, StoreUse};
use crate::error::{Error, Result};
use crate::store::{Materialized, StoreSpec};
use crate::topology::{NodeFactory, Topology};

/// Build-time information that a node receives when it is added to the topology.
#[derive(Debug)]
pub(crate) struct Placement {
    pub(crate) parents: Vec<String>,
    /// Null keys are filtered before a repartition topic if no downstream node accepts them.
    pub(crate) drops_null_keys: bool,
    /// A self-join needs only one store.
    pub(crate) is_self_join: bool,
    /// A table may use its source topic as its changelog.
    pub(crate) reuses_source_topics: bool,
}

/// Adds a graph node's sources, processors, sinks and stores to the topology.
pub(crate) type Write = Arc<dyn Fn(&mut Topology, &Placement) -> Result<()> + Send + Sync>;

type Check = Arc<dyn Fn(&Topology) -> Result<()> + Send + Sync>;

/// Notifies a node that the named parent table is versioned.
pub(crate) type Versioned = Arc<dyn Fn(&str) + Send + Sync>;

/// What the passes of [`Graph::build`] need to know about a node.
#[derive(Clone, Default)]
pub(crate) enum Role {
    #[default]
    Other,
    /// A stream source. Sources of the same topics are merged.
    StreamSource {
        topics: Vec<String>,
    },
    Repartition,
    /// A node that behaves differently downstream of a versioned table, with the callback that tells it so.
    Versioned(Versioned),
    /// A `suppress` node, which is not allowed downstream of a versioned table.
    Suppress,
    /// A stream-stream join, with the name of the other side's window node.
    StreamJoin {
        other: String,
    },
    /// The window node of one side of a join.
    Window,
}

#[derive(Clone)]
pub(crate) struct GraphNode {
    pub(crate) name: String,
    pub(crate) role: Role,
    write: Write,
    parents: Vec<usize>,
    children: Vec<usize>,
    /// The node's position in build order; lower values are added to the topology first.
    priority: usize,
    /// Whether the node has been added to the topology.
    written: bool,
    is_self_join: bool,
    /// Whether the output table is versioned; `None` inherits from the parents.
    pub(crate) is_versioned: Option<bool>,
    /// How long after their end the node's windows close.
    pub(crate) grace: Option<i64>,
    /// Whether the node is a join that accepts null keys.
    pub(crate) takes_null_keys: bool,
}

impl GraphNode {
    pub(crate) fn new(name: &str, write: Write) -> Self {
        Self {
            name: name.to_owned(),
            role: Role::Other,
            write,
            parents: Vec::new(),
            children: Vec::new(),
            priority: 0,
            written: false,
            is_self_join: false,
            is_versioned: None,
            grace: None,
            takes_null_keys: false,
        }
    }

    /// Creates a processor node. `own` stores are resolved at build time; `others` belong to other nodes.
    pub(crate) fn processor(name: &str, make: NodeFactory, own: OwnStores, others: Vec<String>) -> Self {
        let node = name.to_owned();
        Self::new(
            name,
            Arc::new(move |topology, placement| {
                topology.add_processor(&node, &placement.parents, make.clone())?;
                own().iter().try_for_each(|store| topology.add_store(store, &[&node]))?;
                others.iter().try_for_each(|store| topology.connect(&node, store))
            }),
        )
    }

    /// Adds a check that runs after the node is added to the topology.
    pub(crate) fn checked(mut self, check: Check) -> Self {
        let write = self.write;
        self.write = Arc::new(move |topology, placement| {
            write(topology, placement)?;
            check(topology)
        });
        self
    }

    pub(crate) fn with_role(mut self, role: Role) -> Self {
        self.role = role;
        self
    }
}

/// Returns the stores that a node owns. The call is made at build time, because a later operator may force a table to
/// be materialized.
pub(crate) type OwnStores = Arc<dyn Fn() -> Vec<StoreSpec> + Send + Sync>;

pub(crate) fn no_stores() -> OwnStores {
    Arc::new(Vec::new)
}

pub(crate) fn stores(specs: Vec<StoreSpec>) -> OwnStores {
    Arc::new(move || specs.clone())
}

/// The virtual parent of all sources.
const ROOT: usize = 0;

#[derive(Clone)]
pub(crate) struct Graph {
    nodes: Vec<GraphNode>,
    /// The next name index. Explicit names consume one too, so naming a node does not shift later names.
    next_name_index: usize,
    next_priority: usize,
    copartitioned: Vec<BTreeSet<String>>,
    internal_topics: Vec<String>,
    /// Invalid DSL calls. `build` fails with the first.
    problems: Vec<String>,
    store_requests: Vec<Arc<StoreRequest>>,
}

impl Graph {
    pub(crate) fn new() -> Self {
        let mut root = GraphNode::new("root", Arc::new(|_, _| Ok(())));
        root.written = true;
        Self {
            nodes: vec![root],
            next_name_index: 0,
            next_priority: 0,
            copartitioned: Vec::new(),
            internal_topics: Vec::new(),
            problems: Vec::new(),
            store_requests: Vec::new(),
        }
    }

    /// Generates a name such as `KSTREAM-FILTER-0000000003`.
    pub(crate) fn generate(&mut self, prefix: &str) -> String {
        self.next_name_index += 1;
        format!("{prefix}{:010}", self.next_name_index - 1)
    }

    /// Returns the given name, or else a generated one. Consumes a name index in both cases.
    pub(crate) fn name(&mut self, given: Option<&str>, prefix: &str) -> String {
        let generated = self.generate(prefix);
        given.map_or(generated, str::to_owned)
    }

    /// Returns the given name with `suffix`, or else a generated one. Consumes a name index in both cases.
    pub(crate) fn name_part(&mut self, given: Option<&str>, suffix: &str, prefix: &str) -> String {
        let generated = self.generate(prefix);
        given.map_or(generated, |name| format!("{name}{suffix}"))
    }

    /// Returns the store's given name, or else a generated one. Only a generated name consumes a name index.
    pub(crate) fn store_name(&mut self, materialized: &Materialized, prefix: &str) -> String {
        match &materialized.name {
            Some(name) => name.clone(),
            None => self.generate(&format!("{prefix}STATE-STORE-")),
        }
    }

    pub(crate) fn add(&mut self, node: GraphNode) -> usize {
        self.nodes.push(node);
        self.nodes.len() - 1
    }

    /// Links a node to its parents and puts it last in build order.
    pub(crate) fn link(&mut self, parents: &[usize], child: usize) {
        for parent in parents {
            if !self.nodes[*parent].children.contains(&child) {
                self.nodes[*parent].children.push(child);
                self.nodes[child].parents.push(*parent);
            }
            self.nodes[child].priority = self.next_priority;
            self.next_priority += 1;
        }
    }

    pub(crate) fn add_below(&mut self, parents: &[usize], node: GraphNode) -> usize {
        let child = self.add(node);
        self.link(parents, child);
        child
    }

    pub(crate) fn add_source(&mut self, node: GraphNode) -> usize {
        self.add_below(&[ROOT], node)
    }

    pub(crate) fn copartition(&mut self, sources: BTreeSet<String>) {
        self.copartitioned.push(sources);
    }

    pub(crate) fn add_internal_topic(&mut self, topic: &str) {
        self.internal_topics.push(topic.to_owned());
    }

    /// Records an invalid DSL call, which `build` reports.
    pub(crate) fn problem(&mut self, text: String) {
        self.problems.push(text);
    }

    /// Registers store options, so that `build` can check that they took effect.
    pub(super) fn request_store(&mut self, options: Materialized) -> Arc<StoreRequest> {
        let request = Arc::new(StoreRequest::new(options));
        self.store_requests.push(request.clone());
        request
    }

    /// Returns the grace period of the windows upstream of a node.
    pub(crate) fn window_grace(&self, node: usize, downstream_chain: &str) -> Result<i64, String> {
        let current = &self.nodes[node];
        if let Some(grace) = current.grace {
            return Ok(grace);
        }

        let chain = if downstream_chain.is_empty() {
            current.name.clone()
        } else {
            format!("{}->{downstream_chain}", current.name)
        };
        if node == ROOT || current.parents.is_empty() {
            return Err(format!(
                "Window close time is only defined for windowed computations. Got [{chain}]."
            ));
        }

        let graces = current.parents.iter().map(|parent| self.window_grace(*parent, &chain));
        graces.collect::<Result<Vec<_>, _>>().map(|graces| graces.into_iter().max().unwrap_or_default())
    }

    /// Builds the topology.
    pub(crate) fn build(&self, optimized: bool) -> Result<Topology> {
        if let Some(problem) = self.problems.first() {
            return Err(Error::Topology(problem.clone()));
        }
        self.store_requests.iter().try_for_each(|request| request.check())?;

        // The passes change a copy, so that the builder can be extended and built again.
        let mut graph = self.clone();
        graph.merge_sources()?;
        if optimized {
            graph.find_self_joins();
        }
        graph.propagate_versioning()?;

        let mut topology = Topology::default();
        graph.internal_topics.iter().for_each(|topic| topology.add_internal_topic(topic, None));
        graph.write(&mut topology, optimized)?;
        graph.copartitioned.into_iter().for_each(|sources| topology.copartition(sources));
        topology.validate_copartition()?;
        Ok(topology)
    }

    /// Adds the nodes to the topology in priority order. A node is added only after all of its parents.
    fn write(&mut self, topology: &mut Topology, reuses_source_topics: bool) -> Result<()> {
        let mut queue = BinaryHeap::from([Reverse((0, ROOT))]);
        while let Some(Reverse((_, index))) = queue.pop() {
            let node = &self.nodes[index];
            if !node.written && node.parents.iter().all(|parent| self.nodes[*parent].written) {
                let parents = node.parents.iter().filter(|parent| **parent != ROOT);
                let placement = Placement {
                    parents: parents.map(|parent| self.nodes[*parent].name.clone()).collect(),
                    drops_null_keys: !self.has_null_keys_below(index),
                    is_self_join: node.is_self_join,
                    reuses_source_topics,
                };
                (node.write)(topology, &placement)?;
                self.nodes[index].written = true;
            }

            for child in &self.nodes[index].children {
                queue.push(Reverse((self.nodes[*child].priority, *child)));
            }
        }
        Ok(())
    }

    /// Returns whether any node downstream of this node accepts null keys.
    fn has_null_keys_below(&self, index: usize) -> bool {
        let mut below = self.nodes[index].children.iter();
        below.any(|child| self.nodes[*child].takes_null_keys || self.has_null_keys_below(*child))
    }

    /// Merges duplicate source nodes, so that each topic has one.
    fn merge_sources(&mut self) -> Result<()> {
        let mut kept: Vec<(Vec<String>, usize)> = Vec::new();
        for index in self.nodes[ROOT].children.clone() {
            let Role::StreamSource { topics } = &self.nodes[index].role else { continue };
            let topics = topics.clone();
            match kept.iter().find(|(other, _)| topics.iter().any(|topic| other.contains(topic))) {
                None => kept.push((topics, index)),
                Some((other, surviving)) if *other == topics => {
                    let surviving = *surviving;
                    self.nodes[ROOT].children.retain(|child| *child != index);
                    for child in std::mem::take(&mut self.nodes[index].children) {
                        // The surviving source goes last among the parents, as in Kafka Streams.
                        self.nodes[child].parents.retain(|parent| *parent != index);
                        if !self.nodes[surviving].children.contains(&child) {
                            self.nodes[surviving].children.push(child);
                            self.nodes[child].parents.push(surviving);
                        }
                    }
                }
                Some(_) => {
                    return Err(Error::Topology(
                        "Two source nodes are subscribed to overlapping but not equal input topics"
                            .to_owned(),
                    ));
                }
            }
        }
        Ok(())
    }

    /// Marks self-joins, which use a single window store.
    fn find_self_joins(&mut self) {
        for index in 0..self.nodes.len() {
            let Role::StreamJoin { other } = &self.nodes[index].role else { continue };
            if let [parent] = self.nodes[index].parents[..] {
                let of_other = |child: &usize| self.nodes[*child].name == *other;
                if let Some(child) = self.nodes[parent].children.iter().position(of_other) {
                    self.nodes[parent].children.remove(child);
                    self.nodes[index].is_self_join = true;
                }
            }
        }
    }

    /// Notifies the nodes that have a versioned parent, and refuses a `suppress` below a versioned table.
    fn propagate_versioning(&self) -> Result<()> {
        for (index, node) in self.nodes.iter().enumerate() {
            match &node.role {
                Role::Versioned(mark_versioned) => {
                    let versioned = node.parents.iter().filter(|parent| self.is_versioned(**parent));
                    versioned.for_each(|parent| mark_versioned(&self.nodes[*parent].name));
                }
                Role::Suppress if self.is_below_versioned(index) => {
                    return Err(Error::Topology(format!(
                        "suppress() is only supported for non-versioned KTables (note that version semantics might be \
                         inherited from upstream): {}",
                        node.name
                    )));
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn is_versioned(&self, index: usize) -> bool {
        self.nodes[index].is_versioned.unwrap_or_else(|| self.is_below_versioned(index))
    }

    fn is_below_versioned(&self, index: usize) -> bool {
        index != ROOT && self.nodes[index].parents.iter().all(|parent| self.is_versioned(*parent))
    }
}

/// The graph shared by a builder and all its streams and tables.
#[derive(Clone)]
pub(crate) struct SharedGraph(Arc<Mutex<Graph>>);

impl SharedGraph {
    pub(crate) fn new() -> Self {
        Self(Arc::new(Mutex::new(Graph::new())))
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, Graph> {
        self.0.lock()
    }
}

/// Options set for the next operator by `named` and `materialized`.
#[derive(Clone, Default)]
pub(crate) struct Next {
    pub(crate) name: Option<String>,
    pub(super) materialized: Option<Arc<StoreRequest>>,
}

impl Next {
    /// Returns the store options for an operator with this kind of store.
    pub(super) fn store(&self, kind: StoreUse) -> Option<Materialized> {
        self.materialized.as_ref().map(|request| request.apply(kind))
    }
}

/// The graph node to which a stream or table attaches its next operator.
#[derive(Clone)]
pub(crate) struct GraphPosition {
    pub(crate) graph: SharedGraph,
    pub(crate) node: usize,
    pub(crate) name: String,
    /// The names of the source nodes of the node's sub-topology.
    pub(crate) sources: BTreeSet<String>,
    pub(crate) next: Next,
}

impl GraphPosition {
    /// Returns the position at another node of the same sub-topology, without options for the next operator.
    pub(crate) fn at(&self, node: usize, name: String) -> Self {
        Self { graph: self.graph.clone(), node, name, sources: self.sources.clone(), next: Next::default() }
    }

    /// Sets the store options of the next operator.
    pub(super) fn request_store(&mut self, options: Materialized) {
        self.next.materialized = Some(self.graph.lock().request_store(options));
    }

    /// Adds a stateless processor as a child of this node.
    pub(crate) fn step(&self, prefix: &str, make: NodeFactory) -> Self {
        let mut graph = self.graph.lock();
        let name = graph.name(self.next.name.as_deref(), prefix);
        let node = graph.add_below(&[self.node], GraphNode::processor(&name, make, no_stores(), Vec::new()));
        drop(graph);
        self.at(node, name)
    }

    /// Requires the source topics of `self` and `other` to be co-partitioned. Returns the union of their sources.
    pub(crate) fn copartition(&self, other: &GraphPosition) -> BTreeSet<String> {
        let all: BTreeSet<String> = self.sources.union(&other.sources).cloned().collect();
        self.graph.lock().copartition(all.clone());
        all
    }
}
