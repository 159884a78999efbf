//! Writes a batch and its offset in one transaction.

use millstream::connect::{ConnectError, ConnectErrorKind, SinkPartition, SinkRecord, SinkWriter};
use millstream::prelude::async_trait;

use super::changes::Changes;
use super::connection::Connection;
use super::table::Table;
use super::{KeyFormat, Postgres};

/// Begins a transaction with an idle timeout. Without it, a writer that stalls inside the transaction would keep its
/// lock on the offset row, and block the writer that takes over the partition.
const BEGIN: &str = "BEGIN; SET LOCAL idle_in_transaction_session_timeout = '30s'";

pub(super) struct Writer {
    connection: Connection,
    sink: Postgres,
    table: Table,
    partition: SinkPartition,
    /// The topic ID and the offset in the partition's row when this writer last saw it.
    stored: Option<(String, i64)>,
}

impl Writer {
    pub(super) async fn open(sink: &Postgres, partition: &SinkPartition) -> Result<Self, ConnectError> {
        let connection = Connection::open(&sink.server).await?;
        let table = Table::describe(&connection, &sink.table).await?;
        if sink.key_format == KeyFormat::Integer && table.key_length > 1 {
            let reason = format!("`integer_key` needs a primary key of one column in {}", table.quoted);
            return Err(connection.fatal(&reason));
        }
        create_offsets_table(&connection, &table.offsets).await?;
        let sql = format!("SELECT topic_id, next_offset FROM {} WHERE name = $1", table.offsets);
        let rows = connection.query(&sql, &[Some(&partition.name)]).await?;
        let stored: Option<Result<_, tokio_postgres::Error>> =
            rows.first().map(|row| Ok((row.try_get(0)?, row.try_get(1)?)));
        Ok(Self {
            stored: stored.transpose().map_err(|error| connection.classify(&error))?,
            connection,
            sink: sink.clone(),
            table,
            partition: partition.clone(),
        })
    }

    /// Lets the server plan each statement, which checks the user's permissions and the primary key.
    pub(super) async fn check(&self) -> Result<(), ConnectError> {
        let columns: Vec<_> = (0..self.table.columns.len()).collect();
        for sql in [self.table.upsert_sql(&columns, "true"), self.table.delete_sql()] {
            self.connection.query(&format!("EXPLAIN {sql}"), &[Some("[]")]).await?;
        }
        let sql = format!("EXPLAIN {}", self.offset_statement());
        self.connection.query(&sql, &[None; 6]).await.map(drop)
    }

    /// Returns the SQL that advances the offset. It yields a row only if no offset is stored, or if the stored topic
    /// ID and offset equal `$5` and `$6`. The parameters start at `$2`, because `$1` is reserved for an upsert's rows.
    fn offset_statement(&self) -> String {
        format!(
            "INSERT INTO {} AS o (name, topic_id, next_offset) VALUES ($2, $3, $4::bigint) ON CONFLICT (name)
            DO UPDATE SET topic_id = excluded.topic_id, next_offset = excluded.next_offset
            WHERE o.topic_id = $5 AND o.next_offset = $6::bigint RETURNING 1",
            self.table.offsets
        )
    }

    /// Runs a statement that contains the [offset statement](Self::offset_statement), and fails if this writer is
    /// fenced. A writer is fenced if the stored offset is no longer the one that it last saw.
    async fn advance_offset(&self, sql: &str, rows: Option<&str>, next_offset: i64) -> Result<(), ConnectError> {
        let SinkPartition { name, topic_id, .. } = &self.partition;
        let (next, expected) = (next_offset.to_string(), self.stored.as_ref().map(|s| s.1.to_string()));
        let expected_id = self.stored.as_ref().map(|stored| stored.0.as_str());
        let parameters = [
            rows,
            Some(name),
            Some(topic_id),
            Some(&next),
            expected_id,
            expected.as_deref(),
        ];
        if self.connection.query(sql, &parameters).await?.is_empty() {
            return Err(ConnectError::unavailable(format!(
                "another writer has changed the offset of {name} in {}, or it was deleted",
                self.table.offsets
            )));
        }
        Ok(())
    }

    async fn commit(&self, changes: &Changes, next_offset: i64) -> Result<(), ConnectError> {
        let (connection, offset) = (&self.connection, self.offset_statement());
        // The usual batch fits one statement, which saves three round trips.
        if let Some((columns, rows)) = changes.upserts.first_key_value()
            && changes.upserts.len() == 1
            && changes.deletions.is_none()
        {
            let upsert = self.table.upsert_sql(columns, "EXISTS (TABLE advanced)");
            let sql = format!("WITH advanced AS ({offset}), written AS ({upsert}) TABLE advanced");
            return self.advance_offset(&sql, Some(rows), next_offset).await;
        }
        connection.run(BEGIN).await?;
        self.advance_offset(&offset, None, next_offset).await?;
        if let Some(keys) = &changes.deletions {
            connection.query(&self.table.delete_sql(), &[Some(keys)]).await?;
        }
        for (columns, rows) in &changes.upserts {
            connection
                .query(&self.table.upsert_sql(columns, "true"), &[Some(rows)])
                .await?;
        }
        connection.run("COMMIT").await
    }

    async fn try_write(&self, records: &[SinkRecord], next_offset: i64) -> Result<(), ConnectError> {
        let changes = Changes::from_records(records, &self.table, &self.sink)
            .map_err(|reason| ConnectError::rejected(format!("PostgreSQL cannot store the record: {reason}")))?;
        let Err(error) = self.commit(&changes, next_offset).await else {
            return Ok(());
        };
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
        let (topic_id, offset) = self.stored.as_ref()?;
        (*topic_id == self.partition.topic_id).then_some(*offset)
    }

    async fn write(&mut self, records: &[SinkRecord]) -> Result<(), ConnectError> {
        let Some(last) = records.last() else { return Ok(()) };
        let mut result = self.try_write(records, last.offset + 1).await;
        if matches!(&result, Err(error) if error.kind() == ConnectErrorKind::Rejected) {
            // The record may be meant for a column that was added or widened since the table was described.
            let table = Table::describe(&self.connection, &self.sink.table).await?;
            if table != self.table {
                self.table = table;
                result = self.try_write(records, last.offset + 1).await;
            }
        }
        result?;
        self.stored = Some((self.partition.topic_id.clone(), last.offset + 1));
        Ok(())
    }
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
