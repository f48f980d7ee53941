//! Google Cloud Storage, with the settings of Confluent's and Aiven's connectors.

use connect::{Config, ConfigKey, Error, Gcs, Password, Plugin, Result, Tasks, Type, Validator, path_policy};

use super::setting;
use super::source::{self, ObjectSource, ObjectSourceTask, poll_interval};
use super::template_sink::{TemplateSink, TemplateSinkTask, config as template};
use crate::common::config_keys::{joined, key};
use crate::common::object_sink::{Backend, FILES, OBJECTS, ObjectSink, ObjectSinkTask, compression};
use crate::common::object_storage::{Store, retries, unusable};

const STORE: &[ConfigKey] = &[
    key("gcs.bucket.name", Type::String, "The bucket.").validator(Validator::NonEmpty),
    key("gcs.credentials.path", Type::String, "The key file of a service account.").null(),
    key("gcs.credentials.json", Type::Password, "The text of such a file.").null(),
    key(
        "gcs.credentials.default",
        Type::Boolean,
        "Whether the worker's default credentials apply, as they do without a key.",
    )
    .null(),
    key("gcs.endpoint", Type::String, "The URL of another server than Google's public one.").null(),
];
const SINK_KEYS: &[ConfigKey] = joined!(STORE, OBJECTS, FILES, &[compression("gcs.compression.type")]);
const SOURCE_KEYS: &[ConfigKey] = joined!(STORE, source::OWN_KEYS, &[poll_interval("gcs.poll.interval.ms")]);
const TEMPLATE_KEYS: &[ConfigKey] = joined!(STORE, template::FILES, &[template::COMPRESSION]);

pub(crate) const SINK: Plugin = Plugin {
    class: "io.confluent.connect.gcs.GcsSinkConnector",
    aliases: &[],
    version: env!("CARGO_PKG_VERSION"),
    keys: SINK_KEYS,
    connector: || Box::new(ObjectSink(Backend::new(SINK_KEYS, open))),
    tasks: Tasks::Sink(|| Box::new(ObjectSinkTask::new(Backend::new(SINK_KEYS, open)))),
};

pub(crate) const SOURCE: Plugin = Plugin {
    class: "io.confluent.connect.gcs.GcsSourceConnector",
    aliases: &[],
    version: env!("CARGO_PKG_VERSION"),
    keys: SOURCE_KEYS,
    connector: || Box::new(ObjectSource(Backend::new(SOURCE_KEYS, open))),
    tasks: Tasks::Source(|| Box::new(ObjectSourceTask::new(Backend::new(SOURCE_KEYS, open)))),
};

pub(crate) const TEMPLATE_SINK: Plugin = Plugin {
    class: "io.aiven.kafka.connect.gcs.GcsSinkConnector",
    aliases: &[],
    version: env!("CARGO_PKG_VERSION"),
    keys: TEMPLATE_KEYS,
    connector: || Box::new(TemplateSink(Backend::new(TEMPLATE_KEYS, open))),
    tasks: Tasks::Sink(|| Box::new(TemplateSinkTask::new(Backend::new(TEMPLATE_KEYS, open)))),
};

fn open(config: &Config) -> Result<Store> {
    let mut gcs = Gcs::default();
    config.string("gcs.bucket.name").clone_into(&mut gcs.bucket);
    gcs.endpoint = setting(config, "gcs.endpoint");
    gcs.credentials_json = setting(config, "gcs.credentials.json").map(Password::new);
    gcs.credentials_path = setting(config, "gcs.credentials.path");
    gcs.uses_default_credentials =
        setting(config, "gcs.credentials.default").map(|_| config.boolean("gcs.credentials.default"));

    gcs.credentials_path.iter().try_for_each(path_policy::check)?;
    let has_key = gcs.credentials_json.is_some() || gcs.credentials_path.is_some();
    if gcs.endpoint.is_some() && !has_key && gcs.uses_default_credentials != Some(false) {
        return Err(Error::config(
            "gcs.endpoint would receive the worker's token: set a key, or gcs.credentials.default=false",
        ));
    }

    let builder = service_runtime::object_stores::gcs(&gcs).map_err(unusable)?;
    Ok(Store::Objects(Box::new(builder.with_retry(retries()).build().map_err(unusable)?)))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::common::testing::properties;

    #[test]
    fn no_error_quotes_the_key() {
        let key = json!({"private_key": "s3cret", "private_key_id": "1", "client_email": "a"}).to_string();
        let encoded_twice = json!(key).to_string();
        for (setting, cause) in [
            (("gcs.credentials.json", &*encoded_twice), "invalid type: string"),
            (("gcs.credentials.json", &key[..24]), "EOF"),
            (("gcs.credentials.path", &key), "cannot read"),
        ] {
            let settings =
                properties(&[("gcs.bucket.name", "b"), ("gcs.endpoint", "http://127.0.0.1:1"), setting]);
            let error = open(&Config::parse(&[STORE], &settings).unwrap()).err().unwrap().to_string();
            assert!(error.contains(cause) && !error.contains("s3cret"), "{error}");
        }
    }
}
