//! `/v1/metadata`: which cluster and which server this is.

use http_server::Operation::Describe;
use serde_json::json;

use super::request::Call;
use super::responses::{Answer, answer};
use crate::error::Result;

pub(super) async fn id(call: Call) -> Result<Answer> {
    call.caller.cluster(Describe)?;
    let clusters =
        json!({"kafka-cluster": call.registry.cluster_id(), "schema-registry-cluster": "schema-registry"});
    answer(json!({"scope": {"path": [], "clusters": clusters}, "id": ""}))
}

pub(super) async fn version(call: Call) -> Result<Answer> {
    const VERSION: &str = env!("CARGO_PKG_VERSION");
    call.caller.cluster(Describe)?;
    answer(json!({"version": VERSION, "commitId": format!("ottla-{VERSION}")}))
}
