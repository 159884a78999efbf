//! Reads a stream by entry ID.
//!
//! The *extent* of a stream is what `XINFO STREAM` reports about its length and its first and last IDs. `position.rs`
//! uses it to detect entries that were removed before they were read.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use millstream::connect::{Batch, ConnectError, ConnectErrorKind, Limit, Message, SourceReader};
use millstream::prelude::async_trait;
use redis::{Cmd, Pipeline, Value};
use tokio::task::JoinHandle;

use super::connection::{Connection, RESPONSE_TIMEOUT};
use super::position::{EntryId, Extent, Loss, Position};
use super::{KEY, Layout, RedisStream, TOMBSTONE};

/// The size of the first request, before the size of the entries is known.
const FIRST_COUNT: usize = 16;

/// When a response is full and has at least this many entries, the reader *reads ahead*: it sends the next request
/// before it converts the response.
const READ_AHEAD_COUNT: usize = 1_000;

/// The information on the stream, and its entries.
type Response = ((Info, Value),);
type Info = HashMap<String, Value>;
type Fields = Vec<(Vec<u8>, Vec<u8>)>;

pub(super) struct Reader {
    connection: Connection,
    name: String,
    layout: Layout,
    position: Position,
    /// The mean size of the latest entries. Redis limits a response only by count.
    entry_bytes: Option<usize>,
    /// The in-flight read-ahead request, and the ID after which it starts.
    read_ahead: Option<(EntryId, JoinHandle<Option<Response>>)>,
}

impl Reader {
    pub(super) async fn open(stream: &RedisStream, position: Option<&[u8]>) -> Result<Self, ConnectError> {
        let position = position.map_or(Some(Position::default()), Position::parse);
        Ok(Self {
            position: position.ok_or_else(|| stream.invalid("the stored position is not that of a Redis stream"))?,
            connection: Connection::open(&stream.server).await?,
            name: stream.name.clone(),
            layout: stream.layout.clone(),
            entry_bytes: None,
            read_ahead: None,
        })
    }

    /// Returns whether the stream exists. Also checks the server's version and the user's permissions.
    pub(super) async fn exists(&mut self) -> Result<bool, ConnectError> {
        self.fetch(1).await?;
        self.connection.has_stream(&self.name).await
    }

    /// Returns the commands for the extent and for the entries.
    fn commands(&self, after: EntryId, count: usize) -> [Cmd; 2] {
        let [mut info, mut range] = ["XINFO", "XRANGE"].map(redis::cmd);
        info.arg("STREAM").arg(&self.name);
        range.arg((&self.name, format!("({after}"), "+", "COUNT", count));
        [info, range]
    }

    /// Builds a read request. It is a transaction, so that the extent and the entries describe the same stream.
    fn request(&self, after: EntryId, count: usize) -> Pipeline {
        let (mut commands, [info, range]) = (redis::pipe(), self.commands(after, count));
        // Not `atomic()`, which panics in a debug build if the server rejects MULTI.
        commands.cmd("MULTI").ignore();
        commands.add_command(info).ignore().add_command(range).ignore();
        commands.cmd("EXEC");
        commands
    }

    async fn query(&mut self, count: usize) -> Result<Response, ConnectError> {
        let transaction = self.request(self.position.id, count);
        let error = match self.connection.query_pipeline(&transaction).await {
            Err(error) if error.kind() == ConnectErrorKind::Unavailable => error,
            result => return result,
        };
        // At `maxmemory`, Redis 7.0 refuses even reads in a transaction. An unchanged extent is as good as one.
        let (mut commands, [info, range]) = (redis::pipe(), self.commands(self.position.id, count));
        commands.add_command(info.clone()).add_command(range).add_command(info);
        let (before, entries, after): (Info, Value, Info) = self.connection.query_pipeline(&commands).await?;
        (extent(&before) == extent(&after))
            .then_some(((after, entries),))
            .ok_or(error)
    }

    /// Returns the read-ahead response if it has `count` entries and more entries follow. A response that reached the
    /// end of the stream is discarded, because the stream may have grown since.
    async fn take_read_ahead(&mut self, count: usize) -> Option<Response> {
        let (_, request) = self.read_ahead.take().filter(|(after, _)| *after == self.position.id)?;
        let ((info, entries),) = request.await.ok()??;
        let last = last_id(&entries, count)?;
        (last < extent(&info)?.last_generated).then_some(((info, entries),))
    }

    async fn fetch(&mut self, count: usize) -> Result<(Extent, Vec<(EntryId, Fields)>), ConnectError> {
        let mut result = match self.take_read_ahead(count).await {
            Some(response) => Ok(response),
            None => self.query(count).await,
        };
        if matches!(&result, Err(error) if error.kind() == ConnectErrorKind::Fatal) {
            if !self.connection.has_stream(&self.name).await? {
                return Ok(Default::default());
            }
            // The stream may have been created since the failure.
            result = self.query(count).await;
        }
        let ((info, entries),) = result?;
        if let Some(last) = last_id(&entries, count).filter(|_| count >= READ_AHEAD_COUNT) {
            self.read_ahead = Some((last, self.connection.spawn_query(self.request(last, count))));
            // Yield, because Tokio may not run the spawned task until this one does so.
            tokio::task::yield_now().await;
        }
        let parsed = extent(&info).zip(array(entries).and_then(|all| all.into_iter().map(entry).collect()));
        parsed.ok_or_else(|| {
            self.connection
                .fatal("XINFO STREAM lacks fields; the source needs Redis 7 or later")
        })
    }

    async fn read_available(&mut self, limit: Limit) -> Result<Batch, ConnectError> {
        // Round down to a power of two. A read-ahead response is usable only if the count has not changed, and if the
        // whole previous response fitted into its batch. Rounding makes both likely.
        let fitting = self
            .entry_bytes
            .map_or(FIRST_COUNT, |size| 1 << (limit.bytes / size).max(1).ilog2());
        let count = fitting.min(limit.messages).clamp(1, i32::MAX as usize);
        let (extent, entries) = self.fetch(count).await?;
        let rest = (entries.len() < count).then_some(entries.len() as u64);
        let mut batch = Batch::default();
        let loss = self.position.find_loss(extent, rest);
        if let Some(Loss::Rollback(last_read)) = &loss {
            tracing::warn!(
                stream = self.name,
                %last_read,
                continues_after = %self.position.id,
                "Redis has lost the last entries of a stream; the topic keeps those that the source had read"
            );
        }
        if let Some(Loss::Unread(loss)) = loss {
            let mut message = Message::default();
            message.error = Some(loss);
            batch.messages.push(message);
        } else {
            let (fetched, mut bytes) = (entries.len(), 0);
            for (id, fields) in entries {
                bytes += fields
                    .iter()
                    .map(|(name, value)| name.len() + value.len())
                    .sum::<usize>();
                let message = self.layout.message(id, fields);
                // JSON can be longer than its fields.
                let json = message.value.as_ref().filter(|_| matches!(self.layout, Layout::Json));
                bytes += json.map_or(0, Vec::len);
                batch.messages.push(message);
                self.position.advance(id);
                if bytes >= limit.bytes {
                    break;
                }
            }
            if let Some(mean) = bytes.checked_div(batch.messages.len()) {
                self.entry_bytes = Some(mean.max(1));
            }
            let reached_end = rest.is_some() && batch.messages.len() == fetched;
            batch.caught_up = reached_end || self.position.id == extent.last_generated;
        }
        batch.backlog = self.position.backlog(extent);
        batch.position = Some(self.position.encode());
        Ok(batch)
    }

    async fn wait_for_entry(&mut self, wait: Duration) -> Result<(), ConnectError> {
        // Zero would mean forever.
        let wait_ms = wait.min(RESPONSE_TIMEOUT / 2).as_millis().max(1) as u64;
        let mut command = redis::cmd("XREAD");
        command.arg(("COUNT", 1, "BLOCK", wait_ms));
        command.arg(("STREAMS", &self.name, self.position.id.to_string()));
        self.connection.query::<Value>(&command).await.map(drop)
    }
}

#[async_trait]
impl SourceReader for Reader {
    async fn read(&mut self, limit: Limit) -> Result<Batch, ConnectError> {
        let batch = self.read_available(limit).await?;
        if !batch.messages.is_empty() || limit.wait.is_zero() {
            return Ok(batch);
        }
        self.wait_for_entry(limit.wait).await?;
        self.read_available(limit).await
    }

    async fn acknowledge(&mut self) -> Result<(), ConnectError> {
        Ok(())
    }
}

impl Layout {
    fn message(&self, id: EntryId, fields: Fields) -> Message {
        let mut message = Message::default();
        message.id = Some(id.to_string().into_bytes());
        message.timestamp = i64::try_from(id.0).ok();
        let value_field = match self {
            Self::Field(name) => Some(name.as_bytes()),
            Self::Json => None,
        };
        for (name, value) in fields {
            if Some(name.as_slice()) == value_field && message.value.is_none() {
                message.value = Some(value);
                continue;
            }
            if name == KEY.as_bytes() && message.key.is_none() {
                message.key = Some(value.clone());
            }
            let name = String::from_utf8(name).unwrap_or_else(|error| error.as_bytes().escape_ascii().to_string());
            message.headers.push((name, Some(value)));
        }
        let has = |field| message.headers.iter().any(|(name, _)| name == field);
        match self {
            Self::Field(_) if message.value.is_some() || has(TOMBSTONE) => {}
            Self::Field(name) => {
                let advice = "name its field with `value_field`, or use `json`";
                message.error = Some(format!("entry {id} has no field `{name}`; {advice}"));
            }
            Self::Json if message.headers.len() == 2 && has(KEY) && has(TOMBSTONE) => {}
            Self::Json => match json_object(&message.headers) {
                Some(json) => (message.value, message.omits_headers) = (Some(json), true),
                None => message.error = Some(format!("entry {id} repeats a field, or has one that is not UTF-8")),
            },
        }
        message
    }
}

fn json_object(fields: &[(String, Option<Vec<u8>>)]) -> Option<Vec<u8>> {
    let mut object = BTreeMap::new();
    for (name, value) in fields {
        if object.insert(name, str::from_utf8(value.as_deref()?).ok()?).is_some() {
            return None;
        }
    }
    serde_json::to_vec(&object).ok()
}

fn extent(info: &Info) -> Option<Extent> {
    let number = |name: &str| match info.get(name)? {
        Value::Int(number) => u64::try_from(*number).ok(),
        _ => None,
    };
    Some(Extent {
        length: number("length")?,
        added: number("entries-added")?,
        first: entry_id(info.get("recorded-first-entry-id")?)?,
        last_generated: entry_id(info.get("last-generated-id")?)?,
    })
}

fn entry(value: Value) -> Option<(EntryId, Fields)> {
    let [id, fields] = <[Value; 2]>::try_from(array(value)?).ok()?;
    let (mut items, mut pairs) = (array(fields)?.into_iter(), Vec::new());
    while let (Some(Value::BulkString(name)), Some(Value::BulkString(value))) = (items.next(), items.next()) {
        pairs.push((name, value));
    }
    Some((entry_id(&id)?, pairs))
}

/// Returns the ID of the last entry, if there are exactly `count`.
fn last_id(entries: &Value, count: usize) -> Option<EntryId> {
    let entries = entries.as_sequence().filter(|entries| entries.len() == count)?;
    entry_id(entries.last()?.as_sequence()?.first()?)
}

fn entry_id(value: &Value) -> Option<EntryId> {
    match value {
        Value::BulkString(text) => EntryId::parse(str::from_utf8(text).ok()?),
        _ => None,
    }
}

fn array(value: Value) -> Option<Vec<Value>> {
    match value {
        Value::Array(items) => Some(items),
        _ => None,
    }
}
