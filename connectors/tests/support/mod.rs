//! Records, assertions and certificates for the tests of adapters.
#![allow(dead_code, reason = "each test program uses a part")]

pub(crate) mod application;

use std::time::Duration;

use millstream::connect::{ConnectError, ConnectErrorKind, Limit, Sink, SinkPartition, SinkRecord, SinkWriter};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use tempfile::TempDir;

/// Part of every password and payload that must stay out of errors.
pub(crate) const SECRET: &str = "s3cret";

pub(crate) fn limit(messages: usize) -> Limit {
    Limit::new(messages, 1 << 20, Duration::from_millis(100))
}

pub(crate) async fn until(what: &str, mut is_done: impl FnMut() -> bool) {
    let start = std::time::Instant::now();
    while !is_done() {
        assert!(start.elapsed().as_secs() < 60, "timed out waiting until {what}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// A sink writer that assigns consecutive offsets to its records.
pub(crate) struct Output {
    pub(crate) writer: Box<dyn SinkWriter>,
    offset: i64,
}

impl Output {
    pub(crate) async fn open(sink: &dyn Sink) -> Self {
        sink.check().await.unwrap();
        let mut partition = SinkPartition::default();
        (partition.name, partition.topic_id) = ("app-sink-0".into(), "topic".into());
        let writer = sink.open(&partition).await.unwrap();
        let offset = writer.next_offset().unwrap_or(0);
        Self { writer, offset }
    }

    pub(crate) fn record(&mut self, key: impl AsRef<[u8]>, value: Option<&str>) -> SinkRecord {
        let mut record = SinkRecord::default();
        (record.offset, record.timestamp) = (self.offset, 1_700_000_000_123);
        (record.key, record.value) = (Some(key.as_ref().into()), value.map(Into::into));
        self.offset += 1;
        record
    }

    pub(crate) async fn write(&mut self, records: &[(&str, Option<&str>)]) -> Result<(), ConnectError> {
        let records: Vec<_> = records.iter().map(|(key, value)| self.record(key, *value)).collect();
        self.writer.write(&records).await
    }
}

/// Asserts that the result is an error of this kind that contains `text` and no secret.
#[track_caller]
pub(crate) fn assert_fails<T>(result: Result<T, ConnectError>, kind: ConnectErrorKind, text: &str) {
    let Err(error) = result else {
        panic!("no error; expected `{text}`");
    };
    let message = error.to_string();
    assert!(
        error.kind() == kind && message.contains(text),
        "{error:?} is not {kind:?} with `{text}`"
    );
    assert!(!message.contains(SECRET), "{message}");
}

/// The files `ca.crt`, `server.crt` for 127.0.0.1, `client.crt` for the user `app`, their keys, and an unrelated `other.crt`.
pub(crate) struct Certificates(TempDir);

impl Certificates {
    pub(crate) fn create() -> Self {
        let files = Self(TempDir::new().unwrap());
        let write = |name: &str, pem: String| std::fs::write(files.path(name), pem).unwrap();
        let [ca, _] = ["ca", "other"].map(|name| {
            let mut params = CertificateParams::default();
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            params.distinguished_name.push(DnType::CommonName, name);
            let issuer = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
            write(&format!("{name}.crt"), issuer.pem());
            issuer
        });
        for (name, subject) in [("server", "127.0.0.1"), ("client", "app")] {
            let (mut params, key) = (
                CertificateParams::new([subject.to_owned()]).unwrap(),
                KeyPair::generate().unwrap(),
            );
            params.distinguished_name.push(DnType::CommonName, subject);
            write(&format!("{name}.crt"), params.signed_by(&key, &ca).unwrap().pem());
            write(&format!("{name}.key"), key.serialize_pem());
        }
        files
    }

    pub(crate) fn path(&self, name: &str) -> String {
        self.0.path().join(name).display().to_string()
    }

    /// The parameters of a URL that trusts `ca` and presents the client's certificate.
    pub(crate) fn parameters(&self, ca: &str) -> String {
        let [ca, certificate, key] = [ca, "client.crt", "client.key"].map(|name| self.path(name));
        format!("ca_file={ca}&cert_file={certificate}&key_file={key}")
    }
}

/// Runs the current test again in a child process with these environment variables, because a test cannot set its own.
/// In the child, returns `true`. In the parent, asserts that the child's test passed, and returns `false`.
pub(crate) fn rerun_in_child(variables: &[(&str, &str)]) -> bool {
    if std::env::var_os("MILLSTREAM_TEST_CHILD").is_some() {
        return true;
    }
    let output = std::process::Command::new(std::env::current_exe().unwrap())
        .args(["--exact", std::thread::current().name().unwrap()])
        .env("MILLSTREAM_TEST_CHILD", "1")
        .envs(variables.iter().copied())
        .output();
    let text = String::from_utf8(output.unwrap().stdout).unwrap();
    assert!(text.contains("1 passed"), "{text}");
    false
}
