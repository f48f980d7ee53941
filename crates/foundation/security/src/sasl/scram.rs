//! SCRAM (RFC 5802) as in Kafka: passwords are raw UTF-8 without SASLprep, and there is no channel binding.

use std::num::NonZeroU32;
use std::ops::RangeInclusive;
use std::sync::{Arc, LazyLock};

use base::sync::Mutex;
use base::time::WallTime;
use base64::prelude::{BASE64_STANDARD as BASE64, Engine};
use ring::{digest, hmac, pbkdf2};

use super::{CredentialStore, Login};
use crate::{Error, Principal, Result, random_bytes, random_text, rejected, secrets_match};

/// The iteration counts that Kafka accepts. The smallest is the default.
pub const ITERATIONS: RangeInclusive<i32> = 4096..=16384;
/// Bounds the work that a server can demand from a client.
const CLIENT_ITERATIONS_MAX: i32 = 1_000_000;

/// The hash function, with Kafka's code for the mechanism.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(i8)]
#[non_exhaustive]
pub enum Hash {
    /// SCRAM-SHA-256.
    Sha256 = 1,
    /// SCRAM-SHA-512.
    Sha512 = 2,
}

impl Hash {
    /// All hash functions.
    pub const ALL: [Self; 2] = [Self::Sha256, Self::Sha512];

    /// Converts Kafka's code.
    pub fn from_code(code: i8) -> Option<Self> {
        Self::ALL.into_iter().find(|hash| *hash as i8 == code)
    }

    /// Converts the name of a mechanism.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|hash| hash.name() == name)
    }

    /// The name of the mechanism.
    pub fn name(self) -> &'static str {
        match self {
            Self::Sha256 => "SCRAM-SHA-256",
            Self::Sha512 => "SCRAM-SHA-512",
        }
    }

    /// Derives the salted password.
    pub fn salt_password(self, password: &str, salt: &[u8], iterations: i32) -> Vec<u8> {
        let (hmac, derivation) = self.algorithms();
        let mut salted = vec![0; hmac.digest_algorithm().output_len()];
        let iterations = u32::try_from(iterations).ok().and_then(NonZeroU32::new).unwrap_or(NonZeroU32::MIN);
        pbkdf2::derive(derivation, iterations, salt, password.as_bytes(), &mut salted);
        salted
    }

    pub(super) fn hmac(self, key: &[u8], data: &[u8]) -> Vec<u8> {
        hmac::sign(&hmac::Key::new(self.algorithms().0, key), data).as_ref().to_vec()
    }

    fn digest(self, data: &[u8]) -> Vec<u8> {
        digest::digest(self.algorithms().0.digest_algorithm(), data).as_ref().to_vec()
    }

    fn algorithms(self) -> (hmac::Algorithm, pbkdf2::Algorithm) {
        match self {
            Self::Sha256 => (hmac::HMAC_SHA256, pbkdf2::PBKDF2_HMAC_SHA256),
            Self::Sha512 => (hmac::HMAC_SHA512, pbkdf2::PBKDF2_HMAC_SHA512),
        }
    }
}

/// What a server stores instead of a password.
#[derive(Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Credential {
    /// The salt.
    pub salt: Vec<u8>,
    /// The iteration count.
    pub iterations: i32,
    /// Verifies the client's proof.
    pub stored_key: Vec<u8>,
    /// Signs the server's proof.
    pub server_key: Vec<u8>,
}

impl Credential {
    /// Derives the keys from a salted password.
    pub fn new(hash: Hash, salted_password: &[u8], salt: &[u8], iterations: i32) -> Self {
        let stored_key = hash.digest(&hash.hmac(salted_password, b"Client Key"));
        Self {
            salt: salt.to_vec(),
            iterations,
            stored_key,
            server_key: hash.hmac(salted_password, b"Server Key"),
        }
    }

    /// Derives the keys from a password.
    pub fn from_password(hash: Hash, password: &str, salt: &[u8], iterations: i32) -> Self {
        Self::new(hash, &hash.salt_password(password, salt, iterations), salt, iterations)
    }

    /// Returns a new salt.
    pub fn random_salt() -> Vec<u8> {
        salt_from(&random_bytes::<32>())
    }

    pub(super) fn accepts(&self, hash: Hash, password: &str) -> bool {
        secrets_match(
            &Self::from_password(hash, password, &self.salt, self.iterations).stored_key,
            &self.stored_key,
        )
    }

    /// A credential that no proof matches, with a stable salt, so that an unknown user fails at the same step as a wrong password.
    pub(super) fn decoy(hash: Hash, user: &str) -> Self {
        static KEY: LazyLock<[u8; 32]> = LazyLock::new(random_bytes);
        let salt = salt_from(&hash.hmac(&*KEY, user.as_bytes()));
        Self { salt, iterations: *ITERATIONS.start(), ..Self::default() }
    }
}

/// A server that waits for the client's proof.
pub(super) struct Challenge {
    hash: Hash,
    user: String,
    /// The login that a valid proof grants. An error, such as an unknown user, is reported only after the proof, so
    /// that the challenge does not reveal which users exist.
    login: Result<Login>,
    credential: Credential,
    /// The client's GS2 header in base64, which its final message must repeat.
    binding: String,
    client_nonce: String,
    nonce: String,
    /// The first two messages, which begin the text that both sides sign.
    transcript: String,
}

impl Challenge {
    /// Takes the client's first message and returns the server's.
    pub(super) fn new(
        hash: Hash,
        message: &str,
        store: &dyn CredentialStore,
        now: WallTime,
    ) -> Result<(Self, String)> {
        // The message is `FLAG,[a=AUTHORIZATION_ID],n=USER,r=NONCE`, and `bare` is its part from `n=` on. The flags
        // `n` and `y` both mean that no channel binding is used.
        let ["n" | "y", requested, bare] = message.splitn(3, ',').collect::<Vec<_>>()[..] else {
            return Err(malformed());
        };
        let (escaped, client_nonce) = (attribute(bare, "n=")?, attribute(bare, "r=")?);
        let user = escaped.replace("=2C", ",").replace("=3D", "=");
        if !requested.is_empty() && requested.strip_prefix("a=") != Some(escaped) {
            return Err(rejected(format!(
                "user {user:?} requested another authorization id; leave it empty"
            )));
        }

        // An unknown user gets a decoy credential that no proof matches, and the error is kept for `verify`. The login
        // thus fails at the same step as with a wrong password, and does not reveal which users exist.
        let decoy = Credential::decoy(hash, &user);
        let is_token = attribute(bare, "tokenauth=").is_ok_and(|value| value.eq_ignore_ascii_case("true"));
        let found = if is_token {
            find_token(store, hash, &user, &decoy, now)
        } else {
            find_user(store, hash, &user)
        };
        let (login, credential) = match found {
            Ok((login, credential)) => (Ok(login), credential),
            Err(error) => (Err(error), decoy),
        };

        let nonce = format!("{client_nonce}{}", random_text());
        let first = format!("r={nonce},s={},i={}", BASE64.encode(&credential.salt), credential.iterations);

        // `binding` is the header before `bare` in base64, which the client must repeat in its final message.
        // `transcript` is the start of the text that both sides sign.
        let binding = BASE64.encode(&message[..message.len() - bare.len()]);
        let transcript = format!("{bare},{first}");
        let client_nonce = client_nonce.to_owned();
        Ok((Self { hash, user, login, credential, binding, client_nonce, nonce, transcript }, first))
    }

    /// Takes the client's final message and returns the server's.
    pub(super) fn verify(self, message: &str) -> Result<(Login, String)> {
        // The message is `c=BINDING,r=NONCE,p=PROOF`.
        let (signed, proof) = message.rsplit_once(",p=").ok_or_else(malformed)?;
        let nonce = attribute(signed, "r=")?;
        // librdkafka before 2.6.1 repeats its own nonce in front.
        if nonce != self.nonce && nonce.strip_prefix(&self.client_nonce) != Some(&self.nonce) {
            return Err(rejected(format!("user {:?} sent a wrong SCRAM nonce", self.user)));
        }
        // Some clients send "biws", which is "n,," in base64, whatever their header was.
        if ![self.binding.as_str(), "biws"].contains(&attribute(signed, "c=")?) {
            return Err(malformed());
        }

        // The proof is the client key XOR a signature of the transcript. The same XOR recovers that key, whose digest
        // must equal the stored key.
        let (hash, transcript) = (self.hash, format!("{},{signed}", self.transcript));
        let client_key = xor(
            &BASE64.decode(proof).map_err(|_| malformed())?,
            &hash.hmac(&self.credential.stored_key, transcript.as_bytes()),
        );
        let is_proved = secrets_match(&hash.digest(&client_key), &self.credential.stored_key);

        // The error for an unknown user or token was kept back until here.
        let login = self.login?;
        if !is_proved {
            return Err(rejected(format!(
                "wrong password for user {:?}; correct it in the client, or reset it with kafka-configs",
                self.user
            )));
        }

        let signature = hash.hmac(&self.credential.server_key, transcript.as_bytes());
        Ok((login, format!("v={}", BASE64.encode(signature))))
    }
}

/// Returns the login and the credential of a SCRAM user.
fn find_user(store: &dyn CredentialStore, hash: Hash, user: &str) -> Result<(Login, Credential)> {
    let Some(credential) = store.scram(user, hash) else {
        return Err(rejected(format!(
            "user {user:?} has no {} credential; add one with kafka-configs",
            hash.name()
        )));
    };
    Ok((Login::new(Principal::user(user)), credential))
}

/// Returns the login of an unexpired delegation token, and a credential that is derived from the token's HMAC with
/// the salt and iteration count of `decoy`.
fn find_token(
    store: &dyn CredentialStore,
    hash: Hash,
    id: &str,
    decoy: &Credential,
    now: WallTime,
) -> Result<(Login, Credential)> {
    let Some((login, hmac)) = store.delegation_token(id).filter(|(login, _)| login.expires >= Some(now))
    else {
        return Err(rejected(format!(
            "the delegation token {id:?} is unknown or has expired; create a new one"
        )));
    };
    Ok((login, Credential::from_password(hash, &BASE64.encode(hmac), &decoy.salt, decoy.iterations)))
}

/// A client's name and password.
pub struct Password {
    pub(super) hash: Hash,
    user: String,
    password: String,
    is_token: bool,
    /// The last salt and iteration count with the salted password, which is expensive to derive.
    derived: Mutex<(Vec<u8>, i32, Vec<u8>)>,
}

impl Password {
    pub(super) fn new(hash: Hash, user: &str, password: &str, is_token: bool) -> Arc<Self> {
        Arc::new(Self {
            hash,
            user: user.to_owned(),
            password: password.to_owned(),
            is_token,
            derived: Mutex::default(),
        })
    }

    /// Returns the first message without its header.
    pub(super) fn first(&self) -> String {
        let extension = if self.is_token { ",tokenauth=true" } else { "" };
        format!("n={},r={}{extension}", self.user.replace('=', "=3D").replace(',', "=2C"), random_text())
    }

    /// Returns the final message and the one that the server must respond with.
    pub(super) fn prove(&self, first: &str, challenge: &str) -> Result<(String, String)> {
        let (hash, nonce) = (self.hash, attribute(challenge, "r=")?);
        let salt = BASE64.decode(attribute(challenge, "s=")?).map_err(|_| malformed())?;
        let iterations = attribute(challenge, "i=")?.parse().map_err(|_| malformed())?;
        if !nonce.starts_with(attribute(first, "r=")?)
            || !(*ITERATIONS.start()..=CLIENT_ITERATIONS_MAX).contains(&iterations)
        {
            return Err(rejected("the server sent an invalid SCRAM nonce or iteration count"));
        }

        let mut derived = self.derived.lock();
        if (&derived.0, derived.1) != (&salt, iterations) {
            *derived = (salt.clone(), iterations, hash.salt_password(&self.password, &salt, iterations));
        }

        let (credential, signed) =
            (Credential::new(hash, &derived.2, &salt, iterations), format!("c=biws,r={nonce}"));
        let transcript = format!("{first},{challenge},{signed}").into_bytes();
        let proof =
            xor(&hash.hmac(&derived.2, b"Client Key"), &hash.hmac(&credential.stored_key, &transcript));
        Ok((
            format!("{signed},p={}", BASE64.encode(proof)),
            format!("v={}", BASE64.encode(hash.hmac(&credential.server_key, &transcript))),
        ))
    }
}

/// Turns random bytes into a salt that looks like those of Kafka's tools, so that a decoy does not stand out.
fn salt_from(random: &[u8]) -> Vec<u8> {
    random[..25].iter().map(|byte| b"0123456789abcdefghijklmnopqrstuvwxyz"[usize::from(byte % 36)]).collect()
}

/// Returns the non-empty value of the attribute that starts with `prefix`.
fn attribute<'a>(message: &'a str, prefix: &str) -> Result<&'a str> {
    message
        .split(',')
        .find_map(|part| part.strip_prefix(prefix))
        .filter(|value| !value.is_empty())
        .ok_or_else(malformed)
}

fn xor(left: &[u8], right: &[u8]) -> Vec<u8> {
    left.iter().zip(right).map(|(left, right)| left ^ right).collect()
}

fn malformed() -> Error {
    rejected("malformed SCRAM message")
}
