//! Apache Pulsar.

mod client;
mod message;
mod position;
mod sink;
mod source;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use millstream::connect::{ConnectError, Recovery, Sink, SinkPartition, SinkWriter, Source, SourceReader};
use millstream::prelude::async_trait;

use self::client::Topic;
use crate::client_log::require_disabled;
use crate::endpoint::{Endpoint, UrlFormat};

const URL: UrlFormat = UrlFormat {
    system: "Pulsar",
    schemes: &[("pulsar", 6650, false), ("pulsar+ssl", 6651, true)],
    variables: ["PULSAR_USER", "PULSAR_PASSWORD"],
    parameters: &["token", "token_file"],
};

/// A topic of Pulsar, as a sink. [`subscription`](Self::subscription) makes it a source.
///
/// ```
/// use millstream_connectors::Pulsar;
///
/// let url = "pulsar+ssl://pulsar.example:6651?token_file=/run/secrets/pulsar";
/// let payments = Pulsar::topic(url, "bank/cards/payments").subscription("fraud");
/// let alerts = Pulsar::topic(url, "bank/cards/alerts");
/// ```
///
/// # Messages
///
/// | Record | Message |
/// |---|---|
/// | Key | The key, in Base64 if it is not UTF-8 |
/// | Tombstone | An empty payload, as in Pulsar's compaction |
/// | Timestamp | The event time, or else the publish time |
/// | Headers | The properties, which must be text |
///
/// The sink adds the property `millstream_id`, and omits those of retry topics, such as `RECONSUMETIMES`. A failure can
/// repeat a message, even with the broker's deduplication.
///
/// The sink sends a key to the partition that the Java producer would choose, and uses new partitions within 5 s. It
/// may create its topic, as the broker's policy allows.
///
/// Payloads are copied as bytes. If a message has a schema, the source puts its version in the header
/// `millstream.pulsar.schema_version`. The sink declares no schema, so start-up fails on a topic that has one under
/// `schemaValidationEnforced`.
///
/// # The client
///
/// Building the client needs a C compiler and `protoc` (Debian: `protobuf-compiler`). To compile `protoc` with CMake
/// instead, add `pulsar = { version = "6", default-features = false, features = ["protobuf-src"] }` to your
/// dependencies.
///
/// - Client certificates and OAuth are not supported. Each login reads `token_file` again.
/// - It trusts Mozilla's CA certificates besides `ca_file`. It uses the process's rustls provider, which the adapter
///   installs if there is none.
/// - It logs received payloads at the level `debug` and credentials at `trace`. Start-up fails if that would happen, so
///   keep the target `pulsar` at `info`.
#[derive(Clone, Debug)]
pub struct Pulsar {
    topic: Result<Topic, ConnectError>,
    is_batched: bool,
}

/// An exclusive subscription to a topic of Pulsar, as a source. Each partition is a split.
///
/// - The topic must exist. The source stops if it gains partitions, because only a restart adds splits.
/// - The source stores the last message ID with each batch. If you rename the source, it continues its subscription. It
///   has no lag metric.
/// - It cannot read Snappy or zlib from Java producers. The source stops at such an entry, even with a dead-letter
///   topic, because it could not keep the content. LZ4 and zstd work.
/// - A chunked or encrypted message is invalid, and its dead letter has the encoded `MessageMetadata` in the header
///   `millstream.pulsar.metadata`. If it is also compressed or batched, the source stops.
#[derive(Clone, Debug)]
pub struct PulsarSubscription {
    pulsar: Pulsar,
    name: String,
    reads_compacted: bool,
    /// The number of splits that the runtime was given, or zero before that.
    split_count: Arc<AtomicUsize>,
}

impl Pulsar {
    /// Uses a persistent topic of the cluster at `pulsar://host:port` or `pulsar+ssl://host:port`. Its name is
    /// `tenant/namespace/topic`, or only `topic` in `public/default`. An invalid URL is an error at start-up.
    ///
    /// A token comes from the URL's parameter `token` or `token_file`, or from `PULSAR_TOKEN`. A user and a password come
    /// from the URL, or from `PULSAR_USER` and `PULSAR_PASSWORD`. The parameter `ca_file` names a private CA.
    pub fn topic(url: impl AsRef<str>, name: impl AsRef<str>) -> Self {
        let endpoint = Endpoint::parse(url.as_ref(), &URL);
        Self {
            topic: endpoint.and_then(|endpoint| Topic::new(endpoint, name.as_ref())),
            is_batched: false,
        }
    }

    /// Lets the sink publish records of different keys in one batch, which is faster. The topic must have no `Key_Shared`
    /// subscription, because the broker gives a whole batch to one consumer.
    #[must_use]
    pub fn batched(mut self) -> Self {
        self.is_batched = true;
        self
    }

    /// Reads the topic through the subscription `name`, which nothing else may use. A new subscription starts at the
    /// earliest message that Pulsar retains.
    pub fn subscription(self, name: impl Into<String>) -> PulsarSubscription {
        PulsarSubscription {
            pulsar: self,
            name: name.into(),
            reads_compacted: false,
            split_count: Arc::default(),
        }
    }

    fn validated_topic(&self) -> Result<&Topic, ConnectError> {
        self.topic.as_ref().map_err(Clone::clone)
    }
}

impl PulsarSubscription {
    /// Reads the latest message of each key from the compacted part of the topic, and then all later messages. By default,
    /// the source reads the original messages, so it lacks the keys that only compaction has kept.
    ///
    /// With this option, it misses the earlier values and the tombstones that compaction removes before they are read.
    /// It also skips a batched message without key, payload and properties.
    #[doc(alias = "readCompacted")]
    #[must_use]
    pub fn read_compacted(mut self) -> Self {
        self.reads_compacted = true;
        self
    }
}

#[async_trait]
impl Source for PulsarSubscription {
    fn describe(&self) -> String {
        format!("subscription {} of {}", self.name, self.pulsar.describe())
    }

    fn recovery(&self) -> Recovery {
        Recovery::Position
    }

    async fn splits(&self) -> Result<Vec<String>, ConnectError> {
        if self.name.is_empty() {
            return Err(ConnectError::fatal("a Pulsar subscription needs a name"));
        }
        if self.pulsar.is_batched {
            return Err(ConnectError::fatal(
                "a Pulsar source publishes nothing; remove `batched`",
            ));
        }
        require_disabled("pulsar::consumer::engine", log::Level::Debug)?;
        let client = self.pulsar.validated_topic()?.connect().await?;
        client.require_topic().await?;
        let splits = client.partitions().await?;
        self.split_count.store(splits.len(), Relaxed);
        Ok(splits)
    }

    async fn open(&self, split: &str, position: Option<&[u8]>) -> Result<Box<dyn SourceReader>, ConnectError> {
        let client = self.pulsar.validated_topic()?.connect().await?;
        let reader = source::Reader::open(client, split, self, position).await?;
        Ok(Box::new(reader))
    }
}

#[async_trait]
impl Sink for Pulsar {
    fn describe(&self) -> String {
        match &self.topic {
            Ok(topic) => topic.to_string(),
            Err(_) => "Pulsar topic with invalid settings".into(),
        }
    }

    fn max_connections(&self) -> usize {
        4
    }

    /// Consumers with a retry topic act on these properties.
    fn is_control_header(&self, name: &str) -> bool {
        matches!(
            name,
            "DELAY_TIME" | "ORIGIN_MESSAGE_ID" | "REAL_SUBSCRIPTION" | "REAL_TOPIC" | "RECONSUMETIMES"
        )
    }

    async fn check(&self) -> Result<(), ConnectError> {
        self.open(&SinkPartition::default()).await.map(drop)
    }

    async fn open(&self, partition: &SinkPartition) -> Result<Box<dyn SinkWriter>, ConnectError> {
        let client = self.validated_topic()?.connect().await?;
        Ok(Box::new(
            sink::Writer::open(client, partition.clone(), self.is_batched).await?,
        ))
    }
}
