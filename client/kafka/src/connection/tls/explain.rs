//! Turns TLS handshake failures into messages with a remedy.
use rustls::{AlertDescription, CertificateError, Error};

use super::verify::{is_ca_certificate, reason};

const RESTRICTIONS: &str = "check ssl.enabled.protocols, ssl.protocol, ssl.cipher.suites and ssl.curves.list";
const REISSUE: &str = "reissue it with `openssl x509 -req -in broker.csr -CA ca.pem -CAkey ca.key -days 365 -out \
    broker.pem -extfile <(echo subjectAltName=DNS:HOST)`";

/// Describes a TLS error as the rest of a sentence that starts with "the broker at HOST:PORT". Returns `None` for a
/// plain I/O error, which may be transient.
pub(crate) fn explain_tls_error(error: &std::io::Error) -> Option<String> {
    let error = error.get_ref()?.downcast_ref::<Error>()?;
    Some(match error {
        Error::InvalidCertificate(why) => {
            let what = certificate(error, why);
            format!("presented a certificate that is not accepted: {what}")
        }
        Error::AlertReceived(alert) => describe_alert(*alert),
        Error::InvalidMessage(_) => {
            "does not speak TLS there: set security.protocol to PLAINTEXT or SASL_PLAINTEXT, or use the port for TLS"
                .into()
        }
        Error::PeerIncompatible(why) => {
            format!("supports no TLS parameters that this client allows ({why:?}); {RESTRICTIONS}")
        }
        other => format!("violated the TLS protocol: {other}"),
    })
}

fn certificate(error: &Error, why: &CertificateError) -> String {
    const AUTHORITY: &str = "set ssl.ca.location to a PEM file with the CA certificate";
    match why {
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
            "it has expired (or the clock of this machine is wrong)".into()
        }
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
            "it is not valid yet (or the clock of this machine is wrong)".into()
        }
        CertificateError::Revoked => "it has been revoked (ssl.crl.location)".into(),
        CertificateError::UnknownRevocationStatus => "ssl.crl.location has no CRL of its issuer; add one".into(),
        CertificateError::ExpiredRevocationList | CertificateError::ExpiredRevocationListContext { .. } => {
            "the CRL of its issuer in ssl.crl.location has expired; replace the file".into()
        }
        CertificateError::UnknownIssuer => format!("the authority that signed it is not trusted; {AUTHORITY}"),
        CertificateError::NotValidForName => "it is for another host name".into(),
        CertificateError::NotValidForNameContext { presented, .. } if presented.is_empty() => {
            format!("it has no subjectAltName, and its common name (CN) is not used as a host name; {REISSUE}")
        }
        CertificateError::NotValidForNameContext { expected, presented } => {
            let names = presented
                .iter()
                .map(|name| inner_name(name))
                .collect::<Vec<_>>()
                .join(", ");
            format!(
                "it is for {names}, not for {}; use an address that it names, or set ssl.endpoint.identification.algorithm=none",
                expected.to_str()
            )
        }
        CertificateError::BadSignature => format!("it was not signed by the authority it names; {AUTHORITY}"),
        _ if is_ca_certificate(error) => {
            format!("it is self-signed and is not trusted; {AUTHORITY}, or with this certificate itself")
        }
        _ => match reason(error) {
            Some(webpki::Error::UnsupportedCertVersion) => {
                format!("it is an X.509 version 1 certificate; {REISSUE}")
            }
            Some(other) => format!("{other}"),
            None => format!("{why}"),
        },
    }
}

/// Extracts the name from `DnsName("a.example")` or `IpAddress(127.0.0.1)`.
fn inner_name(name: &str) -> &str {
    let inner = name.split_once('(').and_then(|(_, rest)| rest.strip_suffix(')'));
    inner.unwrap_or(name).trim_matches('"')
}

fn describe_alert(alert: AlertDescription) -> String {
    match alert {
        AlertDescription::CertificateRequired
        | AlertDescription::BadCertificate
        | AlertDescription::HandshakeFailure
        | AlertDescription::NoCertificate => format!(
            "ended the TLS handshake ({alert:?}): it may require a client certificate (mutual TLS); set \
             ssl.certificate.location and ssl.key.location, or {RESTRICTIONS}"
        ),
        AlertDescription::UnknownCA
        | AlertDescription::CertificateUnknown
        | AlertDescription::CertificateExpired
        | AlertDescription::CertificateRevoked
        | AlertDescription::AccessDenied
        | AlertDescription::UnsupportedCertificate => {
            format!("does not accept the client certificate ({alert:?}); see ssl.certificate.location")
        }
        AlertDescription::ProtocolVersion | AlertDescription::InsufficientSecurity => {
            format!("ended the TLS handshake ({alert:?}); {RESTRICTIONS}")
        }
        other => format!("ended the TLS handshake ({other:?})"),
    }
}
