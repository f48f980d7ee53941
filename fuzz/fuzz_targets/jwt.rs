//! JSON Web Tokens. The input is split into a header, claims, a signature and a JWKS document, and is also
//! used as a whole token.
#![no_main]

use base::time::WallTime;
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use libfuzzer_sys::fuzz_target;
use security::Settings;
use security::sasl::jwt::{JWKS_URL, Validator};

const NOW: WallTime = WallTime(1_000_000);

fn validator(name: &str, value: &str) -> Validator {
    let mut settings = Settings::default();
    settings.set("sasl.oauthbearer.expected.audience", "kafka");
    settings.set("sasl.oauthbearer.expected.issuer", "i");
    settings.set(name, value);
    Validator::new(&settings, None).expect("the settings are valid")
}

fuzz_target!(|data: &[u8]| {
    let unsigned = validator("sasl.oauthbearer.allow.unsigned", "true");
    let _ = unsigned.validate(&String::from_utf8_lossy(data), NOW);
    let Some([header, claims, signature, keys]) = fuzz::split(data) else { return };
    let token = [header, claims, signature].map(|part| BASE64_URL_SAFE_NO_PAD.encode(part)).join(".");
    if let Ok(login) = unsigned.validate(&token, NOW) {
        assert!(login.expires > Some(NOW) && !login.principal.name.is_empty());
    }
    let signed = validator(JWKS_URL, "file:unused");
    let _ = signed.set_keys(keys);
    let _ = signed.validate(&token, NOW);
});
