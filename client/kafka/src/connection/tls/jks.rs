//! Reads Java's JKS format: length-prefixed entries, followed by a SHA-1 digest that is keyed with the password.
//!
//! The `jks` crate is not used, for two reasons. It allocates memory for lengths that it has not checked. It also
//! always verifies the digest, so it cannot read a truststore if no password is configured.
use bytes::Buf;
use pkcs8::der::{AnyRef, Decode};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use sha1::{Digest, Sha1};

use super::store_types::{Password, Store};

pub(super) const MAGIC: [u8; 4] = [0xfe, 0xed, 0xfe, 0xed];
const DIGEST_BYTES: usize = 20;
const CORRUPT: &str = "a corrupt JKS store";

struct Entry<'a> {
    encrypted_key: Option<&'a [u8]>,
    chain: Vec<CertificateDer<'static>>,
}

pub(super) fn read(bytes: &[u8], password: Password<'_>, key_password: Option<Password<'_>>) -> Result<Store, String> {
    let (content, expected) = bytes.split_last_chunk::<DIGEST_BYTES>().ok_or(CORRUPT)?;
    let entries = entries(content).ok_or(CORRUPT)?;
    // As in Java, the integrity check is skipped without a password.
    if password
        .get()
        .is_some_and(|text| digest(text, &[b"Mighty Aphrodite", content]) != *expected)
    {
        return Err(format!("a JKS store that {} does not open", password.name));
    }
    let mut store = Store::default();
    for entry in entries {
        store.trusted.extend(entry.chain.first().cloned());
        if let (Some(encrypted), Some(own)) = (entry.encrypted_key, key_password) {
            let key = decrypt(encrypted, own.get().or(password.get()).unwrap_or_default());
            let key = key.ok_or_else(|| format!("a key that {} does not decrypt", own.name))?;
            store.identities.push((entry.chain, PrivateKeyDer::Pkcs8(key.into())));
        }
    }
    Ok(store)
}

fn entries(content: &[u8]) -> Option<Vec<Entry<'_>>> {
    let from = &mut content.strip_prefix(&MAGIC)?.strip_prefix(&2_u32.to_be_bytes())?;
    let mut entries = Vec::new();
    for _ in 0..from.try_get_u32().ok()? {
        let (tag, _alias, _created) = (from.try_get_u32().ok()?, field(from, 2)?, from.try_get_u64().ok()?);
        let (encrypted_key, certificates) = match tag {
            1 => (Some(field(from, 4)?), from.try_get_u32().ok()?),
            2 => (None, 1),
            _ => return None,
        };
        let mut chain = Vec::new();
        for _ in 0..certificates {
            let _type = field(from, 2)?;
            chain.push(field(from, 4)?.to_vec().into());
        }
        entries.push(Entry { encrypted_key, chain });
    }
    from.is_empty().then_some(entries)
}

fn field<'a>(from: &mut &'a [u8], length_bytes: usize) -> Option<&'a [u8]> {
    let length = usize::try_from(from.try_get_uint(length_bytes).ok()?).ok()?;
    from.split_off(..length)
}

/// Decrypts a private key. JKS XORs it with a chain of digests that starts from a salt, and appends the key's digest.
fn decrypt(encrypted_key_info: &[u8], password: &str) -> Option<Vec<u8>> {
    let fields = Vec::<AnyRef<'_>>::from_der(encrypted_key_info).ok()?;
    let (salt, rest) = fields.get(1)?.value().split_first_chunk::<DIGEST_BYTES>()?;
    let (encrypted, expected) = rest.split_last_chunk::<DIGEST_BYTES>()?;
    let stream = std::iter::successors(Some(*salt), |block| Some(digest(password, &[block])));
    let key: Vec<u8> = encrypted
        .iter()
        .zip(stream.skip(1).flatten())
        .map(|(a, b)| a ^ b)
        .collect();
    (digest(password, &[&key]) == *expected).then_some(key)
}

fn digest(password: &str, parts: &[&[u8]]) -> [u8; DIGEST_BYTES] {
    let mut hash = Sha1::new();
    password.encode_utf16().for_each(|unit| hash.update(unit.to_be_bytes()));
    parts.iter().for_each(|part| hash.update(part));
    hash.finalize().into()
}

#[cfg(test)]
mod tests {
    #[test]
    fn decoder_never_panics() {
        crate::replay::decode_everything("jks", |bytes| {
            let content = &bytes[..bytes.len().saturating_sub(super::DIGEST_BYTES)];
            for entry in super::entries(content).unwrap_or_default() {
                assert_eq!(super::decrypt(entry.encrypted_key.unwrap_or_default(), "wrong"), None);
            }
        });
    }
}
