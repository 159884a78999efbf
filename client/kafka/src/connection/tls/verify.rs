//! Verifies broker certificates.
use rustls::{
    CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    client::{
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor, verify_server_name,
    },
    crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature},
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::ParsedCertificate,
};

use super::revocation::Revocation;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verification {
    /// Verifies the certificate chain and the host name.
    Full,
    /// Verifies only the certificate chain (`ssl.endpoint.identification.algorithm=none`).
    Authority,
    /// Verifies nothing (`enable.ssl.certificate.verification=false`).
    Nothing,
}

#[derive(Debug)]
pub(super) struct Verifier {
    pub(super) roots: RootCertStore,
    /// The certificates that the user configured explicitly.
    pub(super) trusted: Vec<CertificateDer<'static>>,
    pub(super) algorithms: WebPkiSupportedAlgorithms,
    pub(super) check: Verification,
    pub(super) revocation: Option<Revocation>,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if self.check == Verification::Nothing {
            return Ok(ServerCertVerified::assertion());
        }
        let parsed = ParsedCertificate::try_from(certificate)?;
        let algorithms = self.algorithms.all;
        match verify_server_cert_signed_by_trust_anchor(&parsed, &self.roots, intermediates, now, algorithms) {
            // `openssl req -x509` creates self-signed CA certificates. Accept one as a server certificate if the user
            // trusts it explicitly. An expired certificate still fails, because webpki checks the dates first.
            Err(error) if is_ca_certificate(&error) && self.trusted.iter().any(|own| own == certificate) => {}
            other => other?,
        }
        if let Some(revocation) = &self.revocation {
            use CertificateError::{NotValidForName, NotValidForNameContext};
            match revocation
                .verifier()
                .verify_server_cert(certificate, intermediates, name, &[], now)
            {
                // rustls checks the name last, so the revocation check has passed. The name is handled below.
                Ok(_) | Err(Error::InvalidCertificate(NotValidForName | NotValidForNameContext { .. })) => {}
                Err(error) if is_ca_certificate(&error) => return Err(CertificateError::UnknownRevocationStatus.into()),
                Err(error) => return Err(error),
            }
        }
        if self.check == Verification::Full {
            verify_server_name(&parsed, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// Returns whether a CA certificate was presented as the server certificate.
pub(super) fn is_ca_certificate(error: &Error) -> bool {
    matches!(reason(error), Some(webpki::Error::CaUsedAsEndEntity))
}

/// Extracts a webpki error for which rustls has no variant.
pub(super) fn reason(error: &Error) -> Option<&webpki::Error> {
    match error {
        Error::InvalidCertificate(CertificateError::Other(other)) => other.0.downcast_ref(),
        _ => None,
    }
}
