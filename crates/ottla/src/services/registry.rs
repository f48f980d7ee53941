//! The schema registry as a service, configured like `schema-registry.properties`.

use base::config::Properties;
use http_server::Access;
use registry::{Level, Options, SchemaRegistry};
use service_runtime::supervisor::Service;

use super::{Context, Kind, routes};
use crate::error::{ServiceError, SettingsError};

pub const KIND: Kind = Kind {
    name: "registry",
    title: "Schema registry",
    port: 8081,
    client_prefix: "kafkastore.",
    access: super::confluent_access,
    acts_as_user: false,
    memory_weight: 1,
    writable: |_, _| Some(Vec::new()),
    build,
};

/// Builds the registry service from its `properties`. `access` has the TLS and login rules of its listener. An unknown
/// setting is only warned of, unless it would restrict access.
fn build(
    context: &Context,
    mut properties: Properties,
    access: Access,
) -> Result<Box<dyn Service>, ServiceError> {
    let mut options = super::take_client(context, &mut properties, KIND.client_prefix)?.map(Options::new);
    let mut level = None;

    for (name, value) in properties {
        let invalid = || SettingsError::InvalidValue { name: name.clone(), value: value.clone() };
        // Ignoring a setting that restricts access would leave the registry open, so such a setting is an error.
        let restricts_access =
            ["authentication.", "resource.extension", "rest.servlet.", "confluent.schema.registry.auth"]
                .iter()
                .any(|part| name.contains(part));
        match name.as_str() {
            "kafkastore.topic" => options.topic = value,
            "kafkastore.topic.replication.factor" => {
                options.replication_factor = Some(value.parse().map_err(|_| invalid())?)
            }
            "schema.compatibility.level" | "avro.compatibility.level" => {
                level = Some(serde_json::from_value(value.to_uppercase().into()).map_err(|_| invalid())?)
            }
            "inter.instance.protocol" | "schema.registry.inter.instance.protocol" => {
                tracing::info!("{name} is not needed: registries do not forward requests")
            }
            // Confluent's stock file has this extension, which adds routes and restricts nothing.
            "resource.extension.class"
                if value == "io.confluent.dekregistry.DekRegistryResourceExtension" =>
            {
                tracing::warn!("{name} has no effect: the registry does not store data encryption keys")
            }
            _ if restricts_access && !["", "none", "false"].contains(&&*value.to_lowercase()) => {
                return Err(SettingsError::Unsupported(name).into());
            }
            _ => tracing::warn!("the schema registry's setting {name} has no effect"),
        }
    }

    Ok(routes::service(access, move || open(options.clone(), level)))
}

async fn open(options: client::Secured<Options>, level: Option<Level>) -> Result<axum::Router, ServiceError> {
    let registry =
        SchemaRegistry::open(options).await.map_err(|error| ServiceError::Failed(error.message))?;
    if let Some(level) = level {
        registry.set_default_level(level);
    }
    Ok(registry::router(registry))
}
