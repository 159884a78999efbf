//! Certificates and keys, from files or from the text of a property.
use std::{fs, path::Path};

use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::pem::blocks;

/// Where something is given: the property, and what it says.
#[derive(Clone, Copy)]
pub(crate) enum Source<'a> {
    File(&'static str, &'a str),
    Text(&'static str, &'a str),
}

impl Source<'_> {
    fn read(self) -> Result<String, String> {
        match self {
            Self::Text(_, text) => Ok(text.to_owned()),
            Self::File(property, path) => {
                let bytes = fs::read(path).map_err(|error| format!("{property}: {path} cannot be read: {error}"))?;
                match String::from_utf8(bytes) {
                    Ok(text) => Ok(text),
                    Err(_) => Err(format!(
                        "{property}: {path} is not a PEM file; {}",
                        conversion(property, path)
                    )),
                }
            }
        }
    }

    fn named(self, what: &str) -> String {
        match self {
            Self::Text(property, _) => format!("{property}: {what}"),
            Self::File(property, path) => format!("{property}: {path} holds {what}"),
        }
    }
}

/// For the stores of Java, which are not read here.
fn conversion(property: &str, path: &str) -> String {
    let make = if property.contains("ca") {
        format!("`keytool -list -rfc -keystore {path} > ca.pem` makes one of a Java truststore")
    } else {
        format!(
            "`openssl pkcs12 -in {path} -out client.pem` makes one of a PKCS12 keystore (`keytool -importkeystore -srckeystore {path} \
             -destkeystore client.p12 -deststoretype PKCS12` first, if it is a JKS)"
        )
    };
    format!("{make}; then set {property} to that")
}

/// All certificates of a file, a directory of such files, or a text.
pub(super) fn certificates(source: Source<'_>) -> Result<Vec<CertificateDer<'static>>, String> {
    if let Source::File(property, path) = source
        && Path::new(path).is_dir()
    {
        return of_directory(property, path);
    }
    let found = all(source)?;
    if found.is_empty() {
        return Err(source.named("no certificate"));
    }
    Ok(found)
}

fn all(source: Source<'_>) -> Result<Vec<CertificateDer<'static>>, String> {
    let text = source.read()?;
    let blocks = blocks(&text).map_err(|what| source.named(&what))?;
    let certificates = blocks.into_iter().filter(|block| block.label.ends_with("CERTIFICATE"));
    Ok(certificates.map(|block| block.der.into()).collect())
}

fn of_directory(property: &'static str, path: &str) -> Result<Vec<CertificateDer<'static>>, String> {
    let entries = fs::read_dir(path).map_err(|error| format!("{property}: {path} cannot be read: {error}"))?;
    let mut found = Vec::new();
    for entry in entries.flatten().filter(|entry| entry.path().is_file()) {
        // Other files may lie beside them.
        found.extend(all(Source::File(property, &entry.path().to_string_lossy())).unwrap_or_default());
    }
    if found.is_empty() {
        return Err(format!("{property}: no file in {path} holds a certificate"));
    }
    Ok(found)
}

/// The private key, decrypted if need be.
pub(super) fn key(source: Source<'_>, password: Option<&str>) -> Result<PrivateKeyDer<'static>, String> {
    let text = source.read()?;
    for block in blocks(&text).map_err(|what| source.named(&what))? {
        return match block.label {
            "PRIVATE KEY" => Ok(PrivateKeyDer::Pkcs8(block.der.into())),
            "RSA PRIVATE KEY" => Ok(PrivateKeyDer::Pkcs1(block.der.into())),
            "EC PRIVATE KEY" => Ok(PrivateKeyDer::Sec1(block.der.into())),
            "ENCRYPTED PRIVATE KEY" => {
                let password = password.ok_or_else(|| source.named("an encrypted key: set ssl.key.password"))?;
                decrypted(&block.der, password).map_err(|what| source.named(what))
            }
            _ => continue,
        };
    }
    Err(source.named("no private key"))
}

fn decrypted(der: &[u8], password: &str) -> Result<PrivateKeyDer<'static>, &'static str> {
    let encrypted = pkcs8::EncryptedPrivateKeyInfoRef::try_from(der).map_err(|_| "an encrypted key that is damaged")?;
    let key = encrypted.decrypt(password).map_err(|_| {
        "a key that ssl.key.password does not decrypt, or is encrypted in an old way (`openssl pkcs8 -topk8 -in OLD -out NEW`)"
    })?;
    Ok(PrivateKeyDer::Pkcs8(key.as_bytes().to_vec().into()))
}
