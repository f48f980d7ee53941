//! A setting that needs an absent Cargo feature is an error that names the feature.
#![cfg(not(any(feature = "kerberos", feature = "oauth", feature = "pkcs12")))]

use client::{ClientOptions, Secured};

#[tokio::test]
async fn a_setting_names_the_feature_that_it_needs() {
    let directory = std::path::Path::new(env!("CARGO_TARGET_TMPDIR"));
    let (store, key) = (directory.join("store.p12"), directory.join("encrypted.pem"));
    std::fs::write(&store, [0x30, 0x82, 0, 3, 2, 1, 3]).unwrap();
    std::fs::write(
        &key,
        "-----BEGIN ENCRYPTED PRIVATE KEY-----\nAAAA\n-----END ENCRYPTED PRIVATE KEY-----\n",
    )
    .unwrap();
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let (sasl, tls) = ("security.protocol=SASL_PLAINTEXT", "security.protocol=SSL");
    let oauth = format!(
        "sasl.mechanism=OAUTHBEARER\nsasl.oauthbearer.token.endpoint.url=http://{address}/token\n\
         sasl.oauthbearer.client.id=a\nsasl.oauthbearer.client.secret=b"
    );
    for (protocol, settings, feature) in [
        (sasl, "sasl.mechanism=GSSAPI".to_owned(), "kerberos"),
        (sasl, oauth, "oauth"),
        (tls, format!("ssl.truststore.location={}", store.display()), "pkcs12"),
        (tls, format!("ssl.keystore.location={}\nssl.key.password=a", key.display()), "pkcs12"),
    ] {
        let mut options = Secured::from(ClientOptions::new(&address));
        for (name, value) in settings.lines().chain([protocol]).filter_map(|line| line.split_once('=')) {
            assert!(options.set(name, value).unwrap(), "{name}");
        }
        let error = options.admin().await.unwrap_err().to_string();
        assert!(error.contains(&format!("needs the Cargo feature `{feature}`")), "{settings}: {error}");
    }
}
