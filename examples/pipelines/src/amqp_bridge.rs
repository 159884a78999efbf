//! Copies a RabbitMQ queue to a Kafka topic. Each record contains the message ID, so that consumers can deduplicate.
use millstream::connect::{Batch, ConnectError, Limit, Recovery, Source, SourceOptions, SourceReader};
use millstream::prelude::*;
use millstream_connectors::{RabbitMq, RabbitMqQueue};
use serde::{Deserialize, Serialize};

pub(crate) const TOPIC: &str = "messages";

/// The record value. The record key is the AMQP routing key, so a duplicate goes to the same partition as the original.
#[derive(Serialize, Deserialize)]
pub(crate) struct Message {
    pub(crate) id: String,
    body: String,
}

#[derive(clap::Args)]
pub(crate) struct Options {
    /// An existing queue.
    queue: String,
    #[arg(long, default_value = "127.0.0.1")]
    host: String,
    #[arg(long, default_value_t = 5672)]
    port: u16,
}

pub(crate) fn source(Options { queue, host, port }: &Options) -> SourceOptions {
    let host = if host.contains(':') && !host.starts_with('[') {
        format!("[{host}]")
    } else {
        host.clone()
    };
    SourceOptions::new(WithIds(RabbitMq::queue(format!("amqp://{host}:{port}"), queue)))
        .key(|message| Some(message.key.clone().unwrap_or_default()))
        .arrival_time()
}

/// Wraps a `Source` or a `SourceReader`, and replaces each message body with a JSON `Message` that includes the ID.
struct WithIds<T>(T);

#[async_trait]
impl Source for WithIds<RabbitMqQueue> {
    fn describe(&self) -> String {
        self.0.describe()
    }

    fn recovery(&self) -> Recovery {
        self.0.recovery()
    }

    async fn splits(&self) -> Result<Vec<String>, ConnectError> {
        self.0.splits().await
    }

    async fn open(&self, split: &str, position: Option<&[u8]>) -> Result<Box<dyn SourceReader>, ConnectError> {
        Ok(Box::new(WithIds(self.0.open(split, position).await?)))
    }
}

#[async_trait]
impl SourceReader for WithIds<Box<dyn SourceReader>> {
    async fn read(&mut self, limit: Limit) -> Result<Batch, ConnectError> {
        let mut batch = self.0.read(limit).await?;
        for message in &mut batch.messages {
            let text = |bytes: &Option<Vec<u8>>| String::from_utf8(bytes.clone().unwrap_or_default()).ok();
            let id_and_body = text(&message.id).zip(text(&message.value));
            match id_and_body.and_then(|(id, body)| serde_json::to_vec(&Message { id, body }).ok()) {
                Some(json) => message.value = Some(json),
                None => message.error = Some("it is not UTF-8 text; remove it or adapt `Message`".into()),
            }
        }
        Ok(batch)
    }

    async fn acknowledge(&mut self) -> Result<(), ConnectError> {
        self.0.acknowledge().await
    }
}
