//! Kerberos authentication against a broker that accepts no other mechanism.
#![cfg(feature = "kerberos")]

use std::{
    fs,
    path::Path,
    time::{Duration, Instant},
};

use millstream_integration_tests::{
    app::{AppOptions, AppProcess},
    kafka::{Access, KafkaServer, NewRecord, Realm, ServerConfig, free_ports},
};

use crate::support::TIMEOUT;

const RECORDS: usize = 500;

/// Starts an application on the GSSAPI listener, with an optional client keytab.
fn start(realm: &Realm, port: u16, directory: &Path, keytab: Option<&Path>) -> AppProcess {
    let path = |path: &Path| path.display().to_string();
    let mut environment = vec![
        ("KRB5_CONFIG".to_owned(), path(&realm.config())),
        (
            "KRB5CCNAME".to_owned(),
            format!("FILE:{}", path(&directory.join("tickets"))),
        ),
    ];
    environment.extend(keytab.map(|keytab| ("KRB5_CLIENT_KTNAME".to_owned(), path(keytab))));
    let options = AppOptions {
        // The host name must match the broker's principal.
        access: Access::plain(format!("localhost:{port}")),
        application_id: "kerberos".into(),
        state_dir: directory.join("state"),
        exactly_once: true,
        input: "in".into(),
        output: "out".into(),
        state_memory_bytes: 16 << 20,
        arguments: [
            "--property",
            "security.protocol=SASL_PLAINTEXT",
            "--property",
            "sasl.mechanism=GSSAPI",
        ]
        .map(str::to_owned)
        .into(),
        environment,
        ..AppOptions::default()
    };
    // The optimised build lacks the `kerberos` feature.
    let binary = Path::new(env!("CARGO_BIN_EXE_counting-app"));
    AppProcess::start(binary, &options, &directory.join("log")).unwrap()
}

#[test]
fn application_reauthenticates_and_reports_missing_credentials() {
    let realm = Realm::start().unwrap();
    let ada = realm.keytab("ada").unwrap();
    let port = free_ports(1).unwrap()[0];
    // Short sessions force frequent reauthentication.
    let config = realm
        .secure(ServerConfig::new(1), port)
        .unwrap()
        .property("connections.max.reauth.ms", 1_500);
    let server = KafkaServer::start_with(&config).unwrap();
    let observer = server.observer().unwrap();
    observer.create_topics(&["in", "out"], 2).unwrap();
    let directory = tempfile::tempdir().unwrap();

    let app_without_keytab = start(&realm, port, directory.path(), None);
    let begin = Instant::now();
    let log = directory.path().join("log");
    let message = loop {
        let said = fs::read_to_string(&log).unwrap();
        if said.contains("no Kerberos ticket for kafka/localhost") {
            break said;
        }
        assert!(begin.elapsed() < Duration::from_secs(15), "no ticket error in: {said}");
        std::thread::sleep(Duration::from_millis(50));
    };
    assert!(message.contains("KRB5_CLIENT_KTNAME"), "{message}");
    drop(app_without_keytab);

    let app = start(&realm, port, directory.path(), Some(&ada));
    assert!(
        app.wait_until_running(TIMEOUT).is_some(),
        "the application did not start: {}",
        fs::read_to_string(&log).unwrap()
    );
    let begin = Instant::now();
    for round in 0..5 {
        let batch: Vec<_> = (0..RECORDS / 5)
            .map(|n| NewRecord::new(format!("k{}", n % 10), round.to_string()))
            .collect();
        observer.produce("in", &batch).unwrap();
        std::thread::sleep(Duration::from_secs(1));
    }
    while observer.read_committed("out").unwrap().len() < RECORDS {
        assert!(begin.elapsed() < TIMEOUT, "{}", fs::read_to_string(&log).unwrap());
        std::thread::sleep(Duration::from_millis(100));
    }
    assert_eq!(observer.read_committed("out").unwrap().len(), RECORDS);
    assert!(app.stop(TIMEOUT).unwrap());
}
