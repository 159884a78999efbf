//! Encodes and decodes the `SubscriptionInfo` that a member sends to the leader.
use super::{
    Instructions, PayloadError, Position, Result, Subscription, VERSION,
    bytes::{Reader, Writer},
    envelope,
};

// The sentinel values that replace a task's sum of changelog offsets for `Position::Running` and `Position::Unknown`.
const RUNNING: i64 = -2;
const UNKNOWN: i64 = -3;

impl Subscription {
    /// The client tag of a member whose process is closing, and keeps its tasks until others have caught up.
    pub const CLOSING_TAG: &str = "millstream.closing";

    /// The client tag of a member that can derive the query endpoints from the group's description.
    pub const DESCRIBES_TAG: &str = "millstream.describes";

    /// Encodes the subscription, including its envelope.
    pub fn encode(&self) -> Result<Vec<u8>> {
        envelope::write_subscription(self, self.user_data()?)
    }

    /// Decodes a subscription written by [`Self::encode`] or by Kafka Streams.
    pub fn decode(bytes: &[u8]) -> Result<Self> {
        let envelope = envelope::read_subscription(bytes)?;
        let mut reader = Reader::new(envelope.user_data);
        let version = reader.i32()?;
        if version != VERSION {
            return Err(PayloadError::Version(version));
        }
        let _newest_supported = reader.i32()?;
        Ok(Self {
            topics: envelope.topics,
            owned: envelope.owned,
            generation: envelope.generation,
            process_id: reader.process_id()?,
            endpoint: read_endpoint(reader.long_text()?)?,
            positions: reader.list(|r| {
                let entry = (r.task()?, read_position(r.i64()?));
                // The topology name, which must be null.
                if r.i16()? < 0 {
                    Ok(entry)
                } else {
                    Err(PayloadError::NamedTopology)
                }
            })?,
            unique: reader.i8()?,
            shutdown: reader.i32()? == Instructions::SHUTDOWN,
            tags: reader.list(|r| Ok((r.long_text()?.to_owned(), r.long_text()?.to_owned())))?,
        })
    }

    fn user_data(&self) -> Result<Vec<u8>> {
        let mut writer = Writer::default();
        writer.i32(VERSION);
        writer.i32(VERSION);
        writer.put(&self.process_id);
        writer.long_text(&self.endpoint.as_ref().map(write_endpoint).unwrap_or_default())?;
        writer.length(self.positions.len())?;
        for (task, position) in &self.positions {
            writer.task(*task);
            let sum = match position {
                Position::Running => RUNNING,
                Position::Unknown => UNKNOWN,
                Position::At(sum) => *sum,
            };
            writer.put(&sum.to_be_bytes());
            writer.put(&(-1_i16).to_be_bytes());
        }
        writer.put(&self.unique.to_be_bytes());
        writer.i32(if self.shutdown {
            Instructions::SHUTDOWN
        } else {
            Instructions::NONE
        });
        writer.length(self.tags.len())?;
        for (key, value) in &self.tags {
            writer.long_text(key)?;
            writer.long_text(value)?;
        }
        Ok(writer.bytes)
    }
}

fn read_position(sum: i64) -> Position {
    match sum {
        RUNNING => Position::Running,
        ..0 => Position::Unknown,
        sum => Position::At(sum),
    }
}

/// Formats `HOST:PORT`, with brackets around an IPv6 address.
fn write_endpoint((host, port): &(String, u16)) -> String {
    if host.contains(':') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    }
}

fn read_endpoint(text: &str) -> Result<Option<(String, u16)>> {
    if text.is_empty() {
        return Ok(None);
    }
    // `application.server` may be a URL in Java.
    let address = text.split_once("://").map_or(text, |(_, address)| address);
    let (host, port) = address.rsplit_once(':').ok_or(PayloadError::Endpoint)?;
    let host = host
        .strip_prefix('[')
        .and_then(|host| host.strip_suffix(']'))
        .unwrap_or(host);
    Ok(Some((
        host.to_owned(),
        port.parse().map_err(|_| PayloadError::Endpoint)?,
    )))
}
