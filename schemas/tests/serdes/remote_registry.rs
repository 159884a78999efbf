//! Tests against an HTTP registry that is unavailable, rejects requests or is not a registry.
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use millstream::dsl::serde::Serde;
use millstream_schemas::{RegistryBuilder, SchemaRegistry};
use rustls::pki_types::PrivateKeyDer;
use rustls::{ServerConfig, ServerConnection, StreamOwned};

use crate::support::{read_request, write_response};

/// Serves these (status, body) responses in order and records the requests. `secure` can wrap a connection in TLS.
fn serve_responses<S: Read + Write>(
    responses: Vec<(u16, &'static str)>,
    secure: impl Fn(TcpStream) -> S + Send + 'static,
) -> (SocketAddr, Arc<Mutex<Vec<String>>>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let requests = Arc::new(Mutex::new(Vec::new()));
    let recorded = requests.clone();
    thread::spawn(move || {
        for (status, body) in responses {
            let mut stream = secure(listener.accept().unwrap().0);
            if let Some((head, content)) = read_request(&mut stream) {
                recorded.lock().unwrap().push(head + &content);
                write_response(&mut stream, status, body).unwrap();
            }
        }
    });
    (address, requests)
}

fn server(responses: Vec<(u16, &'static str)>) -> (RegistryBuilder, Arc<Mutex<Vec<String>>>) {
    let (address, requests) = serve_responses(responses, |stream| stream);
    (
        SchemaRegistry::builder(&format!("http://ann:s%65cret@{address}")),
        requests,
    )
}

#[test]
fn tls_registry_is_trusted_if_its_ca_is_configured() {
    let certified = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let pem = certified.cert.pem();
    let key = PrivateKeyDer::try_from(certified.signing_key.serialize_der()).unwrap();
    let config = ServerConfig::builder_with_provider(millstream::internal::crypto_provider().unwrap())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![certified.cert.der().clone()], key)
        .unwrap();
    let config = Arc::new(config);
    let secure = move |stream| StreamOwned::new(ServerConnection::new(config.clone()).unwrap(), stream);
    let schema = r#"{"schema": "\"string\""}"#;
    let (address, _) = serve_responses(vec![(200, schema), (200, schema)], secure);
    let registry = || SchemaRegistry::builder(&format!("https://{address}")).retry_timeout(Duration::ZERO);
    assert_eq!(
        registry().ca_certificates(pem).build().unwrap().schema(1).unwrap().text,
        "\"string\""
    );
    let error = registry().build().unwrap().schema(1).unwrap_err().to_string();
    assert!(error.contains("certificate"), "{error}");
    let none = registry().ca_certificates("nothing").build().unwrap_err().to_string();
    assert!(none.contains("no certificate in the PEM text"), "{none}");
}

#[test]
fn busy_registry_is_retried() {
    let (registry, requests) = server(vec![(503, "busy"), (500, ""), (200, r#"{"id":7}"#)]);
    let names = registry.build().unwrap().avro_of::<String>("\"string\"").unwrap();
    let mut bytes = Vec::new();
    names.serialize(&"tea".to_owned(), &mut bytes).unwrap();
    assert_eq!(bytes, [0, 0, 0, 0, 7, 6, b't', b'e', b'a']);
    names.serialize(&"tea".to_owned(), &mut bytes).unwrap();
    let requests = requests.lock().unwrap();
    assert_eq!(requests.len(), 3, "a cached schema must not be registered again");
    assert!(
        requests[0].starts_with("POST /subjects/string/versions "),
        "{}",
        requests[0]
    );
    assert!(requests[0].contains("Basic YW5uOnNlY3JldA=="), "{}", requests[0]);
    assert!(requests[0].ends_with(r#"{"schema":"\"string\""}"#), "{}", requests[0]);
}

#[test]
fn rejected_request_reports_a_remedy() {
    for (status, body, expected) in [
        (
            401,
            r#"{"error_code":401,"message":"Unauthorized"}"#,
            "Check user, password or token",
        ),
        (
            409,
            r#"{"error_code":409,"message":"incompatible"}"#,
            "give new fields a default",
        ),
        (
            404,
            "<html>a web server</html>",
            "Is this the address of a schema registry?",
        ),
        (
            422,
            r#"{"error_code":42201,"message":"no schema"}"#,
            "no schema (HTTP 422, code 42201)",
        ),
    ] {
        let (registry, _) = server(vec![(status, body)]);
        let names = registry.build().unwrap().avro_of::<String>("\"string\"").unwrap();
        let error = names.serialize(&"tea".to_owned(), &mut Vec::new()).unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
        assert!(error.is_unavailable(), "{error}");
        assert!(!error.to_string().contains("cret"), "{error}");
    }
}

#[test]
fn unknown_schema_id_is_a_record_error_and_requested_once() {
    let (registry, requests) = server(vec![(404, r#"{"error_code":40403,"message":"Schema not found"}"#)]);
    let names = registry.build().unwrap().avro_of::<String>("\"string\"").unwrap();
    for _ in 0..3 {
        let error = names.deserialize(&[0, 0, 0, 0, 9, 6]).unwrap_err();
        assert_eq!(
            error.to_string(),
            "the schema registry does not have a schema with the number 9"
        );
        assert!(!error.is_unavailable());
    }
    assert_eq!(requests.lock().unwrap().len(), 1);
}

#[test]
fn retries_stop_at_the_timeout() {
    let closed = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let registry = SchemaRegistry::builder(&format!("http://{closed}")).retry_timeout(Duration::from_millis(300));
    let error = registry.build().unwrap().schema(1).unwrap_err();
    assert!(
        error
            .to_string()
            .starts_with(&format!("the schema registry at http://{closed} does not answer"))
    );
}
