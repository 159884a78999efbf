//! Checks that every kind of client applies its TLS settings in the handshake. The peer is a TLS server on loopback.
use std::{
    net::TcpListener,
    path::Path,
    sync::{Arc, mpsc},
    time::{Duration, Instant},
};

use millstream::{
    cluster::{Cluster, Isolation, kafka::KafkaCluster},
    internal::cluster::{ConsumerConfig, GroupRequest, ProducerConfig},
};
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, CertifiedIssuer, DnType, IsCa, KeyIdMethod,
    KeyPair, RevokedCertParams, date_time_ymd,
};
use rustls::{
    ALL_VERSIONS, ServerConfig, ServerConnection, SupportedProtocolVersion, pki_types::PrivateKeyDer, version::TLS12,
};

use crate::support::{TIMEOUT, waker};

const SERIAL: u64 = 7;

struct Authority(CertifiedIssuer<'static, KeyPair>);

impl Authority {
    fn new(name: &str) -> Self {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Self(CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap())
    }

    fn write_crl(&self, path: &Path, revoked: u64, expires_in_year: i32) {
        let params = CertificateRevocationListParams {
            this_update: date_time_ymd(2000, 1, 1),
            next_update: date_time_ymd(expires_in_year, 1, 1),
            crl_number: 1_u64.into(),
            issuing_distribution_point: None,
            revoked_certs: vec![RevokedCertParams {
                serial_number: revoked.into(),
                revocation_time: date_time_ymd(2000, 1, 1),
                reason_code: None,
                invalidity_date: None,
            }],
            key_identifier_method: KeyIdMethod::Sha256,
        };
        std::fs::write(path, params.signed_by(&self.0).unwrap().pem().unwrap()).unwrap();
    }

    /// Starts a TLS server, and returns a `KafkaCluster` that connects to it with `settings`. For each handshake, the
    /// returned channel receives the TLS version, cipher suite and key exchange group, or the text `failed`.
    fn serve(
        &self,
        versions: &[&'static SupportedProtocolVersion],
        settings: &[(&str, &str)],
    ) -> (KafkaCluster, mpsc::Receiver<String>) {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
        params.serial_number = Some(SERIAL.into());
        let chain = vec![params.signed_by(&key, &self.0).unwrap().der().clone()];
        let config = ServerConfig::builder_with_provider(Arc::new(rustls_graviola::default_provider()))
            .with_protocol_versions(versions)
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(chain, PrivateKeyDer::Pkcs8(key.serialize_der().into()));
        let config = Arc::new(config.unwrap());
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let (sender, handshakes) = mpsc::channel();
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let mut tls = ServerConnection::new(config.clone()).unwrap();
                let _ = sender.send(match tls.complete_io(&mut stream) {
                    Ok(_) => {
                        let group = tls.negotiated_key_exchange_group().map(|group| group.name());
                        format!("{:?}", (tls.protocol_version(), tls.negotiated_cipher_suite(), group))
                    }
                    Err(_) => "failed".into(),
                });
            }
        });
        let pem = self.0.pem();
        let properties = [&[("security.protocol", "SSL"), ("ssl.ca.pem", pem.as_str())], settings].concat();
        let properties: Vec<_> = properties
            .iter()
            .map(|&(name, value)| (name.to_owned(), value.to_owned()))
            .collect();
        (KafkaCluster::connect(&address, &properties).unwrap(), handshakes)
    }

    fn assert_handshakes(
        &self,
        versions: &[&'static SupportedProtocolVersion],
        settings: &[(&str, &str)],
        expected: &str,
    ) {
        for kind in ["admin", "group", "consumer", "producer"] {
            let (cluster, handshakes) = self.serve(versions, settings);
            let (mut drive, start) = (client(&cluster, kind), Instant::now());
            let handshake = loop {
                drive();
                if let Ok(handshake) = handshakes.recv_timeout(Duration::from_millis(20)) {
                    break handshake;
                }
                assert!(start.elapsed() < TIMEOUT, "the {kind} did not connect");
            };
            assert!(handshake.contains(expected), "{kind} with {settings:?}: {handshake}");
        }
    }
}

/// Creates a client of this kind. Returns a function that polls the client, which makes it connect.
fn client(cluster: &KafkaCluster, kind: &str) -> Box<dyn FnMut()> {
    match kind {
        "admin" => {
            let mut admin = cluster.admin("c").unwrap();
            Box::new(move || drop(admin.topics(Duration::ZERO)))
        }
        "group" => {
            let mut group = cluster.group("c", "g", waker()).unwrap();
            group.send(GroupRequest::DescribeMember { member_id: "m".into() });
            Box::new(move || drop(group.poll()))
        }
        "consumer" => {
            let config = ConsumerConfig::new("c", Isolation::ReadCommitted);
            let mut consumer = cluster.consumer(&config, waker()).unwrap();
            Box::new(move || drop(consumer.serve()))
        }
        _ => {
            let config = ProducerConfig::new("c", None, TIMEOUT);
            let mut producer = cluster.producer(&config, waker()).unwrap();
            Box::new(move || drop(producer.serve()))
        }
    }
}

#[test]
fn only_enabled_versions_are_negotiated() {
    let authority = Authority::new("ca");
    authority.assert_handshakes(&[&TLS12], &[("ssl.protocol", "TLSv1.3")], "TLSv1_2");
    authority.assert_handshakes(&[&TLS12], &[("ssl.enabled.protocols", "TLSv1.3")], "failed");
    authority.assert_handshakes(ALL_VERSIONS, &[("ssl.enabled.protocols", "TLSv1.3")], "TLSv1_3");
    authority.assert_handshakes(
        ALL_VERSIONS,
        &[("ssl.enabled.protocols", "TLSv1.2, TLSv1.1")],
        "TLSv1_2",
    );
    authority.assert_handshakes(ALL_VERSIONS, &[("ssl.protocol", "TLSv1.2")], "TLSv1_2");
}

#[test]
fn only_listed_cipher_suites_are_negotiated() {
    let authority = Authority::new("ca");
    for (versions, suites, expected) in [
        (ALL_VERSIONS, "TLS_CHACHA20_POLY1305_SHA256", "TLS13_CHACHA20"),
        (
            ALL_VERSIONS,
            "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384",
            "ECDSA_WITH_AES_256",
        ),
        (&[&TLS12], "TLS_AES_256_GCM_SHA384", "failed"),
        (
            &[&TLS12],
            "AES128-SHA:ECDHE-ECDSA-CHACHA20-POLY1305",
            "ECDSA_WITH_CHACHA20",
        ),
        (&[&TLS12], "ECDHE-ECDSA-AES256-GCM-SHA384", "ECDSA_WITH_AES_256"),
    ] {
        authority.assert_handshakes(versions, &[("ssl.cipher.suites", suites)], expected);
    }
}

#[test]
fn only_listed_curves_are_negotiated() {
    Authority::new("ca").assert_handshakes(ALL_VERSIONS, &[("ssl.curves.list", "P-521:P-384")], "secp384r1");
}

#[test]
fn a_certificate_is_accepted_only_if_a_current_crl_of_its_issuer_does_not_list_it() {
    let (authority, file) = (Authority::new("ca"), tempfile::NamedTempFile::new().unwrap());
    let settings = [("ssl.crl.location", file.path().to_str().unwrap())];
    for (issuer, revoked, expires, expected) in [
        (&authority, SERIAL, 2999, "failed"),
        (&authority, SERIAL + 1, 2001, "failed"),
        (&Authority::new("other"), SERIAL + 1, 2999, "failed"),
        (&authority, SERIAL + 1, 2999, "TLSv1_3"),
    ] {
        issuer.write_crl(file.path(), revoked, expires);
        authority.assert_handshakes(ALL_VERSIONS, &settings, expected);
    }
    // A CRL that is replaced after start-up applies to the next connection.
    let (cluster, _) = authority.serve(ALL_VERSIONS, &settings);
    authority.write_crl(file.path(), SERIAL, 2999);
    let error = cluster.admin("c").unwrap().topics(TIMEOUT).unwrap_err();
    assert!(
        error.message.contains("revoked") && error.message.contains("ssl.crl.location"),
        "{error}"
    );
}
