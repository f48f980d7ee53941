//! The login to the cluster: a password, an API key, or AWS Signature Version 4.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use connect::{Config, Error, Result};
use http_server::RequestBuilder;
use http_server::header::{AUTHORIZATION, HeaderValue};
use object_store::aws::AwsCredential;
use service_runtime::object_stores::AccessKey;

pub(super) enum Login {
    None,
    Header(HeaderValue),
    Aws { credential: AwsCredential, region: String, service: String },
}

impl Login {
    /// Reads the login. Refuses a combination of settings in which some would be ignored.
    pub(super) fn of(config: &Config) -> Result<Self> {
        let given = |name| config.optional(name).filter(|value| !value.is_empty());
        let [id, secret, token] = ["aws.access_key_id", "aws.secret_access_key", "aws.session_token"]
            .map(|name| config.string(name));
        let access_key =
            AccessKey::parse(id, secret, token).map_err(|error| Error::config(error.to_string()))?;

        let (kind, login) = match (given("connection.username"), given("api.key.value"), access_key) {
            (None, None, None) => ("NONE", Self::None),
            (Some(user), None, None) => {
                let pair = format!("{user}:{}", config.string("connection.password"));
                ("BASIC", Self::header(&format!("Basic {}", STANDARD.encode(pair)))?)
            }
            (None, Some(key), None) => {
                // A key with a colon is `id:secret`. Any other key is taken to be in Base64 already.
                let encoded = if key.contains(':') { STANDARD.encode(key) } else { key.to_owned() };
                ("API_KEY", Self::header(&format!("ApiKey {encoded}"))?)
            }
            (None, None, Some(key)) => {
                let is_name =
                    |name: &&str| name.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '-');
                let region = given("aws.region").filter(is_name);
                let region =
                    region.ok_or_else(|| Error::config("aws.access_key_id needs a valid aws.region"))?;
                let service = config.string("aws.service.name").to_owned();
                ("AWS", Self::Aws { credential: key.into(), region: region.to_owned(), service })
            }
            _ => {
                return Err(Error::config(
                    "set only one of connection.username, api.key.value and aws.access_key_id",
                ));
            }
        };

        if kind != "AWS" && given("aws.region").is_some() {
            return Err(Error::config("aws.region needs aws.access_key_id and aws.secret_access_key"));
        }
        match given("auth.type").filter(|wanted| !wanted.eq_ignore_ascii_case(kind)) {
            Some(wanted) => Err(Error::config(format!(
                "auth.type={wanted} does not match the credentials: BASIC needs connection.username, API_KEY needs \
                 api.key.value, and AWS needs aws.access_key_id"
            ))),
            None => Ok(login),
        }
    }

    fn header(value: &str) -> Result<Self> {
        let mut value =
            HeaderValue::from_str(value).map_err(|_| Error::config("api.key.value is not valid"))?;
        value.set_sensitive(true);
        Ok(Self::Header(value))
    }

    /// Adds the login's headers to a complete request.
    pub(super) fn authorize(&self, request: RequestBuilder) -> Result<RequestBuilder> {
        match self {
            Self::None => Ok(request),
            Self::Header(value) => {
                Ok(request.headers([(AUTHORIZATION, value.clone())].into_iter().collect()))
            }
            Self::Aws { credential, region, service } => {
                crate::common::aws::sign(request, credential, service, region)
            }
        }
    }
}
