//! Builds the rustls configuration from the `ssl.*` properties and the files that they name.
use std::sync::Arc;

use rustls::{
    ClientConfig, RootCertStore,
    client::Resumption,
    crypto::CryptoProvider,
    pki_types::CertificateDer,
    sign::{CertifiedKey, SingleCertAndKey},
};

use super::{
    files, policy, provider,
    revocation::Revocation,
    store_types::Identity,
    verify::{Verification, Verifier},
};
use crate::connection::Properties;

pub(super) fn load(properties: &Properties) -> Result<Arc<ClientConfig>, String> {
    let (check, crl_path) = (check(properties), properties.non_empty("ssl.crl.location"));
    if crl_path.is_some() && check == Verification::Nothing {
        return Err("ssl.crl.location has no effect with enable.ssl.certificate.verification=false: remove one".into());
    }
    let mut provider = Arc::unwrap_or_clone(provider::provider().map_err(|error| error.message)?);
    let versions = policy::restrict(&mut provider, properties)?;
    let provider = Arc::new(provider);
    let identity = files::identity(properties)?;
    let (roots, trusted) = match check {
        Verification::Nothing => (RootCertStore::empty(), Vec::new()),
        _ => trust_anchors(properties)?,
    };
    let revocation = |path| Revocation::new(path, Arc::new(roots.clone()), provider.clone());
    let verifier = Verifier {
        revocation: crl_path.map(revocation).transpose()?,
        roots,
        trusted,
        algorithms: provider.signature_verification_algorithms,
        check,
    };
    let config = ClientConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&versions)
        .map_err(|error| format!("TLS cannot be set up: {error}"))?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    let mut config = match identity {
        None => config.with_no_client_auth(),
        Some(identity) => config.with_client_cert_resolver(Arc::new(client_cert_resolver(identity, &provider)?)),
    };
    if crl_path.is_some() {
        // A resumed TLS session skips certificate verification, so it would not detect a revoked certificate.
        config.resumption = Resumption::disabled();
    }
    Ok(Arc::new(config))
}

fn check(properties: &Properties) -> Verification {
    if properties.is_set_to_other("enable.ssl.certificate.verification", "true", "false") {
        tracing::warn!(
            "enable.ssl.certificate.verification=false: brokers are not authenticated and can be impersonated"
        );
        Verification::Nothing
    } else if properties.is_set_to_other("ssl.endpoint.identification.algorithm", "https", "none") {
        Verification::Authority
    } else {
        Verification::Full
    }
}

fn client_cert_resolver((chain, key): Identity, provider: &CryptoProvider) -> Result<SingleCertAndKey, String> {
    let key = provider.key_provider.load_private_key(key).map_err(|error| {
        format!("the client key is not supported ({error}); use RSA with 2048 bits or more, or ECDSA P-256 or P-384")
    })?;
    let leaf = chain
        .first()
        .ok_or("ssl.keystore.location has no certificate for its key")?;
    // Check that the key belongs to the certificate by searching the certificate's bytes for the public key. The check
    // of rustls parses the certificate, and so rejects X.509 version 1, which brokers accept.
    if key
        .public_key()
        .is_some_and(|public| !leaf.windows(public.len().max(1)).any(|part| part == &public[..]))
    {
        return Err("the client certificate and key do not match".into());
    }
    Ok(CertifiedKey::new(chain, key).into())
}

fn trust_anchors(properties: &Properties) -> Result<(RootCertStore, Vec<CertificateDer<'static>>), String> {
    let mut roots = RootCertStore::empty();
    let Some(trusted) =
        files::read_ca_certificates(properties, ["ssl.ca.pem", "ssl.ca.location", "ssl.truststore.password"])?
    else {
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        if roots.is_empty() {
            return Err(
                "this machine has no list of trusted CA certificates (Debian: package ca-certificates): \
                 install it, or set ssl.ca.location to a PEM file"
                    .into(),
            );
        }
        return Ok((roots, Vec::new()));
    };
    roots.add_parsable_certificates(trusted.iter().cloned());
    match roots.is_empty() {
        true => Err("the trusted CA certificates cannot be read".into()),
        false => Ok((roots, trusted)),
    }
}
