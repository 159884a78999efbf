//! Whether the certificate of a broker is to be believed.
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
pub(crate) enum Check {
    /// The authority and the host name.
    Full,
    /// The authority only (`ssl.endpoint.identification.algorithm=none`).
    Authority,
    /// `enable.ssl.certificate.verification=false`
    Nothing,
}

#[derive(Debug)]
pub(super) struct Verifier {
    pub(super) roots: RootCertStore,
    /// Certificates a user named one by one.
    pub(super) trusted: Vec<CertificateDer<'static>>,
    pub(super) algorithms: WebPkiSupportedAlgorithms,
    pub(super) check: Check,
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
        if self.check == Check::Nothing {
            return Ok(ServerCertVerified::assertion());
        }
        let parsed = ParsedCertificate::try_from(certificate)?;
        let algorithms = self.algorithms.all;
        match verify_server_cert_signed_by_trust_anchor(&parsed, &self.roots, intermediates, now, algorithms) {
            // `openssl req -x509` makes certificates that are their own authority. One that the user gave us itself needs no
            // other; its dates have been looked at before its kind.
            Err(error) if is_authority(&error) && self.trusted.iter().any(|own| own == certificate) => {}
            other => other?,
        }
        if let Some(revocation) = &self.revocation {
            use CertificateError::{NotValidForName, NotValidForNameContext};
            match revocation
                .verifier()
                .verify_server_cert(certificate, intermediates, name, &[], now)
            {
                // rustls checks the name last. Whether it matters is decided below.
                Ok(_) | Err(Error::InvalidCertificate(NotValidForName | NotValidForNameContext { .. })) => {}
                Err(error) if is_authority(&error) => return Err(CertificateError::UnknownRevocationStatus.into()),
                Err(error) => return Err(error),
            }
        }
        if self.check == Check::Full {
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

/// The certificate of an authority stands where that of a server should.
pub(super) fn is_authority(error: &Error) -> bool {
    matches!(reason(error), Some(webpki::Error::CaUsedAsEndEntity))
}

/// What rustls has no name for.
pub(super) fn reason(error: &Error) -> Option<&webpki::Error> {
    match error {
        Error::InvalidCertificate(CertificateError::Other(other)) => other.0.downcast_ref(),
        _ => None,
    }
}
