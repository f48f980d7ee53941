//! The connectors of a Kafka Connect cluster.

mod capture;
mod iceberg_sink;
mod secrets;
mod snapshot;

pub use capture::Capture;
use http_server::Method;
pub use iceberg_sink::{IcebergHistory, IcebergSink};
pub use secrets::hide_secrets;
use serde::Serialize;
use serde_json::{Value as Json, json};
pub use snapshot::request_snapshot;

use crate::Service::Connect;
use crate::rest::{items, segment};
use crate::{Error, ErrorKind, Result, Session};

/// A connector as a whole. The JSON values are those that the worker sent, or null.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct Summary {
    /// The connector's name.
    pub name: String,
    /// `source` or `sink`.
    #[serde(rename = "type")]
    pub kind: Json,
    /// The `connector.class`.
    pub class: Json,
    /// The connector's state, or that of a task that is down.
    pub state: Json,
    /// The number of tasks.
    pub tasks: usize,
    /// The number of running tasks.
    pub running_tasks: usize,
    /// The number of warnings of all tasks.
    pub warnings: usize,
    /// Why the connector or a task is down, or the error that is being retried.
    pub error: Option<String>,
    /// The principal that owns the connector.
    pub owner: Json,
}

/// The result of [`describe`].
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct Description {
    /// The connector.
    #[serde(flatten)]
    pub summary: Summary,
    /// The connector's configuration, with its secrets.
    pub config: Json,
    /// The worker's status of each task.
    pub task_details: Vec<Json>,
    /// The topics that the connector has used.
    pub topics: Vec<Json>,
}

/// Lists the connectors. One with a failed task has the state `FAILED`, and one with a task that its owner may not run `PAUSED`.
///
/// # Errors
/// An unavailable worker.
pub async fn list(session: &Session) -> Result<Vec<Summary>> {
    let all = session.get(Connect, "/connectors?expand=status&expand=info&expand=owner").await?;
    let mut rows: Vec<_> = all
        .as_object()
        .into_iter()
        .flatten()
        .map(|(name, connector)| {
            summary(name, &connector["status"], &connector["info"]["config"], &connector["owner"])
        })
        .collect();
    rows.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(rows)
}

fn summary(name: &str, status: &Json, config: &Json, owner: &Json) -> Summary {
    let tasks = items(&status["tasks"]);
    let is_down = |status: &&Json| {
        status["state"] == "FAILED" || (status["state"] == "PAUSED" && status["trace"].is_string())
    };
    let failed = [&status["connector"]].into_iter().chain(tasks).find(is_down);
    let with_trace =
        || [&status["connector"]].into_iter().chain(tasks).find(|status| status["trace"].is_string());

    Summary {
        name: name.to_owned(),
        kind: status["type"].clone(),
        class: config["connector.class"].clone(),
        state: failed.unwrap_or(&status["connector"])["state"].clone(),
        tasks: tasks.len(),
        running_tasks: tasks.iter().filter(|task| task["state"] == "RUNNING").count(),
        warnings: tasks.iter().map(|task| items(&task["warnings"]).len()).sum(),
        error: failed
            .or_else(with_trace)
            .and_then(|status| status["trace"].as_str())
            .map(without_class)
            .map(str::to_owned),
        owner: owner.clone(),
    }
}

/// Removes the name of Connect's exception, which would fill a table's cell.
fn without_class(trace: &str) -> &str {
    trace
        .strip_prefix("org.apache.kafka.")
        .and_then(|rest| rest.split_once("Exception: "))
        .map_or(trace, |(_, message)| message)
        .trim_end()
}

/// Describes a connector with its configuration, tasks and topics.
///
/// # Errors
/// An unknown connector, or an unavailable worker.
pub async fn describe(session: &Session, name: &str) -> Result<Description> {
    let path = format!("/connectors/{}", segment(name)?);
    let config = session.get(Connect, &format!("{path}/config")).await?;
    let status = match session.get(Connect, &format!("{path}/status")).await {
        // A new connector has no status until a worker has started it.
        Err(error) if error.kind == ErrorKind::NotFound => json!({"connector": {"state": "UNASSIGNED"}}),
        status => status?,
    };
    // Apache Kafka's workers have no owners.
    let owner = session.get(Connect, &format!("{path}/owner")).await.unwrap_or_default();
    Ok(Description {
        summary: summary(name, &status, &config, &owner["owner"]),
        config,
        task_details: items(&status["tasks"]).to_vec(),
        topics: topics(session, name).await.unwrap_or_default(),
    })
}

/// Like [`describe`], with a mask for each setting that the connector's class defines as a password.
///
/// # Errors
/// An unknown connector, or an unavailable worker.
pub async fn describe_masked(session: &Session, name: &str) -> Result<Description> {
    let mut description = describe(session, name).await?;
    match session.get(Connect, &plugin_path(&description.config)?).await {
        Ok(definitions) => secrets::hide_passwords(&mut description.config, items(&definitions)),
        // The class was removed, or the worker is older than this route.
        Err(error) if matches!(error.kind, ErrorKind::NotFound | ErrorKind::Invalid) => {}
        Err(error) => return Err(error),
    }
    Ok(description)
}

/// Lists a connector's offsets, each with its `partition`.
///
/// # Errors
/// An unknown connector, or an unavailable worker.
pub async fn offsets(session: &Session, name: &str) -> Result<Vec<Json>> {
    Ok(items(&session.get(Connect, &format!("/connectors/{}/offsets", segment(name)?)).await?["offsets"])
        .to_vec())
}

/// Changes these offsets of a stopped connector, or else removes all, so that it starts over.
///
/// # Errors
/// A connector that is not stopped, an invalid offset, or an unavailable worker.
pub async fn set_offsets(session: &Session, name: &str, offsets: Option<&[Json]>) -> Result<()> {
    let (method, body) = (
        if offsets.is_some() { Method::PATCH } else { Method::DELETE },
        offsets.map(|all| json!({"offsets": all})),
    );
    session
        .call(Connect, method, &format!("/connectors/{}/offsets", segment(name)?), body.as_ref())
        .await
        .map(drop)
}

/// Returns the topics that a connector has used.
pub(crate) async fn topics(session: &Session, name: &str) -> Result<Vec<Json>> {
    Ok(items(&session.get(Connect, &format!("/connectors/{}/topics", segment(name)?)).await?[name]["topics"])
        .to_vec())
}

/// Lists the connector classes that the workers have.
///
/// # Errors
/// An unavailable worker.
pub async fn plugins(session: &Session) -> Result<Vec<Json>> {
    Ok(items(&session.get(Connect, "/connector-plugins").await?).to_vec())
}

fn plugin_path(config: &Json) -> Result<String> {
    let class = config["connector.class"]
        .as_str()
        .ok_or_else(|| Error::invalid("The configuration has no connector.class."))?;
    Ok(format!("/connector-plugins/{}/config", segment(class)?))
}

/// Validates a configuration. Returns a row for each setting of its class, with the definition and the errors.
///
/// # Errors
/// An unknown class, or an unavailable worker.
pub async fn validate(session: &Session, config: &Json) -> Result<Vec<Json>> {
    let response = session
        .call(Connect, Method::PUT, &format!("{}/validate", plugin_path(config)?), Some(config))
        .await?;
    let row = |setting: &Json| {
        let (definition, value) = (&setting["definition"], &setting["value"]);
        json!({
            "name": value["name"], "type": definition["type"], "required": definition["required"], "default": definition["default_value"],
            "importance": definition["importance"], "documentation": definition["documentation"], "group": definition["group"],
            "choices": items(&value["recommended_values"]), "errors": items(&value["errors"]),
        })
    };
    Ok(items(&response["configs"])
        .iter()
        .filter(|setting| setting["value"]["visible"] != false)
        .map(row)
        .collect())
}

/// Returns the first records that a connector would move. Nothing is written. Only Ottla's workers can do this.
///
/// # Errors
/// What keeps the connector from running, or an unavailable worker.
pub async fn preview(session: &Session, config: &Json) -> Result<Vec<String>> {
    match session.call(Connect, Method::PUT, &format!("{}/preview", plugin_path(config)?), Some(config)).await
    {
        Err(error) if error.kind == ErrorKind::NotFound => {
            Err(Error::invalid("This Connect cluster has no preview."))
        }
        records => Ok(items(&records?).iter().filter_map(Json::as_str).map(str::to_owned).collect()),
    }
}

/// Creates a connector, or replaces its configuration if `replace` is set.
///
/// # Errors
/// An invalid configuration, a name that is taken, or an unavailable worker.
pub async fn save(session: &Session, name: &str, config: &Json, replace: bool) -> Result<()> {
    let path = format!("/connectors/{}/config", segment(name)?);
    if replace {
        return session.call(Connect, Method::PUT, &path, Some(config)).await.map(drop);
    }
    session
        .call(Connect, Method::POST, "/connectors", Some(&json!({"name": name, "config": config})))
        .await
        .map(drop)
}

/// Makes a user, such as `User:alice`, the owner of a connector. Only Ottla's workers can do this.
///
/// # Errors
/// An unknown connector, an invalid principal, or an unavailable worker.
pub async fn set_owner(session: &Session, name: &str, owner: &str) -> Result<()> {
    let path = format!("/connectors/{}/owner", segment(name)?);
    session.call(Connect, Method::PUT, &path, Some(&json!({"owner": owner}))).await.map(drop)
}

/// Applies `pause`, `resume`, `stop`, `restart` or `delete` to a connector. A restart includes its tasks.
///
/// # Errors
/// An unknown connector or action, or an unavailable worker.
pub async fn control(session: &Session, name: &str, action: &str) -> Result<()> {
    let (method, rest) = match action {
        "pause" | "resume" | "stop" => (Method::PUT, format!("/{action}")),
        "restart" => (Method::POST, "/restart?includeTasks=true".to_owned()),
        "delete" => (Method::DELETE, String::new()),
        _ => return Err(Error::invalid(format!("'{action}' is not an action of a connector."))),
    };
    session.call(Connect, method, &format!("/connectors/{}{rest}", segment(name)?), None).await.map(drop)
}
