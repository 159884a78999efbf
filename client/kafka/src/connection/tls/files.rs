//! Loads certificates and keys from files or from inline property values.
use std::{fs, path::Path};

use rustls::pki_types::PrivateKeyDer;

#[cfg(not(feature = "keystores"))]
use super::store_types::Store;
#[cfg(feature = "keystores")]
use super::stores::read as read_store;
use super::{
    pem::blocks,
    store_types::{Certificates, Identity, Password},
};
use crate::connection::{Properties, security::name_with_java_source};

/// The properties that name certificate and key files for broker connections.
pub(super) const LOCATIONS: [&str; 3] = ["ssl.ca.location", "ssl.certificate.location", "ssl.key.location"];

/// A file path or inline PEM text, with the name of the property that set it.
#[derive(Clone, Copy)]
enum Source<'a> {
    File(&'static str, &'a str),
    Text(&'static str, &'a str),
}

enum Content {
    Pem(String),
    Store(Vec<u8>),
}

impl<'a> Source<'a> {
    fn from_properties(properties: &'a Properties, text: &'static str, file: &'static str) -> Option<Self> {
        let text = properties.non_empty(text).map(|value| Self::Text(text, value));
        text.or_else(|| properties.non_empty(file).map(|path| Self::File(file, path)))
    }

    fn read(self) -> Result<Content, String> {
        match self {
            Self::Text(_, text) => Ok(Content::Pem(text.to_owned())),
            Self::File(property, path) => match fs::read(path).map(String::from_utf8) {
                Ok(Ok(text)) => Ok(Content::Pem(text)),
                Ok(Err(binary)) => Ok(Content::Store(binary.into_bytes())),
                Err(error) => Err(format!(
                    "{}: {path} cannot be read: {error}",
                    name_with_java_source(property)
                )),
            },
        }
    }

    fn error_message(self, what: &str) -> String {
        match self {
            Self::Text(property, _) => format!("{property}: {what}"),
            Self::File(property, path) => format!("{}: {path} holds {what}", name_with_java_source(property)),
        }
    }
}

#[cfg(not(feature = "keystores"))]
fn read_store(_: &[u8], _: Password<'_>, _: Option<Password<'_>>) -> Result<Store, String> {
    Err("no PEM text; for PKCS#12 and JKS stores, enable the feature `keystores` of the crate `millstream`".into())
}

/// Returns a property that names a PKCS#12 or JKS file.
#[cfg(feature = "rdkafka")]
pub(crate) fn binary_store(properties: &Properties) -> Option<String> {
    let is_store = |name: &&'static str| {
        let content = properties.non_empty(name).map(|path| Source::File(name, path).read());
        matches!(content, Some(Ok(Content::Store(_))))
    };
    LOCATIONS.into_iter().find(is_store).map(name_with_java_source)
}

/// Reads CA certificates, or returns `None` if the system's certificates should be used. The array holds the names of
/// three properties: the one for inline PEM text, the one for a path, and the one for the truststore password.
pub(crate) fn read_ca_certificates(
    properties: &Properties,
    [text, file, name]: [&'static str; 3],
) -> Result<Option<Certificates>, String> {
    let source = match Source::from_properties(properties, text, file) {
        // `probe` is librdkafka's name for the default.
        None | Some(Source::File(_, "probe")) => return Ok(None),
        Some(Source::File(_, path)) if Path::new(path).is_dir() => return read_directory(file, path).map(Some),
        Some(source) => source,
    };
    let found = match source.read()? {
        Content::Pem(text) => certificates(&text),
        Content::Store(bytes) => {
            read_store(&bytes, Password { name, properties }, None).and_then(|store| at_least_one(store.trusted))
        }
    };
    found.map(Some).map_err(|what| source.error_message(&what))
}

/// Reads the client's certificate chain and key.
pub(super) fn identity(properties: &Properties) -> Result<Option<Identity>, String> {
    let (chain, key) = match (
        Source::from_properties(properties, "ssl.certificate.pem", "ssl.certificate.location"),
        Source::from_properties(properties, "ssl.key.pem", "ssl.key.location"),
    ) {
        (Some(chain), Some(key)) => (chain, key),
        (None, None) => return Ok(None),
        _ => {
            let both = "ssl.certificate.location (or .pem) and ssl.key.location (or .pem)";
            return Err(format!("a client certificate needs both {both}"));
        }
    };
    let [password, key_password] =
        ["ssl.keystore.password", "ssl.key.password"].map(|name| Password { name, properties });
    match (chain.read()?, key.read()?) {
        (Content::Pem(chain_pem), Content::Pem(key_pem)) => Ok(Some((
            certificates(&chain_pem).map_err(|what| chain.error_message(&what))?,
            private_key(&key_pem, key_password).map_err(|what| key.error_message(&what))?,
        ))),
        (Content::Store(bytes), Content::Store(same)) if bytes == same => {
            let mut store =
                read_store(&bytes, password, Some(key_password)).map_err(|what| key.error_message(&what))?;
            match store.identities.len() {
                0 => Err(key.error_message("no private key")),
                1 => Ok(store.identities.pop()),
                _ => Err(key.error_message(
                    "several private keys; extract one with `keytool -importkeystore -srckeystore OLD -srcalias \
                     ALIAS -destkeystore NEW`",
                )),
            }
        }
        _ => Err("the client certificate and key must both be PEM, or be in one store at ssl.keystore.location".into()),
    }
}

fn at_least_one(found: Certificates) -> Result<Certificates, String> {
    if found.is_empty() {
        Err("no certificate".into())
    } else {
        Ok(found)
    }
}

fn certificates(pem: &str) -> Result<Certificates, String> {
    let found = blocks(pem)?
        .into_iter()
        .filter(|block| block.label.ends_with("CERTIFICATE"));
    at_least_one(found.map(|block| block.der.into()).collect())
}

fn read_directory(property: &str, path: &str) -> Result<Certificates, String> {
    let entries = fs::read_dir(path).map_err(|error| format!("{property}: {path} cannot be read: {error}"))?;
    let mut found = Vec::new();
    for entry in entries.flatten().filter(|entry| entry.path().is_file()) {
        // The directory may contain other files too.
        found.extend(certificates(&fs::read_to_string(entry.path()).unwrap_or_default()).unwrap_or_default());
    }
    at_least_one(found).map_err(|_| format!("{property}: no file in {path} holds a certificate"))
}

fn private_key(pem: &str, password: Password<'_>) -> Result<PrivateKeyDer<'static>, String> {
    for block in blocks(pem)? {
        return match block.label {
            "PRIVATE KEY" => Ok(PrivateKeyDer::Pkcs8(block.der.into())),
            "RSA PRIVATE KEY" => Ok(PrivateKeyDer::Pkcs1(block.der.into())),
            "EC PRIVATE KEY" => Ok(PrivateKeyDer::Sec1(block.der.into())),
            "ENCRYPTED PRIVATE KEY" => decrypt_key(
                &block.der,
                password.get().ok_or("an encrypted key: set ssl.key.password")?,
            ),
            _ => continue,
        };
    }
    Err("no private key".into())
}

fn decrypt_key(der: &[u8], password: &str) -> Result<PrivateKeyDer<'static>, String> {
    const CONVERT: &str = "`openssl pkcs8 -topk8 -v2 aes-256-cbc -in OLD -out NEW`";
    let encrypted = pkcs8::EncryptedPrivateKeyInfoRef::try_from(der).map_err(|_| {
        format!("a key with an unsupported encryption, such as PBE-SHA1-3DES; convert it with {CONVERT}")
    })?;
    let key = encrypted.decrypt(password).map_err(|_| {
        format!("a key that ssl.key.password does not decrypt; if the password is right, convert it with {CONVERT}")
    })?;
    Ok(PrivateKeyDer::Pkcs8(key.as_bytes().to_vec().into()))
}
