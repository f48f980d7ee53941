//! Azure Blob Storage, with the settings of Confluent's and Aiven's connectors.

use connect::{Azure, Config, ConfigKey, Error, Password, Plugin, Result, Tasks, Type, Validator};

use super::setting;
use super::source::{self, ObjectSource, ObjectSourceTask, poll_interval};
use super::template_sink::{TemplateSink, TemplateSinkTask, config as template};
use crate::common::config_keys::{joined, key};
use crate::common::object_sink::{Backend, FILES, OBJECTS, ObjectSink, ObjectSinkTask, compression};
use crate::common::object_storage::{Store, retries, unusable};

const ACCOUNT: &[ConfigKey] = &[
    key("azblob.account.name", Type::String, "The storage account.").validator(Validator::NonEmpty),
    key("azblob.account.key", Type::Password, "Its key. If unset, the worker's credentials apply.").null(),
    key("azblob.container.name", Type::String, "The container.").default("default"),
    key("store.url", Type::String, "The account's URL, if it is not in Azure's public cloud.").null(),
];
const CONNECTION: &[ConfigKey] = &[
    key("azure.storage.connection.string", Type::Password, "The account's connection string."),
    key("azure.storage.container.name", Type::String, "The container.").validator(Validator::NonEmpty),
];
const SINK_KEYS: &[ConfigKey] = joined!(ACCOUNT, OBJECTS, FILES, &[compression("az.compression.type")]);
const SOURCE_KEYS: &[ConfigKey] =
    joined!(ACCOUNT, source::OWN_KEYS, &[poll_interval("azblob.poll.interval.ms")]);
const TEMPLATE_KEYS: &[ConfigKey] = joined!(CONNECTION, template::FILES, &[template::COMPRESSION]);

pub(crate) const SINK: Plugin = Plugin {
    class: "io.confluent.connect.azure.blob.AzureBlobStorageSinkConnector",
    aliases: &[],
    version: env!("CARGO_PKG_VERSION"),
    keys: SINK_KEYS,
    connector: || Box::new(ObjectSink(Backend::new(SINK_KEYS, open_with_account))),
    tasks: Tasks::Sink(|| Box::new(ObjectSinkTask::new(Backend::new(SINK_KEYS, open_with_account)))),
};

pub(crate) const SOURCE: Plugin = Plugin {
    class: "io.confluent.connect.azure.blob.storage.AzureBlobStorageSourceConnector",
    aliases: &[],
    version: env!("CARGO_PKG_VERSION"),
    keys: SOURCE_KEYS,
    connector: || Box::new(ObjectSource(Backend::new(SOURCE_KEYS, open_with_account))),
    tasks: Tasks::Source(|| Box::new(ObjectSourceTask::new(Backend::new(SOURCE_KEYS, open_with_account)))),
};

pub(crate) const TEMPLATE_SINK: Plugin = Plugin {
    class: "io.aiven.kafka.connect.azure.sink.AzureBlobSinkConnector",
    aliases: &[],
    version: env!("CARGO_PKG_VERSION"),
    keys: TEMPLATE_KEYS,
    connector: || Box::new(TemplateSink(Backend::new(TEMPLATE_KEYS, open_with_connection_string))),
    tasks: Tasks::Sink(|| {
        Box::new(TemplateSinkTask::new(Backend::new(TEMPLATE_KEYS, open_with_connection_string)))
    }),
};

fn open_with_account(config: &Config) -> Result<Store> {
    let mut azure = Azure::default();
    azure.account = setting(config, "azblob.account.name");
    azure.key = setting(config, "azblob.account.key").map(Password::new);
    azure.endpoint = setting(config, "store.url");

    if azure.endpoint.is_some() && azure.key.is_none() {
        return Err(Error::config("store.url would receive the worker's token: set azblob.account.key"));
    }

    open(azure, config.string("azblob.container.name"))
}

fn open_with_connection_string(config: &Config) -> Result<Store> {
    let mut azure = Azure::default();
    azure.connection_string = Some(Password::new(config.string("azure.storage.connection.string")));
    open(azure, config.string("azure.storage.container.name"))
}

fn open(mut azure: Azure, container: &str) -> Result<Store> {
    container.clone_into(&mut azure.container);
    let builder = service_runtime::object_stores::azure(&azure).map_err(unusable)?;
    Ok(Store::Azure(Box::new(builder.with_retry(retries()).build().map_err(unusable)?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_name_with_a_backslash_is_refused() {
        let mut azure = Azure::default();
        azure.account = Some("account".to_owned());
        azure.key = Some(Password::new("a2V5"));
        azure.endpoint = Some("http://127.0.0.1:1".to_owned());
        let error = open(azure, "container").unwrap().put(r"corp\bob", Vec::new()).await.unwrap_err();
        assert!(error.to_string().contains("backslash"), "{error}");
    }
}
