//! An S3 bucket, through the client that the connectors use.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use base::config::tiered_storage::S3;
use object_store::ObjectStore;
use object_store::aws::AmazonS3Builder;
use service_runtime::object_stores::{AccessKey, ConfigError, S3Options, s3_endpoint_variable};

use super::{Integrity, built, retry};

/// A bucket with two clients. Object Lock requires a checksum header, and some S3-compatible stores refuse that
/// header. So after a write is refused as invalid, the next requests use the other client.
pub(super) struct Bucket {
    with_checksum: Arc<dyn ObjectStore>,
    without_checksum: Arc<dyn ObjectStore>,
    omits_checksum: AtomicBool,
    integrity: Integrity,
}

impl Bucket {
    pub(super) fn open(settings: &S3, integrity: Integrity) -> Result<Self, String> {
        let skips_hash = integrity == Integrity::CheckedByReader;
        let client = |omits_checksum| {
            let mut builder = builder(settings, omits_checksum);
            if skips_hash && omits_checksum {
                builder = builder.map(|builder| builder.with_unsigned_payload(true));
            }
            built(builder.map(AmazonS3Builder::build))
        };
        Ok(Self {
            with_checksum: client(false)?,
            without_checksum: client(true)?,
            omits_checksum: AtomicBool::new(skips_hash),
            integrity,
        })
    }

    /// Returns the client for the next request.
    pub(super) fn client(&self) -> Arc<dyn ObjectStore> {
        if self.omits_checksum.load(Relaxed) {
            self.without_checksum.clone()
        } else {
            self.with_checksum.clone()
        }
    }

    /// Switches to the other client if the checksum header may have caused the failure. `object_store` has the HTTP
    /// status only in the text of its error.
    pub(super) fn on_failed_write(&self, client: &Arc<dyn ObjectStore>, cause: &str) {
        // A bucket policy may forbid unsigned payloads.
        let may_need_hash = self.integrity == Integrity::CheckedByReader && cause.contains("403 Forbidden");
        if may_need_hash || cause.contains("400 Bad Request") || cause.contains("501 Not Implemented") {
            self.omits_checksum.store(Arc::ptr_eq(client, &self.with_checksum), Relaxed);
        }
    }
}

fn builder(settings: &S3, omits_checksum: bool) -> Result<AmazonS3Builder, ConfigError> {
    let inherited_endpoint = s3_endpoint_variable().filter(|_| settings.endpoint.is_none());
    let mut options = S3Options::new(&settings.bucket);
    options.endpoint.clone_from(&settings.endpoint);
    options.is_virtual_hosted =
        !settings.is_path_style && (settings.is_style_configured || inherited_endpoint.is_none());
    options.omits_checksum = omits_checksum;
    options.skips_unusable_profile = true;
    if let Some((id, secret)) = &settings.keys {
        options.access_key = AccessKey::parse(id, secret.expose(), "")?;
    }

    let mut builder = options.builder()?.with_retry(retry()).with_disable_bulk_delete(true);
    if let Some(endpoint) = inherited_endpoint
        && !settings.is_path_style
        && names_bucket(&endpoint, &settings.bucket)
    {
        // object_store then adds nothing to the endpoint.
        builder = builder.with_endpoint(endpoint).with_virtual_hosted_style_request(true);
    }
    if let Some(region) = &settings.region {
        builder = builder.with_region(region);
    }
    if let Some(token) = &settings.session_token {
        builder = builder.with_token(token.expose());
    }
    Ok(builder)
}

/// Returns whether a URL has the bucket in its host or at the end of its path.
fn names_bucket(endpoint: &str, bucket: &str) -> bool {
    let address = endpoint.split_once("://").map_or(endpoint, |(_, address)| address);
    address.starts_with(&format!("{bucket}."))
        || address.trim_end_matches('/').ends_with(&format!("/{bucket}"))
}
