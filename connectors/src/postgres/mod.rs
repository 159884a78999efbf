//! PostgreSQL: the settings of its sink.

mod cancel;
mod changes;
mod connection;
mod table;
mod url;
mod writer;

use millstream::connect::{ConnectError, Sink, SinkPartition, SinkWriter};
use millstream::prelude::async_trait;

use self::writer::Writer;
use crate::endpoint::Server;

/// A sink that keeps one row per key in a PostgreSQL table. A tombstone deletes the row.
///
/// The record's key is the primary key: text for one column, a JSON object for several. The value is a JSON object, whose
/// fields set the columns of the same names. A column without a field keeps its value, or gets its default in a new row.
///
/// The URL is `postgres://user:password@host:5432/database`. Without credentials in it, they are read from `PGUSER` and
/// `PGPASSWORD`. The connection uses TLS, which always verifies the server, unless the URL has `sslmode=disable`. Of several
/// hosts, separated by commas, the sink uses the first that accepts writes.
///
/// Each record is applied once: a transaction writes a batch together with its offset, in the table `millstream_offsets`
/// of the same schema. The sink creates that table if it is missing.
///
/// # Columns
///
/// | JSON | Column |
/// |---|---|
/// | A number or a boolean | A numeric type, with all digits; `boolean` |
/// | A string | Any type that PostgreSQL parses from it, such as `numeric`, `uuid`, `timestamptz` or an enum |
/// | An integer | `timestamp` or `timestamptz`, as milliseconds since the epoch |
/// | An array | An array; `bytea` from a `Vec<u8>` |
/// | Anything | `json`, `jsonb` |
///
/// `null` clears a column. Fields never set the primary key. A `bytea` key takes the bytes of the record's key.
///
/// A value of the wrong type, a violated constraint or a field without a column sends the record to the production
/// handler. The error names the column or constraint. `ignore_unknown_fields()` accepts further fields. Columns can be
/// added or changed while the sink runs, because each write checks them. Triggers may see only the last of several
/// close changes to a row.
///
/// # Permissions
///
/// The user needs `SELECT`, `INSERT`, `UPDATE` and `DELETE`. To create the offset table in advance, run
/// `CREATE TABLE millstream_offsets (name text PRIMARY KEY, topic_id text NOT NULL, next_offset bigint NOT NULL)`.
/// Records can repeat if one of its rows is deleted.
///
/// # Connections
///
/// The partitions of an instance share four connections, unless you set `SinkOptions::max_connections`. A write waits
/// for a lock for the session's `lock_timeout`, or 30 s without one, and is then retried on the same connections. An
/// abandoned statement is cancelled.
///
/// With several hosts, as in `postgres://app@first,second:5433/shop`, the sink uses the first that accepts writes.
/// `connect_timeout` limits the wait for each, to 15 seconds by default. `target_session_attrs` can be `read-write`,
/// `primary` or `any`.
///
/// The URL also takes `application_name`, `options` and `channel_binding`. The default `sslmode` is `prefer`. It
/// falls back to plain text only for `localhost` or a loopback address, and only if the URL names no certificate file.
/// `require` and `verify-ca` act as `verify-full`, and `allow` is rejected.
#[derive(Clone, Debug)]
#[must_use]
pub struct Postgres {
    servers: Vec<Server>,
    table: String,
    key_format: KeyFormat,
    ignores_unknown_fields: bool,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum KeyFormat {
    Text,
    Integer,
    Json,
}

impl Postgres {
    /// Writes to an existing table with a primary key. The name follows the rules of SQL, as in `shop."Orders"`.
    pub fn table(url: impl AsRef<str>, name: impl Into<String>) -> Self {
        Self {
            servers: url::servers(url.as_ref()),
            table: name.into(),
            key_format: KeyFormat::Text,
            ignores_unknown_fields: false,
        }
    }

    /// Reads keys as `I32Serde` and `I64Serde` write them, instead of as text.
    pub fn integer_key(mut self) -> Self {
        self.key_format = KeyFormat::Integer;
        self
    }

    /// Reads keys as JSON although the primary key has one column: either its value, or an object with its name.
    pub fn json_key(mut self) -> Self {
        self.key_format = KeyFormat::Json;
        self
    }

    /// Leaves out the fields of a value that have no writable column. By default, such a record is rejected.
    pub fn ignore_unknown_fields(mut self) -> Self {
        self.ignores_unknown_fields = true;
        self
    }
}

#[async_trait]
impl Sink for Postgres {
    fn describe(&self) -> String {
        let servers = Vec::from_iter(self.servers.iter().map(Server::to_string));
        format!("PostgreSQL table {} at {}", self.table, servers.join(" or "))
    }

    fn keeps_last_value(&self) -> bool {
        true
    }

    fn max_connections(&self) -> usize {
        4
    }

    async fn check(&self) -> Result<(), ConnectError> {
        Writer::open(self, &SinkPartition::default()).await?.check().await
    }

    async fn open(&self, partition: &SinkPartition) -> Result<Box<dyn SinkWriter>, ConnectError> {
        Ok(Box::new(Writer::open(self, partition).await?))
    }
}
