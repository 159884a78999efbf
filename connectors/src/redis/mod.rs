//! Redis: the settings of its adapters.

mod connection;
mod position;
mod reader;
mod writer;

use std::time::Duration;

use millstream::connect::{ConnectError, Recovery, Sink, SinkPartition, SinkWriter, Source, SourceReader};
use millstream::prelude::async_trait;

use self::connection::{Connection, URL_FORMAT};
use self::reader::Reader;
use self::writer::{Target, Writer};
use crate::endpoint::Server;

/// The field of a stream entry with the record's key.
const KEY: &str = "key";
/// The field that a stream entry has instead of a value.
const TOMBSTONE: &str = "tombstone";

/// A sink that keeps the latest value of each key in Redis 7 or later. A tombstone deletes the key.
///
/// The URL is `redis://user:password@host:6379/database`, or `rediss://` for TLS. Without credentials in it, they are
/// read from `REDIS_USERNAME` and `REDIS_PASSWORD`. Redis Cluster and Sentinel are not supported.
///
/// Each record is applied once: one transaction writes a batch and its offset, in a key `millstream:offsets:*`.
///
/// - Records can repeat if that key is deleted or evicted. It has no time to live, so the `volatile-*` eviction
///   policies keep it.
/// - Of several close changes to a key, only the last may be written.
/// - The user of any Redis sink needs `EVAL`, `GET`, `TYPE`, `@transaction`, `@write` and access to the offset keys.
///   With a database number, it also needs `SELECT`.
/// - A record that exceeds `proto-max-bulk-len` or `client-query-buffer-limit` goes to the production handler, if the
///   user may run `CONFIG GET`.
#[derive(Clone, Debug)]
#[must_use]
pub struct Redis {
    server: Server,
    prefix: String,
    as_hash: bool,
    expire: Option<Duration>,
    expires_by_event_time: bool,
}

impl Redis {
    /// Stores each value unchanged, as a string under `prefix` followed by the serialized key.
    pub fn keys(url: impl AsRef<str>, prefix: impl Into<String>) -> Self {
        Self {
            server: Server::new(url.as_ref(), &URL_FORMAT),
            prefix: prefix.into(),
            as_hash: false,
            expire: None,
            expires_by_event_time: false,
        }
    }

    /// Replaces the hash under `prefix` followed by the serialized key with the fields of a JSON object. Strings lose
    /// their quotes, nulls are left out, and other values are JSON text.
    pub fn hashes(url: impl AsRef<str>, prefix: impl Into<String>) -> Self {
        Self {
            as_hash: true,
            ..Self::keys(url, prefix)
        }
    }

    /// Names a stream, as a source or a sink.
    pub fn stream(url: impl AsRef<str>, name: impl Into<String>) -> RedisStream {
        RedisStream {
            server: Server::new(url.as_ref(), &URL_FORMAT),
            name: name.into(),
            layout: Layout::Field("value".into()),
            max_length: None,
        }
    }

    /// Lets each key expire this long after its last write. By default, keys do not expire.
    pub fn expire(mut self, after: Duration) -> Self {
        (self.expire, self.expires_by_event_time) = (Some(after), false);
        self
    }

    /// Lets each key expire this long after the timestamp of its record, however late that is written. A record that has
    /// already expired deletes its key. For rolling features, pass at most their horizon. It replaces [`expire`](Self::expire).
    pub fn expire_by_event_time(mut self, after: Duration) -> Self {
        (self.expire, self.expires_by_event_time) = (Some(after), true);
        self
    }

    fn target(&self) -> Result<Target, ConnectError> {
        let expire_ms = self.expire.map(|after| after.as_millis());
        // Redis adds the current time to the expiry. An overflow would fail a command in the middle of a batch.
        if expire_ms.is_some_and(|ms| !(1..1 << 62).contains(&ms)) {
            return Err(ConnectError::fatal(format!(
                "{}: `expire` must be at least a millisecond, and finite",
                self.describe()
            )));
        }
        Ok(Target::Keys {
            prefix: self.prefix.clone(),
            as_hash: self.as_hash,
            expiry: expire_ms.map(|ms| writer::Expiry {
                ms: ms as i64,
                by_event_time: self.expires_by_event_time,
            }),
        })
    }
}

#[async_trait]
impl Sink for Redis {
    fn describe(&self) -> String {
        let kind = if self.as_hash { "hashes" } else { "keys" };
        format!("Redis {kind} {}* at {}", self.prefix, self.server)
    }

    fn keeps_last_value(&self) -> bool {
        true
    }

    fn max_connections(&self) -> usize {
        4
    }

    async fn check(&self) -> Result<(), ConnectError> {
        let target = self.target()?;
        target.check(&mut Connection::open(&self.server).await?).await
    }

    async fn open(&self, partition: &SinkPartition) -> Result<Box<dyn SinkWriter>, ConnectError> {
        Ok(Box::new(Writer::open(&self.server, self.target()?, partition).await?))
    }
}

/// A Redis stream, created by [`Redis::stream`].
///
/// As a source, it reads an existing stream from its start, without a consumer group, and deletes nothing. A message has
/// the time of its entry ID.
///
/// As a sink, it appends each record once. An entry has the fields `key`, `timestamp`, `value` (or else `tombstone`), and
/// `header:NAME` for each header.
///
/// The source needs `TYPE`, `XINFO`, `XRANGE`, `XREAD` and `@transaction`, and `SELECT` with a database number. In a
/// backlog, it fetches one further batch ahead.
///
/// If entries are trimmed or deleted before they are read, or the stream is deleted, the source stops with their
/// number. With a dead-letter topic, it records the loss there and continues. If Redis returns to an earlier state of
/// the stream, as after a crash, the source logs a warning and continues. It can miss a new entry whose ID is not above
/// the last one read. Entries that are added again after a rollback or a deletion can be stored twice.
#[derive(Clone, Debug)]
#[must_use]
pub struct RedisStream {
    server: Server,
    name: String,
    layout: Layout,
    max_length: Option<u64>,
}

/// Where an entry has its value.
#[derive(Clone, Debug)]
enum Layout {
    Field(String),
    Json,
}

impl RedisStream {
    /// Names the field with the value. The default is `value`. A source takes the key from `key`, and makes the other
    /// fields headers.
    pub fn value_field(mut self, name: impl Into<String>) -> Self {
        self.layout = Layout::Field(name.into());
        self
    }

    /// Treats the whole entry as the value, instead of one field. A source makes a JSON object of strings. A sink writes
    /// only the fields of a JSON object, as [`Redis::hashes`] does, and `key` and `tombstone` for a tombstone.
    ///
    /// The source then stores no headers, but `key_header` and `time_header` can name any field.
    pub fn json(mut self) -> Self {
        self.layout = Layout::Json;
        self
    }

    /// Lets a sink trim the stream to about this many entries. By default, it grows without limit.
    pub fn max_length(mut self, entries: u64) -> Self {
        self.max_length = Some(entries);
        self
    }

    fn description(&self) -> String {
        format!("Redis stream {} at {}", self.name, self.server)
    }

    fn invalid(&self, reason: &str) -> ConnectError {
        ConnectError::fatal(format!("{}: {reason}", self.description()))
    }

    fn target(&self) -> Result<Target, ConnectError> {
        if matches!(&self.layout, Layout::Field(name) if [KEY, TOMBSTONE, "timestamp"].contains(&name.as_str())) {
            return Err(self.invalid("the sink writes that field itself; choose another `value_field`"));
        }
        if self.max_length == Some(0) {
            return Err(self.invalid("`max_length` must be at least 1"));
        }
        Ok(Target::Stream {
            name: self.name.clone(),
            layout: self.layout.clone(),
            max_length: self.max_length.map(|length| length.min(i64::MAX as u64).to_string()),
        })
    }
}

#[async_trait]
impl Source for RedisStream {
    fn describe(&self) -> String {
        self.description()
    }

    fn recovery(&self) -> Recovery {
        Recovery::Position
    }

    async fn splits(&self) -> Result<Vec<String>, ConnectError> {
        if self.max_length.is_some() {
            return Err(self.invalid("a source does not trim its stream; remove `max_length`"));
        }
        if !Reader::open(self, None).await?.exists().await? {
            return Err(self.invalid("it does not exist; create it with XADD, or with XGROUP CREATE and MKSTREAM"));
        }
        Ok(vec![self.name.clone()])
    }

    async fn open(&self, _: &str, position: Option<&[u8]>) -> Result<Box<dyn SourceReader>, ConnectError> {
        Ok(Box::new(Reader::open(self, position).await?))
    }
}

#[async_trait]
impl Sink for RedisStream {
    fn describe(&self) -> String {
        self.description()
    }

    fn max_connections(&self) -> usize {
        4
    }

    async fn check(&self) -> Result<(), ConnectError> {
        let target = self.target()?;
        target.check(&mut Connection::open(&self.server).await?).await
    }

    async fn open(&self, partition: &SinkPartition) -> Result<Box<dyn SinkWriter>, ConnectError> {
        Ok(Box::new(Writer::open(&self.server, self.target()?, partition).await?))
    }
}
