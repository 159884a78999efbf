//! The types that the readers of PEM, PKCS#12 and JKS files share.
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use crate::connection::Properties;

pub(super) type Certificates = Vec<CertificateDer<'static>>;
pub(super) type Identity = (Certificates, PrivateKeyDer<'static>);

/// The content of a PKCS#12 or JKS file.
#[derive(Default)]
pub(super) struct Store {
    pub(super) trusted: Certificates,
    pub(super) identities: Vec<Identity>,
}

/// A password property. It is looked up only when it is needed, because a security property that is never looked up
/// causes a warning that it has no effect.
#[derive(Clone, Copy)]
pub(super) struct Password<'a> {
    pub(super) name: &'static str,
    pub(super) properties: &'a Properties,
}

impl<'a> Password<'a> {
    pub(super) fn get(self) -> Option<&'a str> {
        self.properties.non_empty(self.name)
    }
}
