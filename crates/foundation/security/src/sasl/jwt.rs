//! Validation of JSON Web Tokens against the identity provider's keys (JWKS).

use std::sync::atomic::{AtomicBool, Ordering};

use base::sync::RwLock;
use base::time::WallTime;
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use ring::signature::{self, RsaPublicKeyComponents, UnparsedPublicKey};
use serde_json::Value;

use super::Login;
use crate::jaas::Module;
use crate::{Principal, Result, Settings, misconfigured, rejected};

/// The setting that names the keys.
pub const JWKS_URL: &str = "sasl.oauthbearer.jwks.endpoint.url";
const AUDIENCE: &str = "sasl.oauthbearer.expected.audience";
const ISSUER: &str = "sasl.oauthbearer.expected.issuer";
const ALLOW_UNSIGNED: &str = "sasl.oauthbearer.allow.unsigned";

/// Validates the tokens of one listener.
pub struct Validator {
    /// The `sasl.*` settings, with the `ssl.*` options of the JAAS entry, which apply to the identity provider.
    settings: Settings,
    subject_claim: String,
    scope_claim: String,
    required_scope: String,
    skew_ms: i64,
    refresh_ms: u128,
    keys: RwLock<Vec<Value>>,
    saw_unknown_key: AtomicBool,
}

impl Validator {
    /// Reads the settings. Signed tokens are rejected until [`Validator::set_keys`] is called.
    pub fn new(settings: &Settings, module: Option<&Module>) -> Result<Self> {
        // This fails if the configured validator is a Java class whose behaviour is not built in.
        super::classes::JWT_VALIDATOR.check(settings)?;

        // Each check that the settings leave out must be waived explicitly.
        let is_signed = settings.get(JWKS_URL).is_some();
        let required: &[_] = match is_signed {
            true => &[
                (AUDIENCE, "sasl.oauthbearer.allow.unverified.audience", "tokens for any other service"),
                (ISSUER, "sasl.oauthbearer.allow.unverified.issuer", "tokens of any issuer"),
            ],
            false => &[(JWKS_URL, ALLOW_UNSIGNED, "unsigned tokens, which any client can create")],
        };
        for (name, waiver, risk) in required {
            if settings.get(name).is_none() && !settings.parse(waiver, false)? {
                return Err(misconfigured(format!(
                    "OAUTHBEARER needs {name}; or set {waiver}=true to accept {risk}"
                )));
            }
        }

        // The `unsecuredValidator…` options of the JAAS entry apply only to unsigned tokens.
        let option = |name| module.filter(|_| !is_signed).and_then(|module| module.option(name));
        let skew_ms = match is_signed {
            true => i64::from(settings.parse("sasl.oauthbearer.clock.skew.seconds", 30)?) * 1000,
            false => option("unsecuredValidatorAllowableClockSkewMs")
                .unwrap_or("0")
                .parse::<u32>()
                .map_err(|_| misconfigured("unsecuredValidatorAllowableClockSkewMs is not a number"))?
                .into(),
        };

        Ok(Self {
            settings: super::oauth::provider_settings(settings, module),
            subject_claim: option("unsecuredValidatorPrincipalClaimName")
                .or(settings.get("sasl.oauthbearer.sub.claim.name"))
                .unwrap_or("sub")
                .to_owned(),
            scope_claim: option("unsecuredValidatorScopeClaimName").unwrap_or("scope").to_owned(),
            required_scope: option("unsecuredValidatorRequiredScope").unwrap_or_default().to_owned(),
            skew_ms,
            refresh_ms: settings.parse("sasl.oauthbearer.jwks.endpoint.refresh.ms", 3_600_000)?,
            keys: RwLock::default(),
            saw_unknown_key: AtomicBool::new(false),
        })
    }

    /// The settings for requests to the identity provider.
    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// Replaces the keys with those of a JWKS document.
    pub fn set_keys(&self, document: &[u8]) -> Result<()> {
        let document: Value = serde_json::from_str(&base::text::decode_lossy(document)).unwrap_or_default();
        let keys = document["keys"]
            .as_array()
            .ok_or_else(|| misconfigured("expected a JSON object with a list of \"keys\""))?;
        self.keys.write().clone_from(keys);
        Ok(())
    }

    /// Takes the keys of the validator that this one replaces.
    pub fn inherit_keys(&self, previous: &Self) {
        self.keys.write().clone_from(&previous.keys.read());
    }

    /// Returns whether to fetch the JWKS again: `age` has reached the refresh interval, or a token has named
    /// an unknown key since the last call, as after a key rotation.
    pub fn needs_keys(&self, age: std::time::Duration) -> bool {
        self.saw_unknown_key.swap(false, Ordering::Relaxed) || age.as_millis() >= self.refresh_ms
    }

    /// Validates a token. Returns the login of its subject, which expires with the token.
    pub fn validate(&self, token: &str, now: WallTime) -> Result<Login> {
        // A JWT has three parts, separated by dots: the header, the claims and the signature.
        let (header, claims) = part(token, 0)
            .zip(part(token, 1))
            .filter(|_| token.split('.').count() == 3)
            .ok_or_else(|| rejected("the token is not a JWT"))?;
        let check = |holds: bool, reason: &str| {
            if holds { Ok(()) } else { Err(rejected(format!("the token {reason}"))) }
        };

        if self.settings.get(JWKS_URL).is_some() {
            self.verify_signature(token, &header)?;
            check(time(&claims["iat"]).is_some(), "has no iat claim")?;
        } else {
            check(header["alg"] == "none", &format!("is signed, but {JWKS_URL} is not set"))?;
        }

        // `exp` is the time of expiry, and `nbf` the start of validity. A token without `nbf` passes, because `None`
        // is less than any `Some`.
        let expires = time(&claims["exp"]).ok_or_else(|| rejected("the token has no exp claim"))?;
        check(now < expires.plus_ms(self.skew_ms), "has expired; get a new one, and compare the clocks")?;
        check(
            time(&claims["nbf"]) <= Some(now.plus_ms(self.skew_ms)),
            "is not yet valid; compare the clocks",
        )?;

        let audiences = self.settings.list(AUDIENCE);
        check(
            audiences.is_empty() || strings(&claims["aud"]).any(|audience| audiences.contains(&audience)),
            &format!("has the audience {}, which is not in {AUDIENCE}", claims["aud"]),
        )?;
        check(
            self.settings.get(ISSUER).is_none_or(|issuer| claims["iss"] == issuer),
            &format!("has the issuer {}, which is not {ISSUER}", claims["iss"]),
        )?;
        let has_scope = |scope| {
            strings(&claims[&self.scope_claim])
                .flat_map(str::split_whitespace)
                .any(|granted| granted == scope)
        };
        check(self.required_scope.split_whitespace().all(has_scope), "lacks a required scope")?;

        let subject = claims[&self.subject_claim].as_str().filter(|subject| !subject.trim().is_empty());
        let subject = subject.ok_or_else(|| {
            rejected(format!(
                "the token has no {} claim; see sasl.oauthbearer.sub.claim.name",
                self.subject_claim
            ))
        })?;

        // A token that passed only thanks to the clock skew gets a session until that grace ends.
        let expires = if expires > now { expires } else { expires.plus_ms(self.skew_ms) };
        Ok(Login { expires: Some(expires), ..Login::new(Principal::user(subject)) })
    }

    /// Checks the signature against the keys that the header's `kid` selects. A token with critical extensions is
    /// rejected.
    fn verify_signature(&self, token: &str, header: &Value) -> Result<()> {
        let keys = self.keys.read();
        let mut named = keys
            .iter()
            .filter(|key| key["use"] != "enc" && (header["kid"].is_null() || key["kid"] == header["kid"]))
            .peekable();
        if named.peek().is_none() {
            self.saw_unknown_key.store(true, Ordering::Relaxed);
            return Err(rejected(format!(
                "the token's key is not at {JWKS_URL}; the keys will be fetched again"
            )));
        }

        let verified = named
            .find_map(|key| verify(token, header["alg"].as_str()?, key))
            .filter(|()| header["crit"].is_null());
        verified.ok_or_else(|| {
            rejected("the token's signature is missing, wrong, or not RS*, PS*, ES256, ES384 or EdDSA")
        })
    }
}

/// Returns `Some` if the token's signature is valid for this algorithm and this JSON Web Key.
fn verify(token: &str, algorithm: &str, key: &Value) -> Option<()> {
    // A key that names an algorithm may be used only with that one.
    let (message, signed) =
        token.rsplit_once('.').filter(|_| key["alg"].is_null() || key["alg"] == algorithm)?;
    let (message, signed) = (message.as_bytes(), decode(signed)?);
    let field = |name| decode(key.get(name)?.as_str()?);

    // `number` strips leading zero bytes, which the RSA verifier does not accept in a modulus or an exponent.
    let number =
        |name| field(name).map(|bytes| bytes.into_iter().skip_while(|byte| *byte == 0).collect::<Vec<_>>());
    let rsa = |parameters| {
        RsaPublicKeyComponents { n: number("n")?, e: number("e")? }.verify(parameters, message, &signed).ok()
    };

    // The prefix 4 marks an uncompressed curve point, which is x followed by y.
    let ecdsa = |curve| {
        UnparsedPublicKey::new(curve, [vec![4], field("x")?, field("y")?].concat())
            .verify(message, &signed)
            .ok()
    };

    match (key["kty"].as_str()?, algorithm) {
        ("RSA", "RS256") => rsa(&signature::RSA_PKCS1_2048_8192_SHA256),
        ("RSA", "RS384") => rsa(&signature::RSA_PKCS1_2048_8192_SHA384),
        ("RSA", "RS512") => rsa(&signature::RSA_PKCS1_2048_8192_SHA512),
        ("RSA", "PS256") => rsa(&signature::RSA_PSS_2048_8192_SHA256),
        ("RSA", "PS384") => rsa(&signature::RSA_PSS_2048_8192_SHA384),
        ("RSA", "PS512") => rsa(&signature::RSA_PSS_2048_8192_SHA512),
        ("EC", "ES256") => ecdsa(&signature::ECDSA_P256_SHA256_FIXED),
        ("EC", "ES384") => ecdsa(&signature::ECDSA_P384_SHA384_FIXED),
        ("OKP", "EdDSA") => {
            UnparsedPublicKey::new(&signature::ED25519, field("x")?).verify(message, &signed).ok()
        }
        _ => None,
    }
}

/// Reads the expiry of a token without validating it.
pub(super) fn expiry(token: &str) -> Option<WallTime> {
    time(&part(token, 1)?["exp"])
}

/// Decodes a token's header (index 0) or claims (index 1).
fn part(token: &str, index: usize) -> Option<Value> {
    serde_json::from_slice(&decode(token.split('.').nth(index)?)?).ok()
}

fn decode(text: &str) -> Option<Vec<u8>> {
    BASE64_URL_SAFE_NO_PAD.decode(text.trim_end_matches('=')).ok()
}

fn time(claim: &Value) -> Option<WallTime> {
    claim.as_f64().map(|seconds| WallTime((seconds * 1000.0) as i64))
}

/// Returns the strings of a claim, which may be one string or a list.
fn strings(claim: &Value) -> impl Iterator<Item = &str> {
    claim.as_array().into_iter().flatten().chain([claim]).filter_map(Value::as_str)
}
