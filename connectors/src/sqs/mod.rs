//! Amazon SQS, over its JSON protocol.

mod client;
mod message;
mod sink;
mod source;

use std::time::Duration;

use millstream::connect::{ConnectError, Recovery, Sink, SinkPartition, SinkWriter, Source, SourceReader};
use millstream::prelude::async_trait;

use self::client::Client;
use crate::client_log::require_disabled;
use crate::endpoint::{Endpoint, UrlFormat};

const URL: UrlFormat = UrlFormat {
    system: "SQS",
    schemes: &[("https", 443, true), ("http", 80, false)],
    // The credential chain reads the environment, together with the session token.
    variables: ["", ""],
    parameters: &["region", "session_token"],
};

const MESSAGES_PER_REQUEST: usize = 10;
/// The maximum number of requests of one kind that a reader or writer has in flight.
const CONCURRENCY: usize = 16;

/// A standard or FIFO queue of Amazon SQS, as a source or a sink.
///
/// ```
/// use millstream_connectors::Sqs;
///
/// let payments = Sqs::queue("https://sqs.eu-west-1.amazonaws.com/123456789012/payments.fifo");
/// ```
///
/// # As a source
///
/// - It needs `sqs:GetQueueAttributes`, `sqs:ReceiveMessage`, `sqs:DeleteMessage` and `sqs:ChangeMessageVisibility`.
/// - The key is the attribute `millstream_key`, or else the message group. The time is `SentTimestamp`, the ID is
///   `MessageId`, and attributes become headers.
/// - A message is stored twice if SQS keeps two sends of it, or if a standard queue repeats a deleted message after
///   more than two visibility timeouts.
/// - A standard queue has no order, so its disorder can span a whole backlog. The lag, and whether the source has
///   caught up, come from the queue's approximate counts. While messages are delayed, `until_caught_up` waits for the
///   queue's `DelaySeconds`, or for up to 15 minutes if it has none.
/// - A FIFO queue delivers about ten messages of a group per commit, so it needs many groups to be fast. The source has
///   at most four requests in flight, and a commit has at most 80 messages.
///
/// # As a sink
///
/// - It needs `sqs:GetQueueAttributes` and `sqs:SendMessage`.
/// - It sets the attributes `millstream_key`, `millstream_timestamp` and `millstream_id`. Headers can add at most
///   seven, none of them empty. `AWS.*` and `Amazon.*` are control headers.
/// - A tombstone, an empty value or a record that SQS cannot hold goes to the production handler.
/// - In a FIFO queue, the key is also the group, hashed if it is not a valid one. `millstream_id` is the deduplication
///   ID, so SQS drops a repeat within five minutes.
/// - A FIFO sink keeps the order of a key, unless SQS fails one entry of a request and accepts a later one.
///
/// # Requests
///
/// - Up to 16 requests of ten messages are in flight, in a sink for each of its `max_connections`. An idle source makes
///   two requests per second.
/// - The HTTP client logs its requests at the level `trace`. Start-up fails if the target `ureq_proto::util` has that
///   level.
#[derive(Clone, Debug)]
pub struct Sqs {
    endpoint: Result<Endpoint, ConnectError>,
    visibility_timeout: Duration,
    base64: bool,
}

impl Sqs {
    /// Uses the queue with this URL. An invalid URL is an error at start-up.
    ///
    /// Credentials come from the URL, as in `https://KEY_ID:SECRET@host/...`, or else from where the AWS SDKs find them.
    /// The parameters of the URL are `region`, `session_token` and `ca_file`. The region defaults to the one in the host
    /// name, then to `AWS_REGION`.
    pub fn queue(url: impl AsRef<str>) -> Self {
        Self {
            endpoint: Endpoint::parse(url.as_ref(), &URL),
            visibility_timeout: Duration::from_secs(30),
            base64: false,
        }
    }

    /// Sets how long the messages of a crashed source stay hidden, from 3 seconds to 12 hours. The default is 30 seconds.
    /// It replaces the queue's own setting. A running source extends it as needed.
    #[must_use]
    pub fn visibility_timeout(mut self, timeout: Duration) -> Self {
        self.visibility_timeout = timeout;
        self
    }

    /// Treats bodies as Base64, because SQS carries only text. A sink encodes values, and a source decodes them.
    #[must_use]
    pub fn base64(mut self) -> Self {
        self.base64 = true;
        self
    }

    fn client(&self) -> Result<Client, ConnectError> {
        if !(3..=12 * 3600).contains(&self.visibility_timeout.as_secs()) {
            return Err(ConnectError::fatal(
                "the visibility timeout of an SQS queue must be from 3 seconds to 12 hours",
            ));
        }
        Client::new(self.endpoint.as_ref().map_err(Clone::clone)?)
    }

    async fn checked_client(&self) -> Result<Client, ConnectError> {
        require_disabled("ureq_proto::util", log::Level::Trace)?;
        let client = self.client()?;
        client.require_credentials().await?;
        client.attributes().await?;
        Ok(client)
    }
}

#[async_trait]
impl Source for Sqs {
    fn describe(&self) -> String {
        match &self.endpoint {
            Ok(endpoint) => format!("SQS queue {endpoint}"),
            Err(_) => "SQS queue with an invalid URL".into(),
        }
    }

    fn recovery(&self) -> Recovery {
        Recovery::Redelivery {
            window: self.visibility_timeout.saturating_mul(2),
        }
    }

    async fn splits(&self) -> Result<Vec<String>, ConnectError> {
        Ok(vec![self.checked_client().await?.queue_name().to_owned()])
    }

    async fn open(&self, _: &str, _: Option<&[u8]>) -> Result<Box<dyn SourceReader>, ConnectError> {
        let reader = source::Reader::new(self.client()?, self.visibility_timeout, self.base64);
        Ok(Box::new(reader))
    }
}

#[async_trait]
impl Sink for Sqs {
    fn describe(&self) -> String {
        Source::describe(self)
    }

    fn max_connections(&self) -> usize {
        4
    }

    fn is_control_header(&self, name: &str) -> bool {
        message::is_reserved(name)
    }

    async fn check(&self) -> Result<(), ConnectError> {
        self.checked_client().await.map(drop)
    }

    async fn open(&self, partition: &SinkPartition) -> Result<Box<dyn SinkWriter>, ConnectError> {
        let writer = sink::Writer::open(self.client()?, partition.clone(), self.base64).await?;
        Ok(Box::new(writer))
    }
}
