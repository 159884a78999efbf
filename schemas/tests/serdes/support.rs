//! Shared test helpers: records as other programs write them, and the HTTP handling of mock registries.
use std::fmt::Debug;
use std::io::{self, Read, Write};

use millstream::dsl::serde::{SerdeContext, SerdeError};
use millstream::prelude::*;
use millstream_schemas::{Schema, SchemaRegistry};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

pub(crate) type Outcome<T = ()> = Result<T, Box<dyn std::error::Error>>;

pub(crate) trait TestValue: Serialize + DeserializeOwned + PartialEq + Debug + 'static {}
impl<T: Serialize + DeserializeOwned + PartialEq + Debug + 'static> TestValue for T {}

pub(crate) fn schema(text: &str) -> Schema {
    Schema {
        text: text.to_owned(),
        ..Schema::default()
    }
}

/// Returns a record in Confluent's wire format: the magic byte, the schema ID and the payload.
pub(crate) fn framed(id: u32, payload: &[u8]) -> Vec<u8> {
    [&[0][..], &id.to_be_bytes(), payload].concat()
}

/// Deserializes an Avro payload. `written` is the writer's schema, and `own` is the reader's schema.
pub(crate) fn avro<T: Serialize + DeserializeOwned + 'static>(written: &str, own: &str, payload: &[u8]) -> Outcome<T> {
    let registry = SchemaRegistry::in_memory();
    let id = registry.register("in-value", &schema(written))?;
    Ok(registry.avro_of::<T>(own)?.deserialize(&framed(id, payload))?)
}

/// Serializes a record value for the topic `out`.
pub(crate) fn write<T>(serde: &impl Serde<T>, value: &T) -> Outcome<Vec<u8>> {
    let mut bytes = Vec::new();
    serde.serialize_at(value, &SerdeContext::value("out", &Headers::new()), &mut bytes)?;
    Ok(bytes)
}

/// Deserializes a record value of `topic`.
pub(crate) fn read_from<T>(topic: &str, serde: &impl Serde<T>, bytes: &[u8]) -> Result<T, SerdeError> {
    let mut value = None;
    serde.deserialize_at(bytes, &SerdeContext::value(topic, &Headers::new()), &mut value)?;
    Ok(value.unwrap())
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Key {
    pub(crate) id: i64,
}

pub(crate) const KEY: &str =
    r#"{"type":"record","name":"Key","namespace":"shop","fields":[{"name":"id","type":"long"}]}"#;

/// Returns one line of `files/postgres.jsonl`: a real change event, caused by the statements in `files/postgres.sql`.
pub(crate) fn postgres(line: usize) -> &'static str {
    include_str!("../files/postgres.jsonl").lines().nth(line).unwrap()
}

/// Returns the Avro schema of `One`: a record whose only field, `x`, has the type `field`.
pub(crate) fn record_of(field: &str) -> String {
    format!(r#"{{"type":"record","name":"One","fields":[{{"name":"x","type":{field}}}]}}"#)
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct One<T> {
    pub(crate) x: T,
}

/// Reads the head and body of an HTTP request, or `None` if the client has disconnected.
pub(crate) fn read_request(stream: &mut impl Read) -> Option<(String, String)> {
    let (mut head, mut byte) = (String::new(), [0]);
    while !head.ends_with("\r\n\r\n") {
        stream.read_exact(&mut byte).ok()?;
        head.push(byte[0].into());
    }
    let length = head
        .to_lowercase()
        .lines()
        .find_map(|line| line.strip_prefix("content-length:")?.trim().parse().ok());
    let mut body = vec![0; length.unwrap_or(0)];
    stream.read_exact(&mut body).ok()?;
    Some((head, String::from_utf8(body).ok()?))
}

pub(crate) fn write_response(stream: &mut impl Write, status: u16, body: &str) -> io::Result<()> {
    let length = body.len();
    let head = format!("HTTP/1.1 {status} x\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n");
    stream.write_all((head + body).as_bytes())?;
    stream.flush()
}

/// Starts a mock registry on loopback and returns its URL. `respond` maps a lower-case request head to status and body.
pub(crate) fn serve(respond: impl Fn(&str) -> (u16, serde_json::Value) + Send + 'static) -> Outcome<String> {
    let listener = std::net::TcpListener::bind("127.0.0.1:0")?;
    let address = format!("http://{}", listener.local_addr()?);
    std::thread::spawn(move || {
        for mut stream in listener.incoming().take(50).flatten() {
            if let Some((head, _)) = read_request(&mut stream) {
                let (status, body) = respond(&head.to_lowercase());
                let _ = write_response(&mut stream, status, &body.to_string());
            }
        }
    });
    Ok(address)
}

/// Asserts that the error contains the given text, and does not quote the test value `secret`.
#[track_caller]
pub(crate) fn assert_fails<T, E: ToString>(result: Result<T, E>, expected_text: &str) {
    let error = result.err().map_or("no error".to_owned(), |error| error.to_string());
    assert!(error.contains(expected_text) && !error.contains("secret"), "{error}");
}
