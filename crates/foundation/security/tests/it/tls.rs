use std::process::Command;
use std::sync::{Arc, LazyLock};

use rustls::{ClientConnection, Connection, ServerConnection};
use security::Environment;
use security::tls::{Certificate, ServerTls, Store, client_config, explain};
use testkit::Random;

use crate::{Directory, assert_fails, settings};

fn stores() -> Option<&'static Directory> {
    static STORES: LazyLock<Result<Directory, String>> = LazyLock::new(|| {
        let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap().keep();
        let output = Command::new("bash")
            .args(["-c", include_str!("stores.sh")])
            .current_dir(&directory)
            .output()
            .unwrap();
        output
            .status
            .success()
            .then_some(Directory(directory))
            .ok_or(format!("openssl and keytool: {}", String::from_utf8_lossy(&output.stderr)))
    });
    testkit::require(STORES.as_ref())
}

/// Each side is a key store with further settings. Returns the client's name.
fn handshake(files: &Directory, server: &str, client: &str, host: &'static str) -> Result<String, String> {
    let side = |text| {
        settings(&format!(
            "ssl.client.auth=required\nssl.truststore.location=ca.crt\nssl.keystore.password=hunter2\nssl.keystore.location={text}"
        ))
    };
    let tls = ServerTls::load(&side(server), files).map_err(|error| error.to_string())?;
    let client = ClientConnection::new(
        Arc::new(client_config(&side(client), files).unwrap()),
        host.try_into().unwrap(),
    )
    .unwrap();
    let mut ends = [Connection::from(client), ServerConnection::new(tls.config.clone()).unwrap().into()];
    for sender in [0, 1, 0, 1] {
        let mut bytes = Vec::new();
        while ends[sender].wants_write() {
            ends[sender].write_tls(&mut bytes).unwrap();
        }
        for mut chunk in bytes.chunks(1000) {
            ends[1 - sender].read_tls(&mut chunk).unwrap();
            ends[1 - sender].process_new_packets().map_err(|error| explain(&error))?;
        }
    }
    assert!(ends.iter().all(|end| !end.is_handshaking()));
    Ok(tls.principal(&ends[1].peer_certificates().unwrap()[0]).unwrap().name)
}

#[test]
fn every_store_format_works_and_subjects_are_spelled_as_in_java() {
    let Some(files) = stores() else { return };
    let inline = format!(
        "\nssl.keystore.key={0}\nssl.keystore.certificate.chain={0}",
        String::from_utf8(files.read("spaces.pem").unwrap()).unwrap()
    );
    for store in [
        "node.pem",
        "node.jks",
        "p12.jks",
        "legacy.p12",
        "aes256.pem",
        "des3.pem",
        "PBE-SHA1-3DES.pem",
        "utf16.pem",
        &inline,
        "node.pem\nssl.enabled.protocols=TLSv1.2,TLSv1.1",
    ] {
        assert_eq!(
            handshake(files, store, "app.pem", "localhost").as_deref(),
            Ok(r"1.2.840.113549.1.9.1=#160b6140622e6578616d706c65,CN=app,O=Acme\, Inc,C=DE"),
            "{store}"
        );
    }
}

#[test]
fn ec_keys_without_their_public_point_work() {
    let Some(files) = stores() else { return };
    let server = "no-public.pem\nssl.truststore.location=java.crt";
    assert_eq!(handshake(files, server, "java.p12", "localhost").as_deref(), Ok("CN=java"));
    let mismatched = "\nssl.key.location=no-public.key\nssl.certificate.location=app.crt";
    assert_fails(handshake(files, mismatched, "app.pem", "localhost"), "no certificate matches");
}

#[test]
fn bad_stores_name_the_cause() {
    let Some(files) = stores() else { return };
    for (store, expected) in [
        ("node.jks\nssl.keystore.password=hunter22", "password is wrong"),
        ("p12.jks\nssl.keystore.password=hunter22", "password is wrong"),
        ("node.jks\nssl.key.password=hunter22", "ssl.key.password"),
        ("aes256.pem\nssl.key.password=hunter22", "ssl.key.password"),
        ("absent", "cannot read absent"),
        ("node.crt", "no private key"),
        ("\nssl.key.location=app.key\nssl.certificate.location=node.crt", "matches its private key"),
        ("node.pem\nssl.cipher.suites=TLS_RSA_WITH_AES_128_CBC_SHA", "ssl.cipher.suites"),
        ("node.pem\nssl.provider=BCFIPS", "cannot run here"),
        ("node.pem\nssl.crl.location=x", "revocation"),
    ] {
        assert_fails(handshake(files, store, "app.pem", "localhost"), expected);
    }
}

#[test]
fn only_current_certificates_of_trusted_authorities_pass() {
    let Some(files) = stores() else { return };
    assert_eq!(handshake(files, "node.pem", "chained.pem", "localhost").unwrap(), "CN=chained");
    assert_eq!(
        handshake(files, "node.pem\nssl.truststore.location=impostor.crt", "impostor.pem", "localhost")
            .unwrap(),
        "O=ca,CN=localhost"
    );
    assert_fails(handshake(files, "node.pem", "", "localhost"), "requires a client certificate");
    // A key store that is used as a trust store does not make its issuer trusted.
    assert_fails(
        handshake(files, "node.pem\nssl.truststore.location=node.jks", "app.pem", "localhost"),
        "trusted CA",
    );
    for (store, expected) in [
        ("expired.pem", "has expired"),
        ("forged.pem", "trusted CA"),
        ("impostor.pem", "trusted CA"),
        ("by-leaf.pem", "trusted CA"),
        ("by-v3-leaf.pem", "trusted CA"),
    ] {
        assert_fails(handshake(files, "node.pem", store, "localhost"), expected);
        assert_fails(
            handshake(files, store, "app.pem\nssl.endpoint.identification.algorithm=", "localhost"),
            expected,
        );
    }
}

#[test]
fn a_p521_authority_is_refused_in_plain_words() {
    let Some(files) = stores() else { return };
    for store in ["p521-v1.pem", "p521-v3.pem", "p521-sha512.pem"] {
        let result = handshake(files, store, "app.pem\nssl.truststore.location=p521.crt", "localhost");
        assert_fails(result, "(not P-521)");
    }
}

#[test]
fn the_common_name_counts_only_without_dns_names() {
    let Some(files) = stores() else { return };
    let hosts = ["localhost", "127.0.0.1", "A.example.org", "a.b.example.org", "example.org"];
    assert_eq!(
        hosts.map(|host| handshake(files, "named.pem", "app.pem", host).is_ok()),
        [false, true, true, false, false]
    );
    assert_fails(handshake(files, "node.pem", "app.pem", "127.0.0.1"), "does not match the host 127.0.0.1");
    handshake(files, "node.pem", "app.pem\nssl.endpoint.identification.algorithm=", "127.0.0.1").unwrap();
}

#[test]
fn mutated_stores_do_not_panic() {
    let Some(files) = stores() else { return };
    let certificate = Command::new("openssl")
        .args(["x509", "-outform", "DER", "-in"])
        .arg(files.0.join("named.crt"))
        .output()
        .unwrap()
        .stdout;
    let (mut random, samples) =
        (Random::seeded(), ["node.jks", "plain.p12", "node.pem"].map(|name| files.read(name).unwrap()));
    let stores =
        (0..3000).filter(|_| Store::parse(&random.mutated(&samples), None, Some("hunter2")).is_ok()).count();
    let certificates =
        (0..3000).filter(|_| Certificate::parse(&random.mutated(&[&certificate])).is_ok()).count();
    assert!((1..3000).contains(&stores) && (1..3000).contains(&certificates), "{stores} {certificates}");
}
