//! The settings of Google Cloud Storage and Azure Blob Storage.

use super::{Backend, ConfigError, Password, UnreadSettings};

pub(super) const GCS_BUCKET: &str = "storage.gcs.bucket.name";
pub(super) const AZURE_CONTAINER: &str = "storage.azure.container.name";

/// The connection settings of a bucket of Google Cloud Storage.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct Gcs {
    /// The bucket's name.
    pub bucket: String,
    /// The URL of another server than Google's public one.
    pub endpoint: Option<String>,
    /// The text of a service account's key file.
    pub credentials_json: Option<Password>,
    /// The path of a service account's key file.
    pub credentials_path: Option<String>,
    /// Whether to use Application Default Credentials, which is the default if no credentials are set. With `false`
    /// and no other credentials, requests are anonymous.
    pub uses_default_credentials: Option<bool>,
}

/// The connection settings of a container of Azure Blob Storage. Without credentials, those of the `AZURE_*` variables or the
/// managed identity apply.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct Azure {
    /// The container's name.
    pub container: String,
    /// The storage account's name.
    pub account: Option<String>,
    /// The account's key.
    pub key: Option<Password>,
    /// A shared access signature.
    pub sas_token: Option<Password>,
    /// The account's URL, if it is not in Azure's public cloud.
    pub endpoint: Option<String>,
    /// A connection string, which replaces the account, its credentials and its URL.
    pub connection_string: Option<Password>,
}

pub(super) fn gcs(store: &mut UnreadSettings<'_>) -> Result<Backend, ConfigError> {
    Ok(Backend::Gcs(Box::new(Gcs {
        bucket: store.required(GCS_BUCKET)?,
        endpoint: store.text("storage.gcs.endpoint.url"),
        credentials_json: store.text("storage.gcs.credentials.json").map(Password::new),
        credentials_path: store.text("storage.gcs.credentials.path"),
        uses_default_credentials: store.boolean("storage.gcs.credentials.default")?,
    })))
}

pub(super) fn azure(store: &mut UnreadSettings<'_>) -> Result<Backend, ConfigError> {
    Ok(Backend::Azure(Box::new(Azure {
        container: store.required(AZURE_CONTAINER)?,
        account: store.text("storage.azure.account.name"),
        key: store.text("storage.azure.account.key").map(Password::new),
        sas_token: store.text("storage.azure.sas.token").map(Password::new),
        endpoint: store.text("storage.azure.endpoint.url"),
        connection_string: store.text("storage.azure.connection.string").map(Password::new),
    })))
}
