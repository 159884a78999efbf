//! ActiveMQ, over AMQP 1.0.

mod connection;
mod message;
mod sink;
mod source;

use millstream::connect::{ConnectError, Recovery, Sink, SinkPartition, SinkWriter, Source, SourceReader};
use millstream::prelude::async_trait;

use self::connection::Queue;
use crate::endpoint::{Endpoint, UrlFormat};

const URL: UrlFormat = UrlFormat {
    system: "ActiveMQ",
    schemes: &[("amqp", 5672, false), ("amqps", 5671, true), ("amqp+ssl", 5671, true)],
    variables: ["ACTIVEMQ_USER", "ACTIVEMQ_PASSWORD"],
    parameters: &["max_message_bytes"],
};

/// A queue of ActiveMQ, as a source or a sink. The broker needs an AMQP connector.
///
/// ```
/// use millstream_connectors::ActiveMq;
///
/// let payments = ActiveMq::queue("amqps://broker.example:5671", "payments");
/// ```
///
/// # Messages
///
/// JMS applications can keep OpenWire. To consume what the sink sends, they need `transport.transformer=jms` in the URI
/// of the AMQP connector. Otherwise ActiveMQ Classic gives them the encoded AMQP message.
///
/// - The key is the message group, `JMSXGroupID`. The sink also puts a key that is not UTF-8 in the property
///   `millstream_key`, as Base64.
/// - The timestamp is `JMSTimestamp`, and a tombstone is a message without a body.
/// - Headers are properties. The `jms` transformer turns one that is not UTF-8 into escaped text. The source adds
///   `correlation_id`, `reply_to` and `type`.
/// - The control headers are `JMS*`, `AMQ_*`, `_AMQ*`, `__AMQ*`, `scheduledJobId`, `redeliveryDelay` and
///   `originalExpiration`.
///
/// # As a source
///
/// - The source must be the only consumer. AMQP does not report the length of a queue, so the source has no lag metric.
///   It has caught up after half a second without a message. `until_caught_up` also accepts half a second with only
///   messages from after the call, by the publishers' clocks.
/// - It recognizes a redelivery by its message ID. A message can be stored twice if its publisher sends the ID again
///   more than a minute after its acknowledgement, or if a paused owner holds it for over a day.
/// - A `MapMessage` or `StreamMessage` is invalid, and its dead letter has the AMQP encoding of the body.
/// - The client withholds the bytes of a message that it cannot decode. The source writes an empty dead letter and
///   rejects the message, so the broker's dead-letter policy applies.
/// - A frozen owner holds its messages until the broker's idle timeout, 30 seconds by default. Allow that much with
///   `max_disorder`.
///
/// # As a sink
///
/// - The sink sends persistent messages, and waits until the broker has accepted them. A failure can repeat a message,
///   with the same ID.
/// - ActiveMQ Classic does not announce its size limit, and closes the connection for a larger message. The sink
///   confirms that on a temporary queue, passes the record to the production handler, and may repeat the earlier
///   records of its batch. To avoid that, or if the user may not create temporary queues, set the URL's parameter
///   `max_message_bytes` a little below `wireFormat.maxFrameSize`.
#[derive(Clone, Debug)]
pub struct ActiveMq {
    queue: Result<Queue, ConnectError>,
    text: bool,
}

impl ActiveMq {
    /// Uses the queue `name` of the broker at `amqp://host:port` or `amqps://host:port`. An invalid URL is an error at
    /// start-up.
    ///
    /// Credentials come from the URL, or else from `ACTIVEMQ_USER` and `ACTIVEMQ_PASSWORD`. The parameters of the URL
    /// are `ca_file`, `cert_file`, `key_file`, and `max_message_bytes`, above which a sink rejects a record.
    pub fn queue(url: impl AsRef<str>, name: impl Into<String>) -> Self {
        let endpoint = Endpoint::parse(url.as_ref(), &URL);
        Self {
            queue: endpoint.and_then(|endpoint| Queue::new(endpoint, name.into())),
            text: false,
        }
    }

    /// Makes a sink send values as text, which a JMS consumer receives as a `TextMessage` instead of a `BytesMessage`.
    /// It then rejects a value that is not UTF-8. A source reads both kinds in any case.
    #[must_use]
    pub fn text(mut self) -> Self {
        self.text = true;
        self
    }

    fn validated_queue(&self) -> Result<&Queue, ConnectError> {
        self.queue.as_ref().map_err(Clone::clone)
    }
}

#[async_trait]
impl Source for ActiveMq {
    fn describe(&self) -> String {
        match &self.queue {
            Ok(queue) => queue.to_string(),
            Err(_) => "ActiveMQ queue with invalid settings".into(),
        }
    }

    /// The broker does not confirm an acknowledgement, and may lose it in a crash.
    fn recovery(&self) -> Recovery {
        Recovery::Redelivery {
            window: std::time::Duration::from_secs(60),
        }
    }

    async fn splits(&self) -> Result<Vec<String>, ConnectError> {
        let queue = self.validated_queue()?;
        // This consumes nothing: the broker sends messages only after a read has granted it credit.
        source::Reader::open(queue).await?;
        Ok(vec![queue.name.clone()])
    }

    async fn open(&self, _: &str, _: Option<&[u8]>) -> Result<Box<dyn SourceReader>, ConnectError> {
        Ok(Box::new(source::Reader::open(self.validated_queue()?).await?))
    }
}

#[async_trait]
impl Sink for ActiveMq {
    fn describe(&self) -> String {
        Source::describe(self)
    }

    fn max_connections(&self) -> usize {
        4
    }

    fn is_control_header(&self, name: &str) -> bool {
        message::is_control_header(name)
    }

    async fn check(&self) -> Result<(), ConnectError> {
        Sink::open(self, &SinkPartition::default()).await.map(drop)
    }

    async fn open(&self, partition: &SinkPartition) -> Result<Box<dyn SinkWriter>, ConnectError> {
        let writer = sink::Writer::open(self.validated_queue()?, partition.clone(), self.text).await?;
        Ok(Box::new(writer))
    }
}
