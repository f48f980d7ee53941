//! The graph of where records flow: connectors, topics, queries, views and groups.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use serde_json::{Value as Json, json};

use crate::offset_snapshot::{self, Backlog, Group};
use crate::rest::items;
use crate::{Result, Service, Session, connectors, queries};

/// The result of [`graph`].
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct Lineage {
    /// The nodes, in the order of their ids.
    pub nodes: Vec<Node>,
    /// The flows of records between them.
    pub edges: Vec<Edge>,
    /// The number of topics that have no edge, and so no node.
    pub unconnected_topics: usize,
    /// What is not shown, and the queries that have left out records.
    pub problems: Vec<String>,
}

/// Something that reads, holds or writes records.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct Node {
    /// `KIND:NAME`.
    pub id: String,
    /// `connector`, `topic`, `query`, `view` or `group`.
    pub kind: &'static str,
    /// The name without its kind.
    pub name: String,
    /// The state that the node's service reports, or null.
    pub state: Json,
}

/// A flow of records into or out of a topic.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct Edge {
    /// The id of the node that the records leave.
    pub from: String,
    /// The id of the node that the records reach.
    pub to: String,
    /// The lag of the reader.
    pub lag: Option<i64>,
    /// The upper bound of that lag.
    pub lag_at_most: Option<i64>,
}

#[derive(Default)]
struct Graph {
    /// The nodes by id, which is `KIND:NAME`.
    nodes: BTreeMap<String, Node>,
    /// The edges by the ids of their ends, each with the lag of its reader.
    edges: BTreeMap<(String, String), Option<Backlog>>,
    /// The node of each view, by its group.
    views: BTreeMap<String, String>,
}

impl Graph {
    fn add(&mut self, kind: &'static str, name: &str, state: &Json) -> String {
        let id = format!("{kind}:{name}");
        self.nodes.entry(id.clone()).or_insert_with(|| Node {
            id: id.clone(),
            kind,
            name: name.to_owned(),
            state: state.clone(),
        });
        id
    }

    /// Connects a node to a topic, unless that is internal or hidden from the principal.
    fn connect(&mut self, node: &str, topic: &str, writes: bool, lag: Option<Backlog>) {
        let (node, topic) = (node.to_owned(), format!("topic:{topic}"));
        if self.nodes.contains_key(&topic) {
            let known = self.edges.entry(if writes { (node, topic) } else { (topic, node) }).or_default();
            *known = lag.or(*known);
        }
    }

    /// Returns the connector, query or view that consumes in this group.
    fn owner(&self, group: &Group) -> Option<String> {
        let id = &group.listing.group_id;
        let connector = id.strip_prefix("connect-").map(|name| format!("connector:{name}"));
        let query = queries::query_of_group(id).map(|name| format!("query:{name}"));
        connector
            .into_iter()
            .chain(self.views.get(id).cloned())
            .chain(query)
            .find(|id| self.nodes.contains_key(id))
    }

    async fn add_connectors(&mut self, session: &Session) -> Result<()> {
        for connector in connectors::list(session).await? {
            let name = &connector.name;
            let id = self.add("connector", name, &connector.state);
            for topic in
                connectors::topics(session, name).await.unwrap_or_default().iter().filter_map(Json::as_str)
            {
                self.connect(&id, topic, connector.kind == "source", None);
            }
        }
        Ok(())
    }

    async fn add_queries(&mut self, session: &Session, problems: &mut Vec<String>) -> Result<()> {
        let sources =
            queries::show(session, "DESCRIBE STREAMS; DESCRIBE TABLES;", "sourceDescriptions").await?;
        let topics: BTreeMap<_, _> = sources
            .iter()
            .filter_map(|source| source["name"].as_str().zip(source["topic"].as_str()))
            .collect();
        for query in queries::show(session, "SHOW QUERIES EXTENDED;", "queryDescriptions")
            .await?
            .iter()
            .filter(|query| query["queryType"] != "PUSH")
        {
            let name = query["id"].as_str().unwrap_or_default();
            let id = self.add("query", name, &query["state"]);
            if let Some(count @ 1..) = query["recordsSetAside"].as_u64() {
                problems.push(format!(
                    "Query {name} has left out records or values: {count}. EXPLAIN shows why."
                ));
            }
            for (field, writes) in [("sources", false), ("sinks", true)] {
                for topic in items(&query[field]).iter().filter_map(|name| topics.get(name.as_str()?)) {
                    self.connect(&id, topic, writes, None);
                }
            }
        }
        self.add_views(session, problems).await
    }

    async fn add_views(&mut self, session: &Session, problems: &mut Vec<String>) -> Result<()> {
        for view in queries::views(session).await?.iter().filter(|view| view["is_materialized"] == true) {
            let name = view["name"].as_str().unwrap_or_default();
            let id = self.add("view", name, &json!(view["state"].as_str().map(str::to_uppercase)));
            if let Some(count @ 1..) = view["errors"].as_u64() {
                problems.push(format!("View {name} has left out rows: {count}. SHOW VIEWS shows why."));
            }
            for topic in items(&view["input_topics"]).iter().filter_map(Json::as_str) {
                self.connect(&id, topic, false, None);
            }
            self.connect(&id, view["topic"].as_str().unwrap_or_default(), true, None);
            self.views.extend(view["group"].as_str().map(|group| (group.to_owned(), id)));
        }
        Ok(())
    }
}

/// Returns `nodes` and `edges`. Topics without an edge are only counted. A service that fails is left out and named in `problems`.
///
/// # Errors
/// An unreachable cluster.
pub async fn graph(session: &Session) -> Result<Lineage> {
    let (topics, groups) = offset_snapshot::take(session.admin().await?).await?;
    let (mut graph, mut problems) = (Graph::default(), Vec::new());
    for (name, _) in topics.iter().filter(|(_, topic)| !topic.is_internal) {
        graph.add("topic", name, &Json::Null);
    }

    if session.target().url(Service::Connect).is_some() {
        problems.extend(
            graph
                .add_connectors(session)
                .await
                .err()
                .map(|error| format!("Connectors are not shown. {error}")),
        );
    }
    if session.target().url(Service::Sql).is_some() {
        let added = graph.add_queries(session, &mut problems).await;
        problems.extend(added.err().map(|error| format!("Queries are not shown. {error}")));
    }

    // The group of a connector, query or view gets no node: its lag goes to the edge of its owner.
    for group in &groups {
        if crate::groups::is_internal(group) && graph.owner(group).is_none() {
            continue;
        }
        for (topic, lag) in group.backlogs(&topics) {
            let state = json!(group.listing.state.map(|state| state.to_string()));
            let id =
                graph.owner(group).unwrap_or_else(|| graph.add("group", &group.listing.group_id, &state));

            // The `false` says that the node reads the topic, and does not write it.
            graph.connect(&id, &topic, false, Some(lag));
        }
    }

    let connected: BTreeSet<&String> = graph.edges.keys().flat_map(|(from, to)| [from, to]).collect();
    let is_shown =
        |id: &String| connected.contains(id) || !id.starts_with("topic:") && !id.starts_with("group:");
    Ok(Lineage {
        nodes: graph.nodes.iter().filter(|(id, _)| is_shown(id)).map(|(_, node)| node.clone()).collect(),
        edges: graph
            .edges
            .iter()
            .map(|((from, to), lag)| Edge {
                from: from.clone(),
                to: to.clone(),
                lag: lag.map(|backlog| backlog.lag),
                lag_at_most: lag.and_then(|backlog| backlog.at_most()),
            })
            .collect(),
        unconnected_topics: graph.nodes.keys().filter(|id| id.starts_with("topic:") && !is_shown(id)).count(),
        problems,
    })
}
