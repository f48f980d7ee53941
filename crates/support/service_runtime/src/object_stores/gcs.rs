//! Google Cloud Storage.

use base::config::tiered_storage::Gcs;
use object_store::gcp::{GoogleCloudStorageBuilder, GoogleConfigKey};

use super::{ConfigError, Connector, endpoint_url, variables};

/// The type of the credentials of Workload Identity Federation.
const EXTERNAL_ACCOUNT: &str = "external_account";

/// Returns a builder for a bucket.
///
/// # Errors
/// If the endpoint or the key is invalid, the key cannot be read, or several kinds of credentials are set. No error
/// quotes the key.
pub fn gcs(settings: &Gcs) -> Result<GoogleCloudStorageBuilder, ConfigError> {
    // The key is parsed only when a client is built, so one is built here as a check.
    let checked = builder(settings).and_then(|builder| match builder.clone().build() {
        Ok(_) => Ok(builder),
        Err(error) if is_external_account(&builder, &error) => Err(ConfigError(format!(
            "Google credentials of the type {EXTERNAL_ACCOUNT} (Workload Identity Federation) are not supported: use a \
             service account's key, or the identity of the instance or the GKE pod"
        ))),
        Err(error) => Err(ConfigError(error.to_string())),
    });
    checked.map_err(|error| ConfigError(without_quotations(&error.0)))
}

/// Returns whether a build failed on Workload Identity Federation. A configured key is searched for that type, because
/// only the error about Application Default Credentials names it.
fn is_external_account(builder: &GoogleCloudStorageBuilder, error: &object_store::Error) -> bool {
    let key = builder.get_config_value(&GoogleConfigKey::ServiceAccountKey);
    key.unwrap_or_else(|| error.to_string()).contains(EXTERNAL_ACCOUNT)
}

/// Hides all between the first and the last quotation mark of a message. A parser quotes the JSON string that it did
/// not expect, and a key that was given as a path is full of such strings.
fn without_quotations(message: &str) -> String {
    match (message.split_once('"'), message.rsplit_once('"')) {
        (Some((before, _)), Some((_, after))) => format!("{before}[hidden]{after}"),
        _ => message.to_owned(),
    }
}

fn builder(settings: &Gcs) -> Result<GoogleCloudStorageBuilder, ConfigError> {
    let mut builder = GoogleCloudStorageBuilder::new()
        .with_http_connector(Connector(None))
        // Batches use the JSON API, which a compatible endpoint may lack. All other requests use the XML API.
        .with_disable_bulk_delete(true)
        .with_bucket_name(&settings.bucket);
    if let Some(endpoint) = &settings.endpoint {
        builder = builder.with_base_url(endpoint_url("GCS", endpoint)?.as_str().trim_end_matches('/'));
    }

    Ok(match (&settings.credentials_json, &settings.credentials_path, settings.uses_default_credentials) {
        (Some(json), None, None | Some(false)) => builder.with_service_account_key(json.expose()),
        (None, Some(path), None | Some(false)) => {
            let key = std::fs::read(path)
                .and_then(|bytes| Ok(base::text::decode(&bytes)?))
                .map_err(|error| ConfigError(format!("cannot read {path}: {error}")))?;
            builder.with_service_account_key(key)
        }
        (None, None, Some(false)) => builder.with_bearer_token("").with_skip_signature(true),
        (None, None, _) => match variables().remove("GOOGLE_APPLICATION_CREDENTIALS") {
            Some(path) => builder.with_application_credentials(path),
            None => builder,
        },
        _ => return Err(ConfigError("set only one of gcs.credentials.json, .path and .default".to_owned())),
    })
}
