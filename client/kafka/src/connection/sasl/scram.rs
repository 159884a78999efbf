//! SCRAM (RFC 5802): client and broker each prove that they know the password, without sending it.
//!
//! Like Kafka, this omits the SASLprep normalization of names and passwords that the RFC requires.
use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};

use base64::{Engine, engine::general_purpose::STANDARD as BASE64};
use hmac::{Hmac, KeyInit, Mac};
use sha2::{Digest, Sha256, Sha512};

/// Kafka allows at most 16,384 iterations. More than this limit would occupy a core for seconds.
const MAX_ITERATIONS: u32 = 1_000_000;
const MIN_ITERATIONS: u32 = 4096;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Hash {
    Sha256,
    Sha512,
}

impl Hash {
    fn digest(self, data: &[u8]) -> Vec<u8> {
        match self {
            Self::Sha256 => Sha256::digest(data).to_vec(),
            Self::Sha512 => Sha512::digest(data).to_vec(),
        }
    }

    /// Never returns `None`, because HMAC accepts keys of any length.
    fn mac(self, key: &[u8], data: &[u8]) -> Option<Vec<u8>> {
        Some(match self {
            Self::Sha256 => {
                let mac = Hmac::<Sha256>::new_from_slice(key).ok()?;
                mac.chain_update(data).finalize().into_bytes().to_vec()
            }
            Self::Sha512 => {
                let mac = Hmac::<Sha512>::new_from_slice(key).ok()?;
                mac.chain_update(data).finalize().into_bytes().to_vec()
            }
        })
    }

    fn salted_password(self, password: &[u8], salt: &[u8], iterations: u32) -> Vec<u8> {
        match self {
            Self::Sha256 => pbkdf2::pbkdf2_hmac_array::<Sha256, 32>(password, salt, iterations).to_vec(),
            Self::Sha512 => pbkdf2::pbkdf2_hmac_array::<Sha512, 64>(password, salt, iterations).to_vec(),
        }
    }
}

/// A user's SCRAM credentials. Does not implement `Debug`, because the password is a secret.
pub(crate) struct Credentials {
    pub(super) hash: Hash,
    user: String,
    pub(super) password: String,
    /// Caches the salted password for the most recent salt. PBKDF2 is slow by design, so without the cache every new
    /// connection would block the client's I/O thread.
    last_salted: Mutex<Option<(Salt, Vec<u8>)>>,
}

/// A salt and its iteration count.
type Salt = (Vec<u8>, u32);

impl Credentials {
    pub(crate) fn new(hash: Hash, user: &str, password: &str) -> Self {
        Self {
            hash,
            user: user.replace('=', "=3D").replace(',', "=2C"),
            password: password.to_owned(),
            last_salted: Mutex::default(),
        }
    }

    fn salted_password(&self, salt: Salt) -> Vec<u8> {
        let mut last = self.last_salted.lock().unwrap_or_else(PoisonError::into_inner);
        last.take_if(|(known, _)| *known != salt);
        let (_, salted) = last.get_or_insert_with(|| {
            let salted = self.hash.salted_password(self.password.as_bytes(), &salt.0, salt.1);
            (salt, salted)
        });
        salted.clone()
    }
}

/// The sans-I/O state of one SCRAM exchange.
pub(super) struct Scram<'a> {
    credentials: &'a Credentials,
    nonce: String,
    first_bare: String,
}

/// The server signature that proves that the broker knows the password.
pub(super) struct ServerSignature(Vec<u8>);

impl<'a> Scram<'a> {
    /// `nonce` must be printable, contain no comma and never be reused.
    pub(super) fn new(credentials: &'a Credentials, nonce: String) -> Self {
        Self {
            credentials,
            first_bare: format!("n={},r={nonce}", credentials.user),
            nonce,
        }
    }

    pub(super) fn first_message(&self) -> String {
        format!("n,,{}", self.first_bare)
    }

    /// Computes the client's final message from the broker's challenge.
    ///
    /// # Errors
    /// A description of the invalid challenge.
    pub(super) fn prove(&self, challenge: &[u8]) -> Result<(String, ServerSignature), String> {
        let challenge = std::str::from_utf8(challenge).map_err(|_| "a challenge that is not UTF-8")?;
        let fields = fields(challenge);
        if fields.contains_key("m") {
            return Err("an unsupported SCRAM extension".into());
        }
        let get = |name| fields.get(name).copied().ok_or("a challenge with a part missing");
        let (nonce, salt, iterations) = (get("r")?, get("s")?, get("i")?);
        // The challenge must extend the client's nonce, or it could belong to another exchange.
        if !nonce.starts_with(&self.nonce) || nonce.len() == self.nonce.len() {
            return Err("a challenge that does not extend the client nonce".into());
        }
        let salt = BASE64.decode(salt).map_err(|_| "a salt that cannot be read")?;
        let iterations: u32 = iterations.parse().map_err(|_| "an invalid number of iterations")?;
        if !(MIN_ITERATIONS..=MAX_ITERATIONS).contains(&iterations) {
            return Err(format!(
                "{iterations} iterations, where {MIN_ITERATIONS} to {MAX_ITERATIONS} are accepted"
            ));
        }
        let last_bare = format!("c=biws,r={nonce}");
        let signed = format!("{},{challenge},{last_bare}", self.first_bare);
        let salted = self.credentials.salted_password((salt, iterations));
        self.signatures(&salted, signed.as_bytes())
            .map(|(proof, expected)| (format!("{last_bare},p={}", BASE64.encode(proof)), expected))
            .ok_or_else(|| "no proof".into())
    }

    fn signatures(&self, salted: &[u8], signed: &[u8]) -> Option<(Vec<u8>, ServerSignature)> {
        let hash = self.credentials.hash;
        let client_key = hash.mac(salted, b"Client Key")?;
        let signature = hash.mac(&hash.digest(&client_key), signed)?;
        let proof = client_key.iter().zip(&signature).map(|(a, b)| a ^ b).collect();
        let server_key = hash.mac(salted, b"Server Key")?;
        Some((proof, ServerSignature(hash.mac(&server_key, signed)?)))
    }
}

impl ServerSignature {
    /// Verifies the server signature in the broker's final message.
    ///
    /// # Errors
    /// A description of what the broker sent instead.
    pub(super) fn check(&self, last: &[u8]) -> Result<(), String> {
        let last = std::str::from_utf8(last).map_err(|_| "a last message that is not UTF-8")?;
        let fields = fields(last);
        if let Some(error) = fields.get("e") {
            return Err(format!("the error {error:?}"));
        }
        let signature = fields.get("v").and_then(|text| BASE64.decode(text).ok());
        match signature {
            Some(signature) if signature == self.0 => Ok(()),
            _ => Err("no proof that it knows the password itself: it may be another server".into()),
        }
    }
}

/// Parses `a=..,b=..`.
fn fields(message: &str) -> HashMap<&str, &str> {
    message.split(',').filter_map(|field| field.split_once('=')).collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::{Credentials, Hash, Scram};

    /// RFC 7677, section 3.
    #[test]
    fn matches_the_rfc_7677_example() {
        let credentials = Credentials::new(Hash::Sha256, "user", "pencil");
        let scram = Scram::new(&credentials, "rOprNGfwEbeRWgbNEkqO".into());
        assert_eq!(scram.first_message(), "n,,n=user,r=rOprNGfwEbeRWgbNEkqO");
        let challenge = b"r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096";
        let (proof, expected) = scram.prove(challenge).expect("a challenge");
        assert_eq!(
            proof,
            "c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="
        );
        let last = b"v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=";
        expected.check(last).expect("the broker's proof");
        assert!(
            expected
                .check(b"v=AAAA")
                .expect_err("no proof")
                .contains("another server")
        );
        assert!(
            expected
                .check(b"e=other-error")
                .expect_err("refused")
                .contains("other-error")
        );
    }

    #[test]
    fn the_salted_password_is_reused_until_the_salt_or_the_iterations_change() {
        let mut credentials = Credentials::new(Hash::Sha256, "user", "");
        for (salt, iterations) in [(b"a", 2), (b"b", 2), (b"b", 3)] {
            let expected = credentials.hash.salted_password(b"pencil", salt, iterations);
            for password in ["pencil", "not read"] {
                credentials.password = password.to_owned();
                assert_eq!(credentials.salted_password((salt.into(), iterations)), expected);
            }
        }
    }

    #[test]
    fn names_are_escaped_and_passwords_may_be_anything() {
        let credentials = Credentials::new(Hash::Sha512, "a=b,c", "p,ä=\"\\ ");
        let scram = Scram::new(&credentials, "x".into());
        assert_eq!(scram.first_message(), "n,,n=a=3Db=2Cc,r=x");
        assert!(scram.prove(b"r=xy,s=AAAA,i=4096").is_ok());
    }

    #[test]
    fn malformed_mismatched_or_expensive_challenge_is_rejected() {
        let credentials = Credentials::new(Hash::Sha256, "u", "p");
        let scram = Scram::new(&credentials, "abc".into());
        for bad in [
            "r=abc,s=AAAA,i=4096",
            "r=xyzabc,s=AAAA,i=4096",
            "r=abcd,s=AAAA,i=1",
            "r=abcd,s=AAAA,i=4000000000",
            "r=abcd,s=AAAA",
            "r=abcd,s=!,i=4096",
            "m=x,r=abcd,s=AAAA,i=4096",
            "",
        ] {
            assert!(scram.prove(bad.as_bytes()).is_err(), "{bad}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(256) })]
        #[test]
        fn arbitrary_broker_message_never_panics(bytes in proptest::collection::vec(any::<u8>(), 0..64), text in "[rsiev=,0-9A]{0,40}") {
            let credentials = Credentials::new(Hash::Sha256, "u", "p");
            let scram = Scram::new(&credentials, "r".into());
            for message in [&bytes[..], text.as_bytes()] {
                if let Ok((_, expected)) = scram.prove(message) {
                    assert!(expected.check(message).is_err());
                }
            }
        }
    }
}
