//! Reads PKCS#12 and JKS stores. The content decides the format, because `keytool` writes PKCS#12 into `.jks` files.
use p12_keystore::{Pkcs12Archive, error::Error};
use rustls::pki_types::PrivateKeyDer;

use super::{
    jks,
    store_types::{Password, Store},
};

/// Parses a store. `key_password` is `None` for a truststore. An error completes the sentence "FILE holds ...".
pub(super) fn read(bytes: &[u8], password: Password<'_>, key_password: Option<Password<'_>>) -> Result<Store, String> {
    if bytes.starts_with(&jks::MAGIC) {
        return jks::read(bytes, password, key_password);
    }
    // A PKCS#12 file has one password for both the store and its keys, so either password property may supply it.
    let text = password.get().or(key_password.and_then(Password::get));
    let archive = Pkcs12Archive::from_pkcs12(bytes, text.unwrap_or_default()).map_err(|error| match error {
        Error::MacError(_) => format!("a PKCS#12 store that {} does not open", password.name),
        other => format!(
            "neither PEM, JKS nor supported PKCS#12 ({other}); convert a store with `keytool -importkeystore \
             -srckeystore OLD -destkeystore NEW -deststoretype PKCS12`, or a DER certificate with `openssl x509 \
             -inform der -in OLD -out NEW`"
        ),
    })?;
    let mut store = Store::default();
    for bag in &archive.certs {
        // As in Java, trust the certificates that are marked as trusted and those that belong to a key, but not the
        // issuers in a key's chain. OpenSSL marks no certificate, so a store without keys is trusted entirely.
        if bag.trusted || bag.local_key_id.is_some() || archive.keys.is_empty() {
            store.trusted.push(bag.cert.as_der().to_vec().into());
        }
    }
    for key in &archive.keys {
        let id: Option<&[u8]> = key.local_key_id.as_ref().map(AsRef::as_ref);
        let mut next = archive.certs.iter().find(|bag| bag.local_key_id.as_deref() == id);
        let mut chain = Vec::new();
        while let Some(bag) = next.filter(|bag| !chain.contains(&bag.cert.as_der())) {
            chain.push(bag.cert.as_der());
            next = archive
                .certs
                .iter()
                .find(|other| other.cert.subject() == bag.cert.issuer());
        }
        let chain = chain.into_iter().map(|der| der.to_vec().into()).collect();
        store
            .identities
            .push((chain, PrivateKeyDer::Pkcs8(key.key.as_der().to_vec().into())));
    }
    Ok(store)
}
