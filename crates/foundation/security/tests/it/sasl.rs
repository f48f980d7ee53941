use base::time::WallTime;
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD as BASE64, Engine};
use ring::signature::{Ed25519KeyPair, KeyPair};
use security::sasl::jwt::Validator;
use security::sasl::scram::{Credential, Hash};
use security::sasl::{ClientCredentials, ClientExchange, CredentialStore, Login, Mechanism, Server};
use security::{Principal, Result, secrets_match};
use serde_json::{Value, json};
use testkit::Random;

use crate::{NOWHERE, assert_fails, settings};

const NOW: WallTime = WallTime(1_000_000);

pub struct Users;

impl CredentialStore for Users {
    fn scram(&self, user: &str, hash: Hash) -> Option<Credential> {
        (user == "a,=b").then(|| Credential::from_password(hash, "pässword", b"salt", 4096))
    }

    fn delegation_token(&self, id: &str) -> Option<(Login, Vec<u8>)> {
        Some((Login::delegated(Principal::user("owner"), WallTime(id.parse().ok()?)), b"hmac".to_vec()))
    }
}

fn server(more: &str) -> Result<Server> {
    let users = format!(
        "listener.name.l.plain.sasl.jaas.config={} required user_a=hunter2;",
        Mechanism::Plain.login_module()
    );
    Server::load(
        &settings(&format!(
            "sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,OAUTHBEARER\nsasl.oauthbearer.allow.unsigned=true\n{users}\n{more}"
        )),
        "L",
        NOWHERE,
    )
}

/// `tamper` may change each of the server's messages.
fn scram(options: &str, tamper: impl Fn(String) -> String) -> Result<String> {
    let own = settings(&format!(
        "sasl.mechanism=SCRAM-SHA-256\nsasl.jaas.config={} required {options};",
        Mechanism::Scram(Hash::Sha256).login_module()
    ));
    let (server, ClientCredentials::Scram(password)) = (server("")?, ClientCredentials::load(&own, NOWHERE)?)
    else {
        panic!("another mechanism")
    };
    let (mut exchange, (mut client, mut message)) =
        (server.start("SCRAM-SHA-256").unwrap(), ClientExchange::scram(&password));
    loop {
        let (response, login) = exchange.step(&server, &message, &Users, NOW)?;
        match client.step(tamper(String::from_utf8(response).unwrap()).as_bytes())? {
            Some(next) => message = next,
            None => return Ok(login.unwrap().principal.name),
        }
    }
}

/// CVE-2024-56128.
#[test]
fn scram_checks_the_password_the_nonce_and_the_server() {
    let right = "username='a,=b' password=pässword";
    assert_eq!(scram(right, |same| same).unwrap(), "a,=b");
    assert_fails(scram("username='a,=b' password=hunter2", |same| same), "wrong password");
    assert_fails(scram("username=c password=hunter2", |same| same), "has no SCRAM-SHA-256 credential");
    assert_fails(scram(right, |text| text.replace(",s=", "x,s=")), "wrong SCRAM nonce");
    assert_fails(scram(right, |text| text.replace("i=4096", "i=1")), "iteration count");
    assert_fails(scram(right, |text| text.replacen("v=", "v=A", 1)), "could not prove");
}

#[test]
fn a_delegation_token_logs_in_as_its_owner_until_it_expires() {
    let token = |id| format!("username={id} password='{}' tokenauth=true", BASE64_STANDARD.encode("hmac"));
    assert_eq!(scram(&token(NOW.0), |same| same).unwrap(), "owner");
    assert_fails(scram(&token(NOW.0 - 1), |same| same), "has expired");
}

fn unsigned(header: &Value, claims: &Value) -> String {
    format!("{}.{}", BASE64.encode(header.to_string()), BASE64.encode(claims.to_string()))
}

fn first_messages(requested: &str) -> [(&'static str, String); 3] {
    let token = unsigned(&json!({"alg": "none"}), &json!({"sub": "a", "exp": 2000}));
    [
        ("PLAIN", format!("{requested}\0a\0hunter2")),
        ("OAUTHBEARER", format!("n,a={requested},\x01auth=Bearer {token}.\x01\x01")),
        ("SCRAM-SHA-256", format!("n,a={requested},n=a,r=x")),
    ]
}

/// CVE-2017-12610.
#[test]
fn a_client_cannot_request_another_identity() {
    let server = server("").unwrap();
    for ((mechanism, own), (_, other)) in first_messages("a").into_iter().zip(first_messages("admin")) {
        let (_, login) = server.start(mechanism).unwrap().step(&server, own.as_bytes(), &Users, NOW).unwrap();
        assert_eq!(
            login.map(|login| login.principal),
            (!mechanism.starts_with("SCRAM")).then(|| Principal::user("a"))
        );
        let mut exchange = server.start(mechanism).unwrap();
        assert_fails(
            exchange
                .step(&server, other.as_bytes(), &Users, NOW)
                .and_then(|_| exchange.step(&server, &[1], &Users, NOW)),
            "another authorization id",
        );
    }
}

#[test]
fn mutated_messages_do_not_panic_or_log_in_without_the_password() {
    let (server, mut random) = (server("").unwrap(), Random::seeded());
    for (mechanism, sample) in first_messages("a").iter().cycle().take(9000) {
        let mut exchange = server.start(mechanism).unwrap();
        for message in [random.mutated(&[sample]), random.mutated(&["c=biws,r=x,p=AAAA"])] {
            let is_logged_in = matches!(exchange.step(&server, &message, &Users, NOW), Ok((_, Some(_))));
            assert!(
                !is_logged_in || *mechanism == "OAUTHBEARER" || message.ends_with(b"\0a\0hunter2"),
                "{message:?}"
            );
        }
    }
}

/// CVE-2021-38153. This shows that whole secrets are compared; the timing is that of `subtle`.
#[test]
fn only_equal_secrets_match() {
    assert_eq!(
        ["abc", "ab", "abcd", "abd", ""].map(|other| secrets_match(b"abc", other.as_bytes())),
        [true, false, false, false, false]
    );
}

/// CVE-2023-25194, CVE-2025-27818, CVE-2025-27819.
#[test]
fn unknown_login_modules_and_handlers_are_refused() {
    let jndi =
        "sasl.jaas.config=com.sun.security.auth.module.JndiLoginModule required username=a password=hunter2;";
    assert_fails(
        ClientCredentials::load(&settings(&format!("sasl.mechanism=PLAIN\n{jndi}")), NOWHERE),
        "JndiLoginModule is not supported",
    );
    assert_fails(
        server(&format!("listener.name.l.scram-sha-256.{jndi}")),
        "JndiLoginModule is not supported",
    );
    assert_fails(
        server(
            "listener.name.l.plain.sasl.server.callback.handler.class=com.acme.PlainServerCallbackHandler",
        ),
        "a Java class",
    );
}

/// CVE-2026-33557, CVE-2026-110985, CVE-2026-110952.
#[test]
fn tokens_need_keys_an_issuer_and_an_audience() {
    let mut given = settings("");
    for name in ["jwks.endpoint.url", "expected.audience", "expected.issuer"]
        .map(|name| format!("sasl.oauthbearer.{name}"))
    {
        assert_fails(Validator::new(&given, None), &name);
        given.set(&name, "x");
    }
    let (validator, key) =
        (Validator::new(&given, None).unwrap(), Ed25519KeyPair::from_seed_unchecked(&[7; 32]).unwrap());
    validator
        .set_keys(
            json!({"keys": [{"kty": "OKP", "kid": "1", "x": BASE64.encode(key.public_key())}]})
                .to_string()
                .as_bytes(),
        )
        .unwrap();
    let token = |name: &str, value: Value| {
        let mut fields = json!({"alg": "EdDSA", "kid": "1", "sub": "a", "iss": "x", "aud": ["y", "x"], "iat": 900, "exp": 1100});
        fields[name] = value;
        let message = unsigned(&fields, &fields);
        format!("{message}.{}", BASE64.encode(key.sign(message.as_bytes())))
    };
    assert_eq!(
        validator.validate(&token("sub", json!("b")), NOW).unwrap().expires,
        Some(WallTime(1_100_000))
    );
    assert!(!validator.needs_keys(Default::default()));
    for (name, value, expected) in [
        ("alg", json!("none"), "signature"),
        ("alg", json!("HS256"), "signature"),
        ("kid", json!("2"), "fetched again"),
        ("iss", json!("y"), "issuer"),
        ("aud", json!("y"), "audience"),
        ("exp", json!(960), "expired"),
        ("exp", json!(null), "no exp"),
        ("iat", json!(null), "no iat"),
        ("nbf", json!(1040), "not yet valid"),
        ("sub", json!(""), "no sub"),
    ] {
        assert_fails(validator.validate(&token(name, value), NOW), expected);
    }
    assert!(validator.needs_keys(Default::default()));
    let (forged, signed) = (token("sub", json!("admin")), token("sub", json!("a")));
    assert_fails(
        validator.validate(
            &[forged.rsplit_once('.').unwrap().0, signed.rsplit_once('.').unwrap().1].join("."),
            NOW,
        ),
        "signature",
    );
}
