//! When the PostgreSQL sink encrypts its connection. The workspace's test build has this program, unlike `postgres`.
#![allow(clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking")]

mod support;

use millstream::connect::Sink;
use millstream_connectors::Postgres;
use tokio::{io::AsyncReadExt, net::TcpListener};

#[tokio::test]
async fn the_first_message_asks_for_tls_unless_that_is_disabled() {
    const SSL_REQUEST: [u8; 8] = [0, 0, 0, 8, 4, 210, 22, 47];
    for (parameters, asks) in [
        ("", true),
        ("?sslmode=prefer", true),
        ("?sslmode=require", true),
        ("?sslmode=disable", false),
    ] {
        let server = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!(
            "postgres://shop:s3cret@{}/shop{parameters}",
            server.local_addr().unwrap()
        );
        let (sink, mut first) = (Postgres::table(url, "scores"), [0; 8]);
        tokio::select! {
            result = sink.check() => panic!("no connection with `{parameters}`: {result:?}"),
            _ = async { server.accept().await.unwrap().0.read_exact(&mut first).await.unwrap() } => {}
        }
        assert_eq!(first == SSL_REQUEST, asks, "`{parameters}`");
    }
}

mod extended {
    use millstream::connect::{ConnectErrorKind::Fatal, Sink};
    use millstream_connectors::Postgres;
    use millstream_test_broker::PostgresServer;

    use crate::support::{Certificates, Output, assert_fails, rerun_in_child};

    /// This reaches the server on 127.0.0.1, but is no loopback address to the sink.
    const REMOTE: &str = "0.0.0.0";
    /// The column `tls` records whether the session that wrote the row was encrypted.
    const SCHEMA: &str = "CREATE FUNCTION is_tls() RETURNS bool LANGUAGE sql
        AS 'SELECT ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()';
        CREATE TABLE t (id int PRIMARY KEY, n int, tls bool DEFAULT is_tls());";

    fn start(certificates: Option<&Certificates>) -> PostgresServer {
        let mut server = PostgresServer::start().unwrap();
        server.sql(SCHEMA).unwrap();
        if let Some(files) = certificates {
            for name in ["server.crt", "server.key"] {
                server
                    .write_file(name, &std::fs::read(files.path(name)).unwrap())
                    .unwrap();
            }
            server.sql("ALTER SYSTEM SET ssl = on").unwrap();
            server.restart().unwrap();
        }
        server
    }

    fn sink(server: &PostgresServer, host: &str, parameters: &str) -> Postgres {
        let port = server.port();
        Postgres::table(
            format!("postgres://postgres:s3cret@{host}:{port}/postgres{parameters}"),
            "t",
        )
    }

    async fn writes_with_tls(server: &PostgresServer, host: &str, parameters: &str) -> bool {
        let mut output = Output::open(&sink(server, host, parameters)).await;
        output.write(&[("1", Some(r#"{"n":2}"#))]).await.unwrap();
        server.sql("DELETE FROM t RETURNING tls").unwrap() == "t"
    }

    #[tokio::test]
    async fn a_server_without_tls_is_used_only_on_loopback_or_with_sslmode_disable() {
        let server = start(None);
        for parameters in ["", "?sslmode=prefer"] {
            assert_fails(
                sink(&server, REMOTE, parameters).check().await,
                Fatal,
                "`sslmode=disable`",
            );
            assert!(!writes_with_tls(&server, "127.0.0.1", parameters).await);
            assert!(!writes_with_tls(&server, "localhost", parameters).await);
        }
        assert!(!writes_with_tls(&server, REMOTE, "?sslmode=disable").await);
        let required = sink(&server, "127.0.0.1", "?sslmode=require");
        assert_fails(required.check().await, Fatal, "does not support TLS");
    }

    /// Debian's package enables TLS with a self-signed certificate.
    #[tokio::test]
    async fn an_untrusted_certificate_leads_to_plain_text_only_on_loopback() {
        let files = Certificates::create();
        let mut server = start(Some(&files));
        assert!(!writes_with_tls(&server, "127.0.0.1", "").await);
        assert!(writes_with_tls(&server, "127.0.0.1", &format!("?ca_file={}", files.path("ca.crt"))).await);
        let wrong_ca = format!("?sslmode=prefer&ca_file={}", files.path("other.crt"));
        assert_fails(
            sink(&server, "127.0.0.1", &wrong_ca).check().await,
            Fatal,
            "UnknownIssuer",
        );
        assert_fails(sink(&server, REMOTE, "").check().await, Fatal, "`ca_file`");

        server
            .write_file("pg_hba.conf", b"hostssl all all 127.0.0.1/32 trust\n")
            .unwrap();
        server.restart().unwrap();
        for part in ["no encryption", "UnknownIssuer"] {
            assert_fails(sink(&server, "127.0.0.1", "").check().await, Fatal, part);
        }
    }

    #[tokio::test]
    async fn a_url_without_parameters_uses_tls_if_the_system_trusts_the_server() {
        let files = Certificates::create();
        if rerun_in_child(&[("SSL_CERT_FILE", &files.path("trusted.crt"))]) {
            std::fs::copy(files.path("ca.crt"), std::env::var("SSL_CERT_FILE").unwrap()).unwrap();
            let server = start(Some(&files));
            assert!(writes_with_tls(&server, "127.0.0.1", "").await);
            assert!(writes_with_tls(&server, "127.0.0.1", "?sslmode=prefer").await);
            assert!(!writes_with_tls(&server, "127.0.0.1", "?sslmode=disable").await);
        }
    }
}
