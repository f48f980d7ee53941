//! Stores the schemas that the records of a view name, in the topic where Connect's sinks look for them.

use base::internal_topics::connect_schemas_topic;
use client::admin::NewTopic;
use client::{Admin, ErrorCode, Record, Secured};
use formats::captured::SCHEMA_TOPIC_CONFIGS;

use crate::server::unreachable;
use crate::views::TypeHeader;

async fn write(client: &Secured, admin: &Admin, types: &TypeHeader) -> client::error::Result<()> {
    let cluster_id = admin.cluster().metadata().cluster_id.clone().unwrap_or_default();
    let name = connect_schemas_topic(crc_fast::crc32_iscsi(cluster_id.as_bytes()));
    let topic = NewTopic::new(name.as_str()).partitions(1);
    let topic =
        SCHEMA_TOPIC_CONFIGS.into_iter().fold(topic, |topic, (name, value)| topic.config(name, value));

    // A refusal to create the topic does not matter if the topic exists.
    if let Some(Err(error)) = admin.create_topics(&[topic], false).await?.pop()
        && error.code() != Some(ErrorCode::TOPIC_ALREADY_EXISTS)
        && admin.list_topics(true).await?.iter().all(|known| **known != *name)
    {
        return Err(error);
    }

    let producer = client.producer().build().await?;
    for schema in types.schemas() {
        producer
            .send(Record::new(name.as_str()).key(schema.hash.clone()).value(schema.json.clone()))
            .await?
            .await?;
    }
    Ok(())
}

/// Stores the schemas, and returns whether records may have the type header. Returns false if the server's login may
/// not write the schema topic.
pub(super) async fn store(client: &Secured, admin: &Admin, types: &TypeHeader) -> crate::Result<bool> {
    let is_denied = |code| {
        matches!(code, ErrorCode::TOPIC_AUTHORIZATION_FAILED | ErrorCode::CLUSTER_AUTHORIZATION_FAILED)
    };
    match write(client, admin, types).await {
        Ok(()) => Ok(true),
        Err(error) if error.code().is_some_and(is_denied) => Ok(false),
        Err(error) => Err(unreachable(error)),
    }
}
