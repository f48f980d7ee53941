//! Amazon MSK's IAM token: a URL that is presigned with Signature Version 4, in base64.
//!
//! `object_store` presigns only with S3's unsigned payload, which MSK rejects.

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use object_store::aws::AwsCredential;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use ring::{digest, hmac};

const ALGORITHM: &str = "AWS4-HMAC-SHA256";
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// Returns the region in an address such as `b-1.orders.abc123.c2.kafka.eu-west-1.amazonaws.com:9098`.
pub(super) fn region_of(address: &str) -> Option<String> {
    Some(address.split_once(".amazonaws.com")?.0.rsplit_once('.')?.1.to_owned())
}

/// Returns a token that is valid for 15 minutes.
pub(super) fn token(keys: &AwsCredential, region: &str, now: jiff::Timestamp) -> String {
    let hash = |text: &str| hex::encode(digest::digest(&digest::SHA256, text.as_bytes()));
    let host = format!("kafka.{region}.amazonaws.com");
    let time = now.strftime("%Y%m%dT%H%M%SZ").to_string();
    let scope = format!("{}/{region}/kafka-cluster/aws4_request", &time[..8]);
    let credential = format!("{}/{scope}", keys.key_id);

    // Signature Version 4 requires the parameters in the order of their names.
    let parameters = [
        ("Action", Some("kafka-cluster:Connect")),
        ("X-Amz-Algorithm", Some(ALGORITHM)),
        ("X-Amz-Credential", Some(&credential)),
        ("X-Amz-Date", Some(&time)),
        ("X-Amz-Expires", Some("900")),
        ("X-Amz-Security-Token", keys.token.as_deref()),
        ("X-Amz-SignedHeaders", Some("host")),
    ];
    let parameters = parameters
        .into_iter()
        .filter_map(|(name, value)| Some(format!("{name}={}", utf8_percent_encode(value?, RESERVED))));
    let query = parameters.collect::<Vec<_>>().join("&");

    // The canonical request: method, path, query, headers, the names of the signed headers, and the hash of the empty
    // body.
    let request = format!("GET\n/\n{query}\nhost:{host}\n\nhost\n{}", hash(""));
    let signed = format!("{ALGORITHM}\n{time}\n{scope}\n{}", hash(&request));
    let sign = |key: Vec<u8>, text: &str| {
        hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), text.as_bytes()).as_ref().to_vec()
    };

    // The signing key is derived from the secret by signing each part of the scope in turn. The last step signs the
    // request.
    let signature =
        scope.split('/').chain([signed.as_str()]).fold(format!("AWS4{}", keys.secret_key).into_bytes(), sign);

    BASE64_URL_SAFE_NO_PAD.encode(format!(
        "https://{host}/?{query}&X-Amz-Signature={}&User-Agent=ottla",
        hex::encode(signature)
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The signatures are those of `aws-msk-iam-sasl-signer-python` for the same keys and time.
    #[test]
    fn the_signature_is_that_of_the_aws_signer() {
        let region = region_of("b-1.orders.abc123.c2.kafka.eu-west-1.amazonaws.com:9098").unwrap();
        for (session, signature) in [
            (None, "d11789ba1992938973f1e97c2999d2d2dac3fd8ca2da4af4adef5717b8b3c8d6"),
            (Some("a/b+c= d"), "ea841c14f4fa107890766ce622f65a89c9abdc7bc8d7a042d8442727d93355c0"),
        ] {
            let keys = AwsCredential {
                key_id: "AKIDEXAMPLE".to_owned(),
                secret_key: "example-secret".to_owned(),
                token: session.map(str::to_owned),
            };
            let token = token(&keys, &region, "2026-01-02T03:04:05Z".parse().unwrap());
            let url = String::from_utf8(BASE64_URL_SAFE_NO_PAD.decode(token).unwrap()).unwrap();
            assert!(
                url.starts_with("https://kafka.eu-west-1.amazonaws.com/?Action=kafka-cluster%3AConnect&"),
                "{url}"
            );
            assert!(url.contains(&format!("&X-Amz-Signature={signature}&")), "{url}");
        }
    }
}
