//! Writes a batch and its offset in one transaction.

use millstream::connect::{ConnectError, ConnectErrorKind, SinkPartition, SinkRecord, SinkWriter};
use millstream::prelude::async_trait;
use tokio_postgres::Row;

use super::changes::Changes;
use super::connection::Connection;
use super::table::{Table, fingerprint_sql};
use super::{KeyFormat, Postgres};

/// Begins a transaction with an idle timeout. Without it, a writer that stalls inside the transaction would keep its
/// lock on the offset row, and block the writer that takes over the partition.
const BEGIN: &str = "BEGIN; SET LOCAL idle_in_transaction_session_timeout = '30s'";
/// Limits the wait for a lock, unless the user has. It ends before the runtime would abandon the write, and also if this
/// process dies.
const LOCK_TIMEOUT: &str = "SET LOCAL lock_timeout = '30s';";

pub(super) struct Writer {
    connection: Connection,
    has_lock_timeout: bool,
    sink: Postgres,
    table: Table,
    /// Whether the table has needed the slower form of [`Table::upsert_sql`].
    completes_rows: bool,
    partition: SinkPartition,
    /// The [origin](Self::origin) and the offset in the partition's row when this writer last saw it.
    stored: Option<(String, i64)>,
}

impl Writer {
    pub(super) async fn open(sink: &Postgres, partition: &SinkPartition) -> Result<Self, ConnectError> {
        let connection = Connection::open(&sink.servers).await?;
        let table = describe(&connection, sink).await?;
        create_offsets_table(&connection, &table.offsets).await?;
        let unlimited = connection
            .query("SELECT 1 WHERE current_setting('lock_timeout') = '0'", &[])
            .await?;
        let mut writer = Self {
            connection,
            has_lock_timeout: unlimited.is_empty(),
            sink: sink.clone(),
            table,
            completes_rows: false,
            partition: SinkPartition::default(),
            stored: None,
        };
        writer.reopen(partition).await?;
        Ok(writer)
    }

    /// Lets the server plan each statement, which checks the user's permissions and the primary key.
    pub(super) async fn check(&self) -> Result<(), ConnectError> {
        let columns: Vec<_> = (0..self.table.columns.len()).collect();
        for sql in [self.upsert_statement(&columns), self.table.delete_sql()] {
            self.connection.query(&format!("EXPLAIN {sql}"), &[Some("[]")]).await?;
        }
        let sql = format!("EXPLAIN {}", self.offset_statement());
        self.connection.query(&sql, &[None; 8]).await.map(drop)
    }

    /// Describes the table again, and returns whether it has changed.
    async fn refresh_table(&mut self) -> Result<bool, ConnectError> {
        let table = describe(&self.connection, &self.sink).await?;
        if table.oid != self.table.oid {
            let message = format!("the table {} has been replaced", table.quoted);
            return Err(ConnectError::unavailable(message));
        }
        Ok(std::mem::replace(&mut self.table, table) != self.table)
    }

    /// Returns the text for the column `topic_id`. An offset holds only for one topic and one table.
    fn origin(&self) -> String {
        format!("{}@{}", self.partition.topic_id, self.table.oid)
    }

    fn upsert_statement(&self, columns: &[usize]) -> String {
        format!(
            "WITH {} SELECT 1",
            self.table.upsert_sql(columns, "true", self.completes_rows)
        )
    }

    /// Returns the SQL that advances the offset. It yields a row only if the table `$7` has the fingerprint `$8`, and if
    /// no offset is stored or the stored topic ID and offset equal `$5` and `$6`. `$1` is reserved for an upsert's rows.
    fn offset_statement(&self) -> String {
        format!(
            "INSERT INTO {} AS o (name, topic_id, next_offset) SELECT $2, $3, $4::bigint WHERE {} = $8 ON CONFLICT (name)
            DO UPDATE SET topic_id = excluded.topic_id, next_offset = excluded.next_offset
            WHERE o.topic_id = $5 AND o.next_offset = $6::bigint RETURNING 1",
            self.table.offsets,
            fingerprint_sql("$7")
        )
    }

    /// Begins a transaction with a statement that contains the [offset statement](Self::offset_statement). Returns whether
    /// the offset has advanced.
    async fn begin(&self, sql: &str, rows: Option<&str>, next_offset: i64) -> Result<bool, ConnectError> {
        let (name, origin) = (&self.partition.name, self.origin());
        let Table {
            quoted, fingerprint, ..
        } = &self.table;
        let (next, expected) = (next_offset.to_string(), self.stored.as_ref().map(|s| s.1.to_string()));
        let expected_id = self.stored.as_ref().map(|stored| stored.0.as_str());
        let parameters = [
            rows,
            Some(name.as_str()),
            Some(&origin),
            Some(&next),
            expected_id,
            expected.as_deref(),
            Some(quoted),
            Some(fingerprint),
        ];
        let lock_timeout = if self.has_lock_timeout { "" } else { LOCK_TIMEOUT };
        // Any write takes this lock. Taking it before the snapshot keeps the fingerprint valid until the commit.
        let begin = format!("{BEGIN}; {lock_timeout} LOCK ONLY {quoted} IN ROW EXCLUSIVE MODE");
        let (begun, advanced) = tokio::join!(self.connection.run(&begin), self.connection.query(sql, &parameters));
        Ok(!begun.and(advanced)?.is_empty())
    }

    /// Returns `false` and writes nothing if the table or the stored offset has changed.
    async fn commit(&self, changes: &Changes, next_offset: i64) -> Result<bool, ConnectError> {
        let (connection, offset) = (&self.connection, self.offset_statement());
        // The usual batch fits one statement. Joined requests are sent in order, so it needs one round trip.
        if let Some((columns, rows)) = changes.upserts.first_key_value()
            && changes.upserts.len() == 1
            && changes.deletions.is_none()
        {
            let upsert = self
                .table
                .upsert_sql(columns, "EXISTS (TABLE advanced)", self.completes_rows);
            let sql = format!("WITH advanced AS ({offset}), {upsert} TABLE advanced");
            let (advanced, committed) =
                tokio::join!(self.begin(&sql, Some(rows), next_offset), connection.run("COMMIT"));
            return advanced.and_then(|advanced| committed.map(|()| advanced));
        }
        if !self.begin(&offset, None, next_offset).await? {
            return connection.run("ROLLBACK").await.map(|()| false);
        }
        if let Some(keys) = &changes.deletions {
            connection.query(&self.table.delete_sql(), &[Some(keys)]).await?;
        }
        for (columns, rows) in &changes.upserts {
            connection.query(&self.upsert_statement(columns), &[Some(rows)]).await?;
        }
        connection.run("COMMIT").await.map(|()| true)
    }

    async fn try_write(&mut self, records: &[SinkRecord], next_offset: i64) -> Result<bool, ConnectError> {
        let changes = Changes::from_records(records, &self.table, &self.sink)
            .map_err(|reason| ConnectError::rejected(format!("PostgreSQL cannot store the record: {reason}")))?;
        let mut result = self.commit(&changes, next_offset).await;
        if matches!(&result, Err(error) if error.kind() == ConnectErrorKind::Rejected)
            && !self.completes_rows
            && changes
                .upserts
                .keys()
                .any(|columns| columns.len() < self.table.columns.len())
        {
            self.connection.run("ROLLBACK").await?;
            self.completes_rows = true;
            result = self.commit(&changes, next_offset).await;
            self.completes_rows = result.is_ok();
        }
        let Err(error) = result else { return result };
        let rolled_back = self.connection.run("ROLLBACK").await;
        if error.kind() != ConnectErrorKind::Rejected {
            return Err(error);
        }
        rolled_back?;
        Err(match records {
            [_] => self.add_column_to_error(&changes, error).await,
            _ => error,
        })
    }

    /// Adds the offending column to an error. The server does not name it, so this converts one column at a time.
    async fn add_column_to_error(&self, changes: &Changes, error: ConnectError) -> ConnectError {
        for (columns, rows) in &changes.upserts {
            for &index in columns {
                let sql = format!("SELECT count(*) FROM {}", self.table.rows_sql(&[index]));
                if self
                    .connection
                    .query(&sql, &[Some(rows)])
                    .await
                    .is_err_and(|e| e.kind() == error.kind())
                {
                    let column = &self.table.columns[index];
                    let origin = if index < self.table.key_length {
                        ", which takes the record's key"
                    } else {
                        ""
                    };
                    return ConnectError::rejected(format!(
                        "{error}; column {} of type {}{origin}",
                        column.name, column.sql_type
                    ));
                }
            }
        }
        error
    }
}

#[async_trait]
impl SinkWriter for Writer {
    fn next_offset(&self) -> Option<i64> {
        let (origin, offset) = self.stored.as_ref()?;
        // Earlier releases stored only the topic ID.
        (*origin == self.origin() || *origin == self.partition.topic_id).then_some(*offset)
    }

    async fn write(&mut self, records: &[SinkRecord]) -> Result<(), ConnectError> {
        let Some(last) = records.last() else { return Ok(()) };
        loop {
            let error = match self.try_write(records, last.offset + 1).await {
                Ok(true) => break,
                Ok(false) => ConnectError::unavailable(format!(
                    "another writer has changed the offset of {} in {}, or it was deleted",
                    self.partition.name, self.table.offsets
                )),
                Err(error) if error.kind() == ConnectErrorKind::Unavailable => return Err(error),
                Err(error) => error,
            };
            // Outdated columns can cause any of these errors.
            if !self.refresh_table().await? {
                return Err(error);
            }
        }
        self.stored = Some((self.origin(), last.offset + 1));
        Ok(())
    }

    async fn reopen(&mut self, partition: &SinkPartition) -> Result<bool, ConnectError> {
        let Table { offsets, quoted, .. } = &self.table;
        let sql = format!(
            "SELECT topic_id, next_offset, fingerprint FROM {} f (fingerprint) LEFT JOIN {offsets} ON name = $1",
            fingerprint_sql("$2")
        );
        let rows = self
            .connection
            .query(&sql, &[Some(&partition.name), Some(quoted)])
            .await?;
        let parse = |row: &Row| -> Result<(Option<String>, Option<i64>, String), tokio_postgres::Error> {
            Ok((row.try_get(0)?, row.try_get(1)?, row.try_get(2)?))
        };
        let row = rows.first().map(parse).transpose();
        let (topic_id, offset, fingerprint) = row
            .map_err(|error| self.connection.classify(&error))?
            .unwrap_or_default();
        (self.partition, self.stored) = (partition.clone(), topic_id.zip(offset));
        if fingerprint != self.table.fingerprint {
            self.refresh_table().await?;
        }
        Ok(true)
    }
}

async fn describe(connection: &Connection, sink: &Postgres) -> Result<Table, ConnectError> {
    let table = Table::describe(connection, &sink.table).await?;
    if sink.key_format == KeyFormat::Integer && table.key_length > 1 {
        let reason = format!("`integer_key` needs a primary key of one column in {}", table.quoted);
        return Err(connection.fatal(&reason));
    }
    Ok(table)
}

async fn create_offsets_table(connection: &Connection, name: &str) -> Result<(), ConnectError> {
    // Check first: `IF NOT EXISTS` needs the privilege to create tables even if the table exists.
    let find = "SELECT 1 WHERE to_regclass($1) IS NOT NULL";
    if !connection.query(find, &[Some(name)]).await?.is_empty() {
        return Ok(());
    }
    let create =
        format!("CREATE TABLE {name} (name text PRIMARY KEY, topic_id text NOT NULL, next_offset bigint NOT NULL)");
    let Err(error) = connection.run(&create).await else {
        return Ok(());
    };
    // Another writer may have created the table concurrently.
    if !connection.query(find, &[Some(name)]).await?.is_empty() {
        return Ok(());
    }
    Err(match error.kind() {
        ConnectErrorKind::Unavailable => error,
        _ => ConnectError::fatal(format!("{error}; let an administrator run `{create}`")),
    })
}
