//! S3, Google Cloud Storage and Azure Blob Storage. Each has a sink with Confluent's settings, a sink with Aiven's, and a source.

pub(crate) mod azure;
pub(crate) mod gcs;
mod sink;
mod source;
mod template_sink;

pub(crate) use sink::PLUGIN as SINK;
pub(crate) use source::PLUGIN as SOURCE;
pub(crate) use template_sink::PLUGIN as TEMPLATE_SINK;

/// Returns a setting unless it is empty.
fn setting(config: &connect::Config, name: &str) -> Option<String> {
    config.originals().get(name).map(|value| value.trim().to_owned()).filter(|value| !value.is_empty())
}

#[cfg(test)]
mod tests {
    #[tokio::test]
    async fn a_connectors_endpoint_never_gets_the_credentials_of_the_worker() {
        for (plugin, name, endpoint) in [
            (super::gcs::SINK, "gcs.bucket.name", "gcs.endpoint"),
            (super::azure::SINK, "azblob.account.name", "store.url"),
        ] {
            let settings = [(name, "data"), (endpoint, "http://127.0.0.1:1"), ("flush.size", "1")];
            let error = crate::common::testing::sink(&plugin, &settings).await.err().unwrap();
            assert!(error.to_string().contains("the worker's token"), "{error}");
        }
    }
}
