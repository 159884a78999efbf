//! Converts between records and AMQP messages.

use base64::{Engine, prelude::BASE64_STANDARD};
use fe2o3_amqp::types::messaging::{self, AmqpValue, ApplicationProperties, Body, Data, Header, MessageId, Properties};
use fe2o3_amqp::types::primitives::{Binary, OrderedMap, SimpleValue, Timestamp, Value};
use millstream::connect::{Message, SinkPartition, SinkRecord};

pub(super) type AmqpMessage = messaging::Message<Body<Value>>;

/// The message property for a record key that is not UTF-8. Other keys are sent only as the `group_id`, which must be
/// text. The property is Base64, because the broker's conversion to JMS turns a binary property into escaped text.
const KEY_NAME: &str = "millstream_key";

/// Whether a property belongs to JMS, Artemis, or the scheduler and redelivery of ActiveMQ Classic.
pub(super) fn is_control_header(name: &str) -> bool {
    ["JMS", "_AMQ", "__AMQ", "AMQ_"]
        .iter()
        .any(|prefix| name.starts_with(prefix))
        || matches!(name, "scheduledJobId" | "redeliveryDelay" | "originalExpiration")
}

fn id_bytes(id: MessageId) -> Vec<u8> {
    match id {
        MessageId::Ulong(number) => number.to_string().into_bytes(),
        MessageId::Uuid(uuid) => uuid_text(uuid.into_inner()),
        MessageId::Binary(bytes) => bytes.into_vec(),
        MessageId::String(text) => text.into_bytes(),
    }
}

/// A part without a conversion makes the message invalid, and keeps its AMQP encoding for the dead letter.
pub(super) fn from_amqp(amqp: AmqpMessage) -> Result<Message, serde_amqp::Error> {
    let mut message = Message::default();
    let properties = amqp.properties.unwrap_or_default();
    message.id = properties.message_id.map(id_bytes);
    for (name, value) in [
        ("correlation_id", properties.correlation_id.map(id_bytes)),
        ("reply_to", properties.reply_to.map(String::into_bytes)),
        ("type", properties.subject.map(String::into_bytes)),
    ] {
        message.headers.extend(value.map(|value| (name.into(), Some(value))));
    }
    message.key = properties.group_id.map(String::into_bytes);
    // JMS sends zero if timestamps are disabled.
    message.timestamp = properties
        .creation_time
        .map(Timestamp::into_inner)
        .filter(|time| *time != 0);
    for (name, value) in amqp
        .application_properties
        .into_iter()
        .flat_map(|all| all.0.into_inner())
    {
        match property(value) {
            Ok(Some(key)) if name == KEY_NAME => match BASE64_STANDARD.decode(&key) {
                Ok(key) => message.key = Some(key),
                Err(_) => {
                    message.error = Some(format!("its property {KEY_NAME} is not Base64"));
                    message.headers.push((name, Some(key)));
                }
            },
            Ok(value) => message.headers.push((name, value)),
            Err(value) => {
                message.error = Some("it has a property of a decimal or described type".into());
                message.headers.push((name, Some(serde_amqp::to_vec(&value)?)));
            }
        }
    }
    message.value = match amqp.body {
        Body::Data(sections) => Some(
            sections
                .into_iter()
                .map(|data| data.0.into_vec())
                .collect::<Vec<_>>()
                .concat(),
        ),
        Body::Value(AmqpValue(Value::String(text))) => Some(text.into_bytes()),
        Body::Value(AmqpValue(Value::Binary(bytes))) => Some(bytes.into_vec()),
        Body::Value(AmqpValue(Value::Null)) | Body::Empty => None,
        body @ (Body::Value(_) | Body::Sequence(_)) => {
            message.error = Some("its body is neither text nor bytes".into());
            Some(serde_amqp::to_vec(&body)?)
        }
    };
    Ok(message)
}

fn property(value: SimpleValue) -> Result<Option<Vec<u8>>, SimpleValue> {
    let text = match value {
        SimpleValue::Null => return Ok(None),
        SimpleValue::Binary(bytes) => return Ok(Some(bytes.into_vec())),
        SimpleValue::Uuid(uuid) => return Ok(Some(uuid_text(uuid.into_inner()))),
        SimpleValue::String(text) => text,
        SimpleValue::Symbol(symbol) => symbol.into_inner(),
        SimpleValue::Bool(value) => value.to_string(),
        SimpleValue::Char(value) => value.to_string(),
        SimpleValue::Ubyte(number) => number.to_string(),
        SimpleValue::Ushort(number) => number.to_string(),
        SimpleValue::Uint(number) => number.to_string(),
        SimpleValue::Ulong(number) => number.to_string(),
        SimpleValue::Byte(number) => number.to_string(),
        SimpleValue::Short(number) => number.to_string(),
        SimpleValue::Int(number) => number.to_string(),
        SimpleValue::Long(number) => number.to_string(),
        SimpleValue::Float(number) => number.to_string(),
        SimpleValue::Double(number) => number.to_string(),
        SimpleValue::Timestamp(time) => time.milliseconds().to_string(),
        SimpleValue::Decimal32(_)
        | SimpleValue::Decimal64(_)
        | SimpleValue::Decimal128(_)
        | SimpleValue::Described(_) => {
            return Err(value);
        }
    };
    Ok(Some(text.into_bytes()))
}

fn uuid_text(bytes: [u8; 16]) -> Vec<u8> {
    uuid::Uuid::from_bytes(bytes).to_string().into_bytes()
}

/// Converts a record to a message. Returns `None` if `text` is set and the value is not UTF-8.
pub(super) fn to_amqp(record: &SinkRecord, partition: &SinkPartition, text: bool) -> Option<AmqpMessage> {
    let body = match record.value.clone() {
        None => Body::Value(AmqpValue(Value::Null)),
        Some(value) if text => Body::Value(AmqpValue(Value::String(String::from_utf8(value).ok()?))),
        Some(value) => Body::Data(vec![Data(Binary::from(value))].into()),
    };
    let mut headers = OrderedMap::new();
    for (name, value) in record.headers.iter().filter(|(name, _)| name != KEY_NAME) {
        headers.insert(name.clone(), value.clone().map_or(SimpleValue::Null, text_or_binary));
    }
    if let Some(key) = record.key.as_ref().filter(|key| str::from_utf8(key).is_err()) {
        headers.insert(KEY_NAME.to_owned(), SimpleValue::String(BASE64_STANDARD.encode(key)));
    }
    Some(AmqpMessage {
        header: Some(Header {
            durable: true,
            ..Header::default()
        }),
        properties: Some(Properties {
            message_id: Some(MessageId::String(partition.message_id(record))),
            creation_time: Some(Timestamp::from_milliseconds(record.timestamp)),
            // The broker delivers all messages of a group to one consumer, so records with the same key stay in order.
            group_id: record.key.as_deref().map(group),
            ..Properties::default()
        }),
        application_properties: (!headers.is_empty()).then_some(ApplicationProperties(headers)),
        body,
        delivery_annotations: None,
        message_annotations: None,
        footer: None,
    })
}

fn group(key: &[u8]) -> String {
    str::from_utf8(key).map_or_else(|_| key.escape_ascii().to_string(), str::to_owned)
}

fn text_or_binary(bytes: Vec<u8>) -> SimpleValue {
    match String::from_utf8(bytes) {
        Ok(text) => SimpleValue::String(text),
        Err(error) => SimpleValue::Binary(error.into_bytes().into()),
    }
}
