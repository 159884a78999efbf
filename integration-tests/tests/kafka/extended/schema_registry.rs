//! Serdes against a real schema registry, which must accept their schemas and return responses that they can parse.

use std::time::Duration;

use millstream::dsl::serde::{Serde, SerdeContext, SerdeError};
use millstream::state::Headers;
use millstream_schemas::{Schema, SchemaKind, SchemaRegistry};
use millstream_test_broker::RegistryServer;
use serde::{Deserialize, Serialize};

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Order {
    cents: i64,
}
const ORDER: &str = r#"{"type": "record", "name": "Order", "fields": [{"name": "cents", "type": "long"}]}"#;

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct OrderV2 {
    cents: i64,
    note: Option<String>,
}
const ORDER_V2: &str = r#"{"type": "record", "name": "Order", "fields": [{"name": "cents", "type": "long"},
    {"name": "note", "type": ["null", "string"], "default": null}]}"#;

/// Adds a field without a default, which existing records lack.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct IncompatibleOrder {
    cents: i64,
    shop: String,
}
const INCOMPATIBLE_ORDER: &str = r#"{"type": "record", "name": "Order", "fields": [{"name": "cents", "type": "long"},
    {"name": "shop", "type": "string"}]}"#;

fn write<T>(serde: &impl Serde<T>, value: &T) -> Result<Vec<u8>, SerdeError> {
    let (headers, mut bytes) = (Headers::new(), Vec::new());
    serde.serialize_at(value, &SerdeContext::value("orders", &headers), &mut bytes)?;
    Ok(bytes)
}

#[test]
fn schema_evolution_follows_the_registry_compatibility_level() {
    let server = RegistryServer::start().unwrap();
    let connect = || {
        SchemaRegistry::builder(&server.url())
            .retry_timeout(Duration::from_secs(30))
            .build()
            .unwrap()
    };
    let registry = connect();
    let first = write(&registry.avro_of::<Order>(ORDER).unwrap(), &Order { cents: 5 }).unwrap();
    // A new client with an empty schema cache.
    let later = connect().avro_of::<OrderV2>(ORDER_V2).unwrap();
    assert_eq!(later.deserialize(&first).unwrap(), OrderV2 { cents: 5, note: None });
    let second = write(
        &later,
        &OrderV2 {
            cents: 6,
            note: Some("x".into()),
        },
    )
    .unwrap();
    assert_ne!(first[..5], second[..5]);
    assert_eq!(
        registry.avro_of::<Order>(ORDER).unwrap().deserialize(&second).unwrap(),
        Order { cents: 6 }
    );

    let mut unknown = first;
    unknown[1] = 9;
    let error = later.deserialize(&unknown).unwrap_err();
    assert!(
        error.to_string().contains("does not have a schema with the number"),
        "{error}"
    );
    assert!(!error.is_unavailable());

    set_backward_compatibility(&server);
    let strict = registry.avro_of::<IncompatibleOrder>(INCOMPATIBLE_ORDER).unwrap();
    let shop = "x".to_owned();
    let error = write(&strict, &IncompatibleOrder { cents: 7, shop }).unwrap_err();
    assert!(error.is_unavailable(), "{error}");
    assert!(
        error.to_string().contains("`orders-value`") && error.to_string().contains("a default"),
        "{error}"
    );
}

fn set_backward_compatibility(server: &RegistryServer) {
    use std::io::{Read as _, Write as _};
    let url = server.url();
    let (host, path) = url.trim_start_matches("http://").split_once('/').unwrap();
    let mut connection = std::net::TcpStream::connect(host).unwrap();
    let body = r#"{"compatibility": "BACKWARD"}"#;
    let length = body.len();
    write!(
        connection,
        "PUT /{path}/config HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\nContent-Type: application/json\r\n\
         Content-Length: {length}\r\n\r\n{body}"
    )
    .unwrap();
    let mut response = String::new();
    connection.read_to_string(&mut response).unwrap();
    assert!(response.starts_with("HTTP/1.1 200"), "{response}");
}

#[test]
fn protobuf_imports_are_registered_first() {
    let server = RegistryServer::start().unwrap();
    let registry = SchemaRegistry::connect(&server.url()).unwrap();
    let descriptors = include_bytes!("../../../../schemas/tests/files/shop.bin");
    let customers = registry.protobuf::<Customer>(descriptors).unwrap();
    let customer = Customer { name: "Zoë".into() };
    let bytes = write(&customers, &customer).unwrap();
    assert_eq!(customers.deserialize(&bytes).unwrap(), customer);
    assert_eq!(
        registry.latest_version("shop/money.proto").unwrap().kind,
        SchemaKind::Protobuf
    );
    let again = SchemaRegistry::connect(&server.url()).unwrap();
    let found = again.protobuf::<Customer>(descriptors).unwrap().never_register();
    assert_eq!(write(&found, &customer).unwrap(), bytes);

    let json = r#"{"title": "Price", "type": "object", "properties": {"cents": {"type": "integer"}}}"#;
    let schema = Schema {
        kind: SchemaKind::Json,
        text: json.to_owned(),
        references: Vec::new(),
    };
    let number = registry.register("prices-value", &schema).unwrap();
    assert_eq!(registry.schema(number).unwrap().kind, SchemaKind::Json);
}

#[derive(Clone, PartialEq, millstream_schemas::prost::Message)]
#[prost(prost_path = "millstream_schemas::prost")]
struct Customer {
    #[prost(string, tag = "1")]
    name: String,
}
impl millstream_schemas::prost::Name for Customer {
    const NAME: &'static str = "Customer";
    const PACKAGE: &'static str = "shop";
}
