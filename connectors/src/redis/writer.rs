//! Writes a batch and its offset in one transaction.

use std::{
    borrow::Cow,
    collections::{BTreeMap, HashSet},
};

use millstream::connect::{ConnectError, SinkPartition, SinkRecord, SinkWriter};
use millstream::prelude::async_trait;
use redis::{Arg, Cmd, Pipeline, Value};

use super::connection::{COMMAND_DENIED, Connection};
use super::{KEY, Layout, TOMBSTONE};
use crate::{endpoint::Server, json};

/// The prefix of the keys that hold `TOPIC_ID:NEXT_OFFSET`.
const OFFSET_KEY_PREFIX: &str = "millstream:offsets:";
/// Lua can pass about 8,000 arguments to one command.
const MAX_FIELDS: usize = 3_000;
/// The settings that limit a request, and the lowest value that they can have.
const SIZE_LIMITS: ([&str; 2], usize) = (["proto-max-bulk-len", "client-query-buffer-limit"], 1 << 20);

/// A script that adds the last entry of a batch, and restores the previous offset if that fails. Redis continues a
/// transaction after a failed command, so the offset would otherwise advance past entries that were never added.
/// Checking the last entry is enough: whatever fails one `XADD` fails the later ones too, and no other command can fail
/// once it is queued.
const ADD_OR_REWIND: &str = "#!lua flags=no-cluster,allow-oom
local reply = redis.pcall(unpack(ARGV, 2))
if type(reply) == 'table' and reply.err then redis.call('SET', KEYS[1], ARGV[1]) end
return reply";

#[derive(Clone, Copy)]
pub(super) struct Expiry {
    pub(super) ms: i64,
    pub(super) by_event_time: bool,
}

impl Expiry {
    /// Returns the option of `SET`, the command for a hash, and their argument, which Redis requires to be positive.
    fn of(self, record: &SinkRecord) -> (&'static str, &'static str, i64) {
        match self.by_event_time {
            true => ("PXAT", "PEXPIREAT", record.timestamp.max(0).saturating_add(self.ms)),
            false => ("PX", "PEXPIRE", self.ms),
        }
    }
}

/// The destination of the records.
pub(super) enum Target {
    Keys {
        prefix: String,
        as_hash: bool,
        expiry: Option<Expiry>,
    },
    Stream {
        name: String,
        layout: Layout,
        max_length: Option<String>,
    },
}

impl Target {
    pub(super) async fn check(&self, connection: &mut Connection) -> Result<(), ConnectError> {
        let script = "#!lua flags=no-cluster,no-writes\nreturn 1";
        connection.query::<i64>(redis::cmd("EVAL").arg((script, 0))).await?;
        if let Self::Stream { name, .. } = self {
            connection.has_stream(name).await?;
        }
        // A denied key is no error here, because the user may have access only to the offsets of its own application.
        for command in ["GET", "WATCH"] {
            match connection
                .query::<Value>(redis::cmd(command).arg(OFFSET_KEY_PREFIX))
                .await
            {
                Err(error) if error.to_string().contains(COMMAND_DENIED) => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }

    /// Adds the commands for a batch, or returns why a record is invalid. `offset` is the offset key and its current
    /// value.
    fn encode(&self, records: &[SinkRecord], offset: [&str; 2], commands: &mut Pipeline) -> Result<(), &'static str> {
        match self {
            Self::Keys {
                prefix,
                as_hash,
                expiry,
            } => replace_keys(records, prefix, *as_hash, *expiry, commands),
            Self::Stream {
                name,
                layout,
                max_length,
            } => {
                for (number, record) in (1..).zip(records) {
                    let fields = layout.fields(record)?;
                    if !(1..=MAX_FIELDS).contains(&fields.len()) {
                        return Err("a stream entry needs between 1 and 3,000 fields");
                    }
                    if number == records.len() {
                        commands.cmd("EVAL").arg((ADD_OR_REWIND, 1, &offset, "XADD"));
                    } else {
                        begin(commands, "XADD", record, fields.len());
                    }
                    commands.arg((name, max_length.as_ref().map(|max| ("MAXLEN", "~", max)), "*"));
                    append(commands, &fields);
                }
                Ok(())
            }
        }
    }
}

/// Writes only the last record of each key. All deletions share one `DEL`, and strings without expiry share one `MSET`.
fn replace_keys(
    records: &[SinkRecord],
    prefix: &str,
    as_hash: bool,
    expiry: Option<Expiry>,
    commands: &mut Pipeline,
) -> Result<(), &'static str> {
    let (mut seen, mut latest) = (HashSet::with_capacity(records.len()), Vec::with_capacity(records.len()));
    for record in records.iter().rev() {
        let own_key = record.key.as_deref().ok_or("it has no key")?;
        let key = [prefix.as_bytes(), own_key].concat();
        if key.starts_with(OFFSET_KEY_PREFIX.as_bytes()) {
            return Err("its key is among those of the stored offsets; use a prefix");
        }
        let fields = record
            .value
            .as_deref()
            .filter(|_| as_hash)
            .map(json_fields)
            .transpose()?;
        if seen.insert(own_key) {
            latest.push((key, record, fields.unwrap_or_default()));
        }
    }
    let deleted = latest.iter().filter(|(_, record, _)| as_hash || record.value.is_none());
    let deleted = Vec::from_iter(deleted.map(|(key, ..)| &key[..]));
    if !deleted.is_empty() {
        commands.cmd("DEL").arg(deleted);
    }
    let mut strings = Vec::new();
    for (key, record, fields) in latest.iter().rev() {
        let expiry = expiry.map(|expiry| expiry.of(record));
        match (record.value.as_deref().filter(|_| !as_hash), expiry) {
            (Some(value), None) => strings.extend([&key[..], value]),
            (Some(value), Some((option, _, ms))) => _ = begin(commands, "SET", record, 0).arg((key, value, option, ms)),
            (None, _) if fields.is_empty() => {}
            (None, _) => {
                append(begin(commands, "HSET", record, fields.len()).arg(key), fields);
                if let Some((_, command, ms)) = expiry {
                    commands.cmd(command).arg((key, ms));
                }
            }
        }
    }
    if !strings.is_empty() {
        commands.cmd("MSET").arg(strings);
    }
    Ok(())
}

type Field<'a> = (Cow<'a, str>, Cow<'a, [u8]>);

impl Layout {
    fn fields<'a>(&'a self, record: &'a SinkRecord) -> Result<Vec<Field<'a>>, &'static str> {
        let mut fields: Vec<Field<'a>> = Vec::with_capacity(3 + record.headers.len());
        fields.extend(record.key.as_deref().map(|key| (KEY.into(), key.into())));
        match (self, record.value.as_deref()) {
            (Self::Json, Some(value)) => return json_fields(value),
            (Self::Field(name), Some(value)) => fields.push((name.into(), value.into())),
            (_, None) => fields.push((TOMBSTONE.into(), b"true".into())),
        }
        if matches!(self, Self::Field(_)) {
            fields.push(("timestamp".into(), record.timestamp.to_string().into_bytes().into()));
            for (name, value) in &record.headers {
                fields.push((
                    format!("header:{name}").into(),
                    value.as_deref().unwrap_or_default().into(),
                ));
            }
        }
        Ok(fields)
    }
}

fn json_fields(value: &[u8]) -> Result<Vec<Field<'_>>, &'static str> {
    let fields = json::fields(value).ok_or("its value is not a JSON object")?;
    let present = fields.into_iter().filter(|(_, value)| value.get() != "null");
    let converted = present.map(|(name, value)| match json::text(value) {
        Cow::Borrowed(text) => (name.into(), text.as_bytes().into()),
        Cow::Owned(text) => (name.into(), text.into_bytes().into()),
    });
    Ok(converted.collect())
}

/// Starts a command with room for a record, which saves several reallocations.
fn begin<'a>(commands: &'a mut Pipeline, name: &str, record: &SinkRecord, fields: usize) -> &'a mut Pipeline {
    let bytes = record.value.as_ref().map_or(0, Vec::len);
    commands
        .add_command(Cmd::with_capacity(2 * fields + 6, bytes + 96))
        .arg(name)
}

fn append(commands: &mut Pipeline, fields: &[Field<'_>]) {
    for (name, value) in fields {
        commands.arg(name.as_bytes()).arg(&**value);
    }
}

pub(super) struct Writer {
    connection: Connection,
    target: Target,
    offset_key: String,
    topic_id: String,
    /// The content of the offset key when this writer last saw it.
    stored: String,
}

impl Writer {
    pub(super) async fn open(server: &Server, target: Target, partition: &SinkPartition) -> Result<Self, ConnectError> {
        let mut writer = Self {
            connection: Connection::open(server).await?,
            target,
            offset_key: String::new(),
            topic_id: String::new(),
            stored: String::new(),
        };
        writer.reopen(partition).await?;
        Ok(writer)
    }

    /// Runs the transaction. Returns `false` and writes nothing if the stored offset has changed.
    async fn commit(&mut self, commands: &Pipeline) -> Result<bool, ConnectError> {
        let mut begin = redis::pipe();
        // Send `MULTI` in a separate request. If the server rejected it, pipelined commands would run one by one.
        begin.cmd("WATCH").arg(&self.offset_key).ignore();
        begin.get(&self.offset_key).cmd("MULTI").ignore();
        let (stored,): (Option<String>,) = self.connection.query_pipeline(&begin).await?;
        if stored.unwrap_or_default() != self.stored {
            return self.connection.query(&redis::cmd("DISCARD")).await.map(|()| false);
        }
        let replies: Vec<Value> = self.connection.query_pipeline(commands).await?;
        Ok(matches!(replies.last(), Some(Value::Array(_))))
    }

    /// Rejects a request that exceeds the server's limits. Redis itself would close the connection, which looks like an
    /// outage, so the record would be retried forever instead of being skipped.
    async fn check_size(&mut self, commands: &Pipeline) -> Result<(), ConnectError> {
        const FRAMING: usize = 16;
        let sizes = commands
            .cmd_iter()
            .flat_map(Cmd::args_iter)
            .map(|argument| match argument {
                Arg::Simple(bytes) => bytes.len() + FRAMING,
                _ => FRAMING,
            });
        let (size, (names, lowest)) = (sizes.sum::<usize>(), SIZE_LIMITS);
        if size < lowest {
            return Ok(());
        }
        // Ignore errors: managed services deny `CONFIG`, and any other failure recurs in the write.
        let limits = self.connection.query(redis::cmd("CONFIG").arg("GET").arg(&names)).await;
        let limits: BTreeMap<String, usize> = limits.unwrap_or_default();
        match limits.into_iter().find(|(_, limit)| size > *limit) {
            Some((name, limit)) => Err(ConnectError::rejected(format!(
                "Redis cannot store the record: it exceeds the server's {name} of {limit} bytes"
            ))),
            None => Ok(()),
        }
    }
}

#[async_trait]
impl SinkWriter for Writer {
    fn next_offset(&self) -> Option<i64> {
        let (topic_id, offset) = self.stored.rsplit_once(':')?;
        offset.parse().ok().filter(|_| topic_id == self.topic_id)
    }

    async fn write(&mut self, records: &[SinkRecord]) -> Result<(), ConnectError> {
        let Some(last) = records.last() else { return Ok(()) };
        let next = format!("{}:{}", self.topic_id, last.offset + 1);
        let mut commands = Pipeline::with_capacity(records.len() + 3);
        commands.set(&self.offset_key, &next);
        let encoded = self
            .target
            .encode(records, [&self.offset_key, &self.stored], &mut commands);
        encoded.map_err(|reason| ConnectError::rejected(format!("Redis cannot store the record: {reason}")))?;
        self.check_size(commands.cmd("EXEC")).await?;
        if !self.commit(&commands).await? {
            let key = &self.offset_key;
            return Err(ConnectError::unavailable(format!(
                "another writer has changed the offset in {key}, or it was deleted"
            )));
        }
        self.stored = next;
        Ok(())
    }

    async fn reopen(&mut self, partition: &SinkPartition) -> Result<bool, ConnectError> {
        self.offset_key = format!("{OFFSET_KEY_PREFIX}{}", partition.name);
        let stored: Option<String> = self.connection.query(redis::cmd("GET").arg(&self.offset_key)).await?;
        (self.topic_id, self.stored) = (partition.topic_id.clone(), stored.unwrap_or_default());
        Ok(true)
    }
}
