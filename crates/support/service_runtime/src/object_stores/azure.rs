//! Azure Blob Storage.

use base::config::kinds::Password;
use base::config::tiered_storage::Azure;
use object_store::azure::{AzureConfigKey, MicrosoftAzureBuilder};

use super::{ConfigError, Connector, endpoint_url};

fn invalid(why: &str) -> ConfigError {
    ConfigError(why.to_owned())
}

/// Returns a builder for a container.
///
/// # Errors
/// If the endpoint or the connection string is invalid, the account is missing, or several kinds of credentials are
/// set.
pub fn azure(settings: &Azure) -> Result<MicrosoftAzureBuilder, ConfigError> {
    let settings = without_connection_string(settings.clone())?;
    let mut builder = match (&settings.key, &settings.sas_token) {
        (Some(key), None) => MicrosoftAzureBuilder::new().with_access_key(key.expose()),
        (None, Some(token)) => {
            MicrosoftAzureBuilder::new().with_config(AzureConfigKey::SasKey, token.expose())
        }

        // Without a key or a token, the credentials come from the environment.
        (None, None) => MicrosoftAzureBuilder::from_env().with_use_emulator(false),
        _ => return Err(invalid("set either an Azure account key or a SAS token")),
    };

    // The account's name is needed only for the default URL and for signing with a key.
    let is_optional = settings.endpoint.is_some() && settings.key.is_none();
    let account = settings
        .account
        .or(is_optional.then(String::new))
        .ok_or_else(|| invalid("the Azure account name is not set"))?;
    if !account.bytes().all(|byte| byte.is_ascii_alphanumeric()) {
        return Err(invalid("an Azure account name has only letters and digits"));
    }

    if let Some(endpoint) = &settings.endpoint {
        builder =
            builder.with_endpoint(endpoint_url("Azure", endpoint)?.as_str().trim_end_matches('/').to_owned());
    }

    // `Connector(None)` selects the default HTTP client for object stores.
    Ok(builder
        .with_http_connector(Connector(None))
        .with_account(account)
        .with_container_name(settings.container))
}

/// Replaces a connection string by its parts. Errors quote no part, because a malformed part can be the key.
fn without_connection_string(mut settings: Azure) -> Result<Azure, ConfigError> {
    let Some(text) = settings.connection_string.take() else { return Ok(settings) };
    if !matches!(settings, Azure { account: None, key: None, sas_token: None, endpoint: None, .. }) {
        return Err(invalid(
            "an Azure connection string cannot be combined with an account, key, token or endpoint",
        ));
    }

    let (mut protocol, mut suffix) = ("https", "core.windows.net");
    for part in text.expose().split(';').map(str::trim).filter(|part| !part.is_empty()) {
        let (name, value) = part.split_once('=').unwrap_or_default();
        match &*name.to_ascii_lowercase() {
            "accountname" => settings.account = Some(value.to_owned()),
            "accountkey" => settings.key = Some(Password::new(value)),
            "sharedaccesssignature" => settings.sas_token = Some(Password::new(value)),
            "blobendpoint" => settings.endpoint = Some(value.to_owned()),
            "defaultendpointsprotocol" => protocol = value,
            "endpointsuffix" => suffix = value,
            "queueendpoint" | "tableendpoint" | "fileendpoint" => {}
            _ => {
                return Err(invalid(
                    "the Azure connection string has an unsupported part: use AccountName, AccountKey, SharedAccessSignature and BlobEndpoint",
                ));
            }
        }
    }

    if settings.key.is_none() && settings.sas_token.is_none() {
        return Err(invalid("the Azure connection string needs AccountKey or SharedAccessSignature"));
    }
    if let (None, Some(account)) = (&settings.endpoint, &settings.account) {
        settings.endpoint = Some(format!("{protocol}://{account}.blob.{suffix}"));
    }
    Ok(settings)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_string_names_the_endpoint_or_is_refused_without_its_key() {
        for (text, expected) in [
            (
                "AccountName=a;AccountKey=c2VjcmV0YQ==;EndpointSuffix=example.test;",
                "https://a.blob.example.test",
            ),
            (
                "blobendpoint=http://127.0.0.1:1/a/; SharedAccessSignature=sv=1&sig=c2Vj",
                "http://127.0.0.1:1/a",
            ),
            ("AccountName=a;c2VjcmV0YQ==", "unsupported part"),
            ("AccountName=a", "needs AccountKey"),
            ("AccountKey=c2Vj", "name is not set"),
            ("AccountName=a.test/;AccountKey=c2Vj", "letters and digits"),
        ] {
            let mut settings = Azure::default();
            settings.connection_string = Some(Password::new(text));
            let found = azure(&settings)
                .map_or_else(|error| error.0, |own| own.get_config_value(&AzureConfigKey::Endpoint).unwrap());
            assert!(found.contains(expected) && !found.contains("c2Vj"), "{text}: {found}");
        }
    }
}
