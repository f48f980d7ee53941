//! Requests with AWS Signature Version 4, and the credentials of an assumed role.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use connect::{Error, Result, async_trait};
use http_server::{Client, RequestBuilder, describe, encode_segment};
use object_store::CredentialProvider;
use object_store::aws::{
    AmazonS3Builder, AmazonS3ConfigKey, AwsAuthorizer, AwsCredential, AwsCredentialProvider,
};
use object_store::client::HttpRequest;
use tokio::sync::Mutex;

const TIMEOUT: Duration = Duration::from_secs(30);
const RESPONSE_MAX: usize = 1 << 20;
const DEFAULT_REGION: &str = "us-east-1";

#[derive(Debug)]
pub(crate) struct Signer {
    credentials: AwsCredentialProvider,
    service: String,
    region: String,
}

impl Signer {
    /// Signs for another service with the credentials and the region that an S3 client would have.
    pub(crate) fn new(s3: AmazonS3Builder, service: &str) -> Result<Self> {
        let region =
            s3.get_config_value(&AmazonS3ConfigKey::Region).unwrap_or_else(|| DEFAULT_REGION.to_owned());
        for name in [&region, service] {
            if !name.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '-') {
                return Err(Error::config(format!("{name:?} is not the name of an AWS region or service")));
            }
        }
        let s3 = s3.build().map_err(|error| Error::config(error.to_string()))?;
        Ok(Self { credentials: s3.credentials().clone(), service: service.to_owned(), region })
    }

    pub(crate) async fn sign(&self, request: RequestBuilder) -> Result<RequestBuilder> {
        let credential = self.credentials.get_credential().await;
        let credential =
            credential.map_err(|error| Error::retriable(format!("no AWS credentials: {error}")))?;
        sign(request, &credential, &self.service, &self.region)
    }
}

/// Signs a complete request.
pub(crate) fn sign(
    request: RequestBuilder,
    credential: &AwsCredential,
    service: &str,
    region: &str,
) -> Result<RequestBuilder> {
    let failed = |cause: &dyn std::fmt::Display| Error::fatal(format!("cannot sign a request: {cause}"));
    let (client, request) = request.build_split();
    let mut request = request.map_err(|error| failed(&describe(error)))?;

    // The authorizer signs only `object_store`'s type of request, so a copy is signed, and its headers are taken over.
    let body = request.body().and_then(|body| body.as_bytes()).unwrap_or_default();
    let mut signed = HttpRequest::new(body.to_vec().into());
    *signed.uri_mut() = request.url().as_str().parse().map_err(|error| failed(&error))?;
    *signed.method_mut() = request.method().clone();
    *signed.headers_mut() = request.headers().clone();
    AwsAuthorizer::new(credential, service, region)
        .try_authorize(&mut signed, None)
        .map_err(|error| failed(&error))?;

    *request.headers_mut() = signed.into_parts().0.headers;
    Ok(RequestBuilder::from_parts(client, request))
}

/// An IAM role to assume. An empty string means that the setting is unset.
pub(crate) struct Role<'a> {
    pub(crate) arn: &'a str,
    pub(crate) session: &'a str,
    pub(crate) external_id: &'a str,
    pub(crate) endpoint: &'a str,
    pub(crate) seconds: u64,
}

impl Role<'_> {
    /// Replaces the builder's credentials with those of the role, if there is one. `client` sends the requests to AWS
    /// STS, and is the shared client if it is `None`.
    pub(crate) fn assume(&self, s3: AmazonS3Builder, client: Option<Client>) -> Result<AmazonS3Builder> {
        if self.arn.is_empty() {
            return Ok(s3);
        }

        let mut signer = Signer::new(s3.clone(), "sts")?;
        let variables = ["AWS_ENDPOINT_URL_STS", "AWS_ENDPOINT_URL"].into_iter().flat_map(std::env::var);
        let endpoint =
            match std::iter::once(self.endpoint.to_owned()).chain(variables).find(|url| !url.is_empty()) {
                Some(url) if url.contains("://") => url,
                Some(host) => format!("https://{host}"),
                None => format!("https://sts.{}.amazonaws.com", signer.region),
            };
        // The global endpoint expects a signature for `us-east-1`, whatever the bucket's region is.
        if endpoint.trim_end_matches('/') == "https://sts.amazonaws.com" {
            DEFAULT_REGION.clone_into(&mut signer.region);
        }

        let mut form = format!("Action=AssumeRole&Version=2011-06-15&DurationSeconds={}", self.seconds);
        let session = if self.session.is_empty() { "ottla" } else { self.session };
        for (name, value) in
            [("RoleArn", self.arn), ("RoleSessionName", session), ("ExternalId", self.external_id)]
        {
            if !value.is_empty() {
                form += &format!("&{name}={}", encode_segment(value));
            }
        }

        let client = client
            .map_or_else(service_runtime::object_stores::http_client, Ok)
            .map_err(super::object_storage::unusable)?;

        // The credentials last `seconds`, and are renewed after half of that time.
        let renewal = Duration::from_secs(self.seconds / 2);
        Ok(s3.with_credentials(Arc::new(AssumedRole {
            client,
            signer,
            endpoint,
            form,
            renewal,
            cached: Mutex::default(),
        })))
    }
}

/// Provides the credentials of a role, which it requests from STS and caches.
#[derive(Debug)]
struct AssumedRole {
    client: Client,
    signer: Signer,
    endpoint: String,
    /// The body of the `AssumeRole` request.
    form: String,
    /// The age at which credentials are replaced.
    renewal: Duration,
    cached: Mutex<Option<(SystemTime, Arc<AwsCredential>)>>,
}

impl AssumedRole {
    async fn request(&self) -> Result<AwsCredential> {
        let request =
            self.client.post(&self.endpoint).header("content-type", "application/x-www-form-urlencoded");
        let request = self.signer.sign(request.body(self.form.clone()).timeout(TIMEOUT)).await?;
        let (status, body) = super::http::fetch(request, RESPONSE_MAX).await?;

        let xml = String::from_utf8_lossy(&body);
        let text = |name: &str| {
            let text = xml.split_once(&format!("<{name}>"))?.1.split_once('<')?.0.trim();
            (!text.contains(char::is_control)).then(|| text.to_owned())
        };
        match ["AccessKeyId", "SecretAccessKey", "SessionToken"].map(text) {
            [Some(key_id), Some(secret_key), token @ Some(_)] if status.is_success() => {
                Ok(AwsCredential { key_id, secret_key, token })
            }
            _ => {
                let message =
                    format!("cannot assume the role: {status}: {:.500}", text("Message").unwrap_or_default());
                let is_transient = status.is_server_error()
                    || text("Code").is_some_and(|code| code.starts_with("Throttling"));
                Err(if is_transient { Error::retriable(message) } else { Error::fatal(message) })
            }
        }
    }
}

#[async_trait]
impl CredentialProvider for AssumedRole {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let mut cached = self.cached.lock().await;
        if let Some((obtained, credential)) = &*cached
            && obtained.elapsed().is_ok_and(|age| age < self.renewal)
        {
            return Ok(credential.clone());
        }

        match self.request().await {
            Ok(credential) => Ok(cached.insert((SystemTime::now(), credential.into())).1.clone()),
            Err(error) if error.is_retriable() => {
                Err(object_store::Error::Generic { store: "STS", source: error.into() })
            }
            Err(error) => Err(object_store::Error::PermissionDenied {
                path: self.endpoint.clone(),
                source: error.into(),
            }),
        }
    }
}
