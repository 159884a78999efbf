//! Converts between AMQP messages and records.

use lapin::BasicProperties;
use lapin::message::Delivery;
use lapin::types::{AMQPValue, FieldTable, ShortString};
use millstream::connect::{Message, SinkRecord};
use serde_json::Value;

use super::relay::UNREADABLE;

/// The header for the timestamp in milliseconds. The AMQP property `timestamp` has only a resolution of seconds.
/// RabbitMQ's own interceptor sets this header too.
const TIMESTAMP: &str = "timestamp_in_ms";
const TOMBSTONE: &str = "tombstone";
const PERSISTENT: u8 = 2;
/// Many publishers put milliseconds into the `timestamp` property. A value of at least this size is read as
/// milliseconds, because as seconds it would be after the year 5000.
const MIN_MILLISECOND_TIMESTAMP: u64 = 100_000_000_000;
/// An upper bound for the size of the frame overhead, the message ID and the other properties.
const PROPERTY_BYTES: usize = 400;

/// Whether RabbitMQ or a common plugin sets the header, or acts on it. Applications use the prefix `x-` too.
pub(super) fn is_control_header(name: &str) -> bool {
    const NAMES: [&str; 9] = [
        "CC",
        "BCC",
        "x-acquired-count",
        "x-cache-ttl",
        "x-death",
        "x-deduplication-header",
        "x-delay",
        "x-delivery-count",
        "x-received-from",
    ];
    const PREFIXES: [&str; 4] = ["x-first-death-", "x-last-death-", "x-shovelled", "x-stream-"];
    NAMES.contains(&name) || PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

pub(super) fn from_delivery(delivery: Delivery) -> Message {
    let properties = &delivery.properties;
    let mut message = Message::default();
    let id = properties.message_id().as_ref().filter(|id| !id.is_empty());
    message.id = id.map(|id| id.as_str().into());
    message.key = Some(String::from(delivery.routing_key).into_bytes()).filter(|key| !key.is_empty());
    let time = properties.timestamp().map(|time| {
        if time < MIN_MILLISECOND_TIMESTAMP {
            time * 1000
        } else {
            time
        }
    });
    message.timestamp = time.and_then(|time| time.try_into().ok());
    message.value = Some(delivery.data);
    for (name, value) in properties.headers().iter().flatten() {
        match (name.as_str(), value) {
            (TIMESTAMP, AMQPValue::LongLongInt(time)) => message.timestamp = Some(*time),
            (TIMESTAMP, AMQPValue::Timestamp(time)) => message.timestamp = (*time).try_into().ok(),
            (TOMBSTONE, AMQPValue::Boolean(true)) => drop(message.value.take_if(|body| body.is_empty())),
            (UNREADABLE, _) => message.error = Some("its routing key, a property or a header name is not UTF-8".into()),
            _ => {}
        }
        message.headers.push((name.to_string(), header(value)));
    }
    for (name, value) in [
        ("content_encoding", properties.content_encoding()),
        ("content_type", properties.content_type()),
        ("correlation_id", properties.correlation_id()),
        ("reply_to", properties.reply_to()),
        ("type", properties.kind()),
    ] {
        message
            .headers
            .extend(value.as_ref().map(|value| (name.into(), Some(value.as_str().into()))));
    }
    message
}

/// Returns how often a quorum queue has delivered the message before.
pub(super) fn redeliveries(delivery: &Delivery) -> Option<u32> {
    // On a first delivery, the header can only be the publisher's.
    let headers = delivery
        .properties
        .headers()
        .as_ref()
        .filter(|_| delivery.redelivered)?;
    json(headers.inner().get("x-delivery-count")?).as_u64()?.try_into().ok()
}

fn header(value: &AMQPValue) -> Option<Vec<u8>> {
    match value {
        AMQPValue::LongString(text) => Some(text.as_bytes().into()),
        AMQPValue::ByteArray(bytes) => Some(bytes.as_slice().into()),
        _ => match json(value) {
            Value::Null => None,
            Value::String(text) => Some(text.into_bytes()),
            other => Some(other.to_string().into_bytes()),
        },
    }
}

fn json(value: &AMQPValue) -> Value {
    match value {
        AMQPValue::Boolean(value) => (*value).into(),
        AMQPValue::ShortShortInt(value) => (*value).into(),
        AMQPValue::ShortShortUInt(value) => (*value).into(),
        AMQPValue::ShortInt(value) => (*value).into(),
        AMQPValue::ShortUInt(value) => (*value).into(),
        AMQPValue::LongInt(value) => (*value).into(),
        AMQPValue::LongUInt(value) => (*value).into(),
        AMQPValue::LongLongInt(value) => (*value).into(),
        AMQPValue::Timestamp(value) => (*value).into(),
        AMQPValue::Float(value) => value.to_string().into(),
        AMQPValue::Double(value) => value.to_string().into(),
        AMQPValue::DecimalValue(decimal) => {
            let number = f64::from(decimal.value.cast_signed()) / 10f64.powi(decimal.scale.into());
            format!("{number:.*}", usize::from(decimal.scale)).into()
        }
        AMQPValue::ShortString(text) => text.as_str().into(),
        AMQPValue::LongString(text) => String::from_utf8_lossy(text.as_bytes()).into(),
        AMQPValue::ByteArray(bytes) => bytes.as_slice().into(),
        AMQPValue::FieldArray(items) => items.as_slice().iter().map(json).collect(),
        AMQPValue::FieldTable(table) => table
            .into_iter()
            .map(|(name, value)| (name.to_string(), json(value)))
            .collect(),
        AMQPValue::Void => Value::Null,
    }
}

/// Returns the routing key and the properties for a record, or the reason why RabbitMQ cannot take it.
pub(super) fn envelope(
    record: &SinkRecord,
    id: String,
    fixed_key: Option<&ShortString>,
    frame_max: usize,
) -> Result<(ShortString, BasicProperties), &'static str> {
    let key = record.key.as_deref();
    let routing_key = fixed_key
        .cloned()
        .or_else(|| ShortString::try_new(str::from_utf8(key.unwrap_or_default()).ok()?).ok());
    let routing_key = routing_key.ok_or("its key is not text of at most 255 bytes; set a `routing_key`")?;
    let record_headers = record
        .headers
        .iter()
        .map(|(name, value)| (name.as_str(), value.as_deref()));
    let (mut headers, mut bytes) = (FieldTable::default(), PROPERTY_BYTES);
    for (name, value) in record_headers.chain(fixed_key.and(key).map(|key| ("key", Some(key)))) {
        if matches!(name, "CC" | "BCC") {
            return Err("RabbitMQ reserves the headers CC and BCC for routing");
        }
        bytes += name.len() + value.map_or(0, <[u8]>::len) + 6;
        let name = ShortString::try_new(name).map_err(|_| "the name of a header has more than 255 bytes")?;
        headers.insert(
            name,
            value.map_or(AMQPValue::Void, |value| AMQPValue::LongString(value.into())),
        );
    }
    if bytes > frame_max {
        return Err("its headers exceed the server's `frame_max`");
    }
    headers.insert(TIMESTAMP.into(), AMQPValue::LongLongInt(record.timestamp));
    if record.value.is_none() {
        headers.insert(TOMBSTONE.into(), AMQPValue::Boolean(true));
    }
    let properties = BasicProperties::default()
        .with_message_id(id.into())
        .with_delivery_mode(PERSISTENT)
        .with_timestamp((record.timestamp / 1000).try_into().unwrap_or(0))
        .with_headers(headers);
    Ok((routing_key, properties))
}
