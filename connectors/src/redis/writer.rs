//! Writes a batch and its offset with one script.

use std::{borrow::Cow, collections::BTreeMap};

use millstream::connect::{ConnectError, SinkPartition, SinkRecord, SinkWriter};
use millstream::prelude::async_trait;
use redis::{Arg, Cmd};

use super::connection::Connection;
use super::{KEY, Layout, TOMBSTONE};
use crate::{endpoint::Server, json};

/// The prefix of the keys that hold `TOPIC_ID:NEXT_OFFSET`.
const OFFSETS: &str = "millstream:offsets:";
/// Lua can pass about 8,000 arguments to one command.
const MAX_FIELDS: usize = 3_000;
/// The settings that limit a request, and the lowest value that they can have.
const SIZE_LIMITS: ([&str; 2], usize) = (["proto-max-bulk-len", "client-query-buffer-limit"], 1 << 20);

/// The arguments are the expected offset, the new one, and commands, each after its length.
///
/// Redis does not roll a script back. The first line makes it refuse the whole script if it is full or a replica, and
/// `APPEND` fails before any data if the user may not write the offset.
const SCRIPT: &str = "#!lua flags=no-cluster
local args, call, unpack = ARGV, redis.call, unpack
if (call('GET', KEYS[1]) or '') ~= args[1] then return 0 end
call('APPEND', KEYS[1], '')
local at, count = 3, #args
while at <= count do
  local last = at + args[at]
  call(unpack(args, at + 1, last))
  at = last + 1
end
call('SET', KEYS[1], args[2])
return 1";

/// Where records go. Numbers are already text.
pub(super) enum Target {
    Keys {
        prefix: String,
        as_hash: bool,
        expire_ms: Option<String>,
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
        Ok(())
    }

    /// Adds the commands for a record, or says why there are none.
    fn encode(&self, record: &SinkRecord, script: &mut Cmd) -> Result<(), &'static str> {
        match self {
            Self::Keys {
                prefix,
                as_hash,
                expire_ms,
            } => {
                let key = [prefix.as_bytes(), record.key.as_deref().ok_or("it has no key")?].concat();
                if key.starts_with(OFFSETS.as_bytes()) {
                    return Err("its key is among those of the stored offsets; use a prefix");
                }
                match (record.value.as_deref(), expire_ms) {
                    (None, _) => push(script, &[b"DEL", &key]),
                    (Some(value), _) if *as_hash => replace_hash(script, &key, value, expire_ms.as_deref())?,
                    (Some(value), None) => push(script, &[b"SET", &key, value]),
                    (Some(value), Some(ms)) => push(script, &[b"SET", &key, value, b"PX", ms.as_bytes()]),
                }
            }
            Self::Stream {
                name,
                layout,
                max_length,
            } => {
                let fields = layout.fields(record)?;
                if !(1..=MAX_FIELDS).contains(&fields.len()) {
                    return Err("a stream entry needs between 1 and 3,000 fields");
                }
                let name = name.as_bytes();
                match max_length {
                    Some(max) => push_with(script, &[b"XADD", name, b"MAXLEN", b"~", max.as_bytes(), b"*"], &fields),
                    None => push_with(script, &[b"XADD", name, b"*"], &fields),
                }
            }
        }
        Ok(())
    }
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

fn replace_hash(script: &mut Cmd, key: &[u8], value: &[u8], expire_ms: Option<&str>) -> Result<(), &'static str> {
    push(script, &[b"DEL", key]);
    for fields in json_fields(value)?.chunks(MAX_FIELDS) {
        push_with(script, &[b"HSET", key], fields);
    }
    if let Some(ms) = expire_ms {
        push(script, &[b"PEXPIRE", key, ms.as_bytes()]);
    }
    Ok(())
}

fn push(script: &mut Cmd, words: &[&[u8]]) {
    push_with(script, words, &[]);
}

fn push_with(script: &mut Cmd, words: &[&[u8]], fields: &[Field<'_>]) {
    script.arg(words.len() + 2 * fields.len());
    for word in words {
        script.arg(*word);
    }
    for (name, value) in fields {
        script.arg(name.as_bytes()).arg(&**value);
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
        let mut connection = Connection::open(server).await?;
        let offset_key = format!("{OFFSETS}{}", partition.name);
        let stored: Option<String> = connection.query(redis::cmd("GET").arg(&offset_key)).await?;
        Ok(Self {
            connection,
            target,
            offset_key,
            topic_id: partition.topic_id.clone(),
            stored: stored.unwrap_or_default(),
        })
    }

    /// Redis closes the connection of an oversized request, so the record could never be skipped.
    async fn check_size(&mut self, script: &Cmd) -> Result<(), ConnectError> {
        const FRAMING: usize = 16;
        let sizes = script.args_iter().map(|argument| match argument {
            Arg::Simple(bytes) => bytes.len() + FRAMING,
            _ => FRAMING,
        });
        let (size, (names, lowest)) = (sizes.sum::<usize>(), SIZE_LIMITS);
        if size < lowest {
            return Ok(());
        }
        // Managed services deny CONFIG. Any other failure shows again in the write.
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
        let mut script = redis::cmd("EVAL");
        script.arg((SCRIPT, 1, &self.offset_key, &self.stored, &next));
        for record in records {
            let encoded = self.target.encode(record, &mut script);
            encoded.map_err(|reason| ConnectError::rejected(format!("Redis cannot store the record: {reason}")))?;
        }
        self.check_size(&script).await?;
        if !self.connection.query::<bool>(&script).await? {
            let key = &self.offset_key;
            return Err(ConnectError::unavailable(format!(
                "another writer has changed the offset in {key}, or it was deleted"
            )));
        }
        self.stored = next;
        Ok(())
    }
}
