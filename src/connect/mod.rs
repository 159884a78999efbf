//! Sources and sinks, which copy data between Kafka topics and external systems.
//!
//! A topology reads and writes only topics. A [`Source`] copies messages into a topic, and a [`Sink`] copies a topic to
//! an external system. An *adapter* implements one of these traits; `millstream-connectors` has several. It only talks
//! to its system. The runtime decides which instance runs it, commits its progress and retries after a failure.
//!
//! # Writing an adapter
//!
//! The methods run on the application's tokio runtime and must not block. An adapter does not retry: it classifies each
//! failure as a [`ConnectError`]. Dropping a reader or writer must end its call in the server. An invalid [`Message`]
//! must keep its content for the dead letter. Test an adapter with `check_source`, `check_unordered_source` or
//! `check_sink` of `millstream::testing`.
//!
//! This source reads a list, and its position is the index of the next item:
//!
//! ```
//! use millstream::{connect::*, prelude::*};
//!
//! struct List(&'static [&'static str]);
//! struct Reader(&'static [&'static str], usize);
//!
//! #[async_trait]
//! impl Source for List {
//!     fn describe(&self) -> String {
//!         "a list".into()
//!     }
//!     fn recovery(&self) -> Recovery {
//!         Recovery::Position
//!     }
//!     async fn splits(&self) -> Result<Vec<String>, ConnectError> {
//!         Ok(vec!["all".into()])
//!     }
//!     async fn open(&self, _: &str, position: Option<&[u8]>) -> Result<Box<dyn SourceReader>, ConnectError> {
//!         let next = String::from_utf8_lossy(position.unwrap_or(b"0")).parse();
//!         Ok(Box::new(Reader(self.0, next.map_err(|_| ConnectError::fatal("invalid position"))?)))
//!     }
//! }
//!
//! #[async_trait]
//! impl SourceReader for Reader {
//!     async fn read(&mut self, limit: Limit) -> Result<Batch, ConnectError> {
//!         let mut batch = Batch::default();
//!         for item in self.0.iter().skip(self.1).take(limit.messages) {
//!             let mut message = Message::default();
//!             message.value = Some(item.as_bytes().to_vec());
//!             batch.messages.push(message);
//!         }
//!         if batch.messages.is_empty() {
//!             tokio::time::sleep(limit.wait).await;
//!         }
//!         self.1 += batch.messages.len();
//!         batch.position = Some(self.1.to_string().into());
//!         batch.caught_up = self.1 == self.0.len();
//!         Ok(batch)
//!     }
//!     async fn acknowledge(&mut self) -> Result<(), ConnectError> {
//!         Ok(())
//!     }
//! }
//!
//! #[tokio::main]
//! async fn main() -> Result<(), BoxError> {
//!     let cluster = MemoryCluster::new();
//!     cluster.create_topics(&["words", "copies"], 1)?;
//!     let builder = StreamsBuilder::exact();
//!     builder.stream::<String, String>("words").to("copies");
//!     let words = SourceOptions::new(List(&["a", "b"])).key(|message| message.value.clone()).arrival_time();
//!     let app = KafkaStreams::builder("list").source("words", words);
//!     let app = app.start_on(cluster.clone(), builder.build()?).await?;
//!     app.until_caught_up(seconds(30)).await?;
//!     assert_eq!(cluster.read("copies", StringSerde, StringSerde)?.len(), 2);
//!     Ok(app.close(CloseOptions::default()).await?)
//! }
//! ```

mod error;
mod options;
mod sink;
mod source;
pub(crate) mod status;

pub use error::{ConnectError, ConnectErrorKind};
pub use options::{SinkOptions, SourceOptions};
pub use sink::{Sink, SinkPartition, SinkRecord, SinkWriter};
pub use source::{Batch, Limit, Message, Recovery, Source, SourceReader};
