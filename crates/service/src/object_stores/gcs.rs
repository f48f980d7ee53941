//! Google Cloud Storage.

use base::config::remote::Gcs;
use object_store::gcp::GoogleCloudStorageBuilder;

use super::{ConfigError, Connector, endpoint_url, variables};

/// Returns a builder for a bucket.
///
/// # Errors
/// An invalid endpoint, an unreadable key file, or several kinds of credentials.
pub fn gcs(settings: &Gcs) -> Result<GoogleCloudStorageBuilder, ConfigError> {
    let mut builder = GoogleCloudStorageBuilder::new()
        .with_http_connector(Connector(None))
        .with_bucket_name(&settings.bucket);
    if let Some(endpoint) = &settings.endpoint {
        builder = builder.with_base_url(endpoint_url("GCS", endpoint)?.as_str().trim_end_matches('/'));
    }
    Ok(match (&settings.credentials_json, &settings.credentials_path, settings.uses_default_credentials) {
        (Some(json), None, None | Some(false)) => builder.with_service_account_key(json.expose()),
        (None, Some(path), None | Some(false)) => {
            let bytes =
                std::fs::read(path).map_err(|error| ConfigError(format!("cannot read {path}: {error}")))?;
            builder.with_service_account_key(base::text::decode(&bytes))
        }
        (None, None, Some(false)) => builder.with_bearer_token("").with_skip_signature(true),
        (None, None, _) => match variables().remove("GOOGLE_APPLICATION_CREDENTIALS") {
            Some(path) => builder.with_application_credentials(path),
            None => builder,
        },
        _ => return Err(ConfigError("set only one of gcs.credentials.json, .path and .default".to_owned())),
    })
}
