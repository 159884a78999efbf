//! The columns of the target table, and the statements that change its rows.
//!
//! To prevent SQL injection, statements contain only table and column names that the server has quoted. All rows are
//! passed in one parameter, a JSON array of objects with the fields `c0` for column 0, `c1` for column 1, and so on.
//! PostgreSQL converts each field with the input function of the column's type, so any type works.

use millstream::connect::ConnectError;
use tokio_postgres::Row;

use super::connection::Connection;

/// Lists the key columns and the other writable columns. The key is read from the constraint, because `indkey` also
/// lists the `INCLUDE` columns of the index.
const COLUMNS_QUERY: &str = "SELECT attname::text, quote_ident(attname), format_type(atttypid, atttypmod), k.is_key,
        coalesce(nullif(typbasetype, 0), atttypid)::regtype::text
    FROM pg_attribute JOIN pg_type t ON t.oid = atttypid, LATERAL (SELECT EXISTS (
        SELECT FROM pg_constraint WHERE conrelid = attrelid AND contype = 'p' AND attnum = ANY (conkey)) AS is_key) k
    WHERE attrelid = to_regclass($1) AND attnum > 0 AND NOT attisdropped
        AND (k.is_key OR attgenerated = '' AND attidentity <> 'a')
    ORDER BY k.is_key DESC, attnum";

/// Returns a subquery for a text that changes with the table that `parameter` names, its columns and its primary key.
pub(super) fn fingerprint_sql(parameter: &str) -> String {
    format!(
        "(SELECT concat(to_regclass({parameter})::oid,
            array_agg((attname, atttypid, atttypmod, attgenerated, attidentity)::text ORDER BY attnum),
            (SELECT conkey FROM pg_constraint WHERE conrelid = to_regclass({parameter}) AND contype = 'p'))
        FROM pg_attribute WHERE attrelid = to_regclass({parameter}) AND attnum > 0)"
    )
}

/// The conversion that a column needs. PostgreSQL cannot read `bytea` from a JSON array, or a timestamp from a number.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Kind {
    Bytes,
    Timestamp,
    Other,
}

#[derive(PartialEq)]
pub(super) struct Column {
    pub(super) name: String,
    pub(super) sql_type: String,
    pub(super) kind: Kind,
    quoted: String,
    is_key: bool,
}

impl Column {
    fn from_row(row: &Row) -> Result<Self, tokio_postgres::Error> {
        Ok(Self {
            name: row.try_get(0)?,
            quoted: row.try_get(1)?,
            sql_type: row.try_get(2)?,
            is_key: row.try_get(3)?,
            kind: match row.try_get::<_, &str>(4)? {
                "bytea" => Kind::Bytes,
                "timestamp with time zone" | "timestamp without time zone" => Kind::Timestamp,
                _ => Kind::Other,
            },
        })
    }
}

#[derive(PartialEq)]
pub(super) struct Table {
    pub(super) quoted: String,
    /// Tells the table from an earlier one with its name.
    pub(super) oid: String,
    /// The quoted name of the table of offsets.
    pub(super) offsets: String,
    /// The columns, starting with those of the primary key.
    pub(super) columns: Vec<Column>,
    pub(super) key_length: usize,
    /// The result of [`fingerprint_sql`]. It is read before the columns, so it is outdated whenever they are.
    pub(super) fingerprint: String,
}

impl Table {
    pub(super) async fn describe(connection: &Connection, name: &str) -> Result<Self, ConnectError> {
        let failed = |error| connection.classify(&error);
        let sql = format!(
            "SELECT format('%I.%I', nspname, relname), format('%I.millstream_offsets', nspname), {}, c.oid::text
            FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace WHERE c.oid = to_regclass($1)",
            fingerprint_sql("$1")
        );
        let found = connection.query(&sql, &[Some(name)]).await?;
        let missing = || {
            connection.fatal(&format!(
                "the table {name} does not exist; create it with a primary key"
            ))
        };
        let table = found.first().ok_or_else(missing)?;
        let rows = connection.query(COLUMNS_QUERY, &[Some(name)]).await?;
        let columns: Vec<_> = rows
            .iter()
            .map(Column::from_row)
            .collect::<Result<_, _>>()
            .map_err(failed)?;
        let key_length = columns.iter().filter(|column| column.is_key).count();
        if key_length == 0 {
            return Err(connection.fatal(&format!(
                "the table {name} needs a primary key for the keys of the records"
            )));
        }
        Ok(Self {
            quoted: table.try_get(0).map_err(failed)?,
            offsets: table.try_get(1).map_err(failed)?,
            fingerprint: table.try_get(2).map_err(failed)?,
            oid: table.try_get(3).map_err(failed)?,
            columns,
            key_length,
        })
    }

    /// Returns a `FROM` item that expands the JSON parameter into rows `r` with these columns. Unlike a cast, it never
    /// truncates a string.
    pub(super) fn rows_sql(&self, columns: &[usize]) -> String {
        let types = self.list(columns, ", ", |index, column| format!("c{index} {}", column.sql_type));
        format!("json_to_recordset($1::json) AS r({types})")
    }

    pub(super) fn delete_sql(&self) -> String {
        let key: Vec<_> = (0..self.key_length).collect();
        format!(
            "DELETE FROM {} t USING {} WHERE {}",
            self.quoted,
            self.rows_sql(&key),
            self.same_key_sql(&key)
        )
    }

    /// Returns the items of a `WITH` clause that upsert the rows if `condition` holds. `columns` must start with the key
    /// columns.
    ///
    /// PostgreSQL checks the constraints of a proposed row before it looks for a conflict. With `completes_rows`, the
    /// proposal for an existing row therefore takes the other columns from that row, instead of their defaults.
    pub(super) fn upsert_sql(&self, columns: &[usize], condition: &str, completes_rows: bool) -> String {
        let names = |columns: &[usize]| self.list(columns, ", ", |_, column| column.quoted.clone());
        let (key, others) = columns.split_at(self.key_length);
        let assignments = self.list(others, ", ", |_, column| format!("{0} = excluded.{0}", column.quoted));
        let action = match others {
            [] => "NOTHING".to_owned(),
            _ => format!("UPDATE SET {assignments}"),
        };
        let (table, rows) = (&self.quoted, self.rows_sql(columns));
        let insert = |columns: &[usize], source: &str| {
            format!(
                "INSERT INTO {table} AS t ({}) OVERRIDING SYSTEM VALUE SELECT {} FROM {source} ON CONFLICT ({}) DO {action}",
                names(columns),
                self.list(columns, ", ", |index, _| format!("c{index}")),
                names(key)
            )
        };
        if !completes_rows || columns.len() == self.columns.len() {
            return format!("written AS ({})", insert(columns, &format!("{rows} WHERE {condition}")));
        }
        let missing = Vec::from_iter((0..self.columns.len()).filter(|index| !columns.contains(index)));
        // Without the row lock, a concurrently deleted row would return with its old values.
        format!(
            "proposed AS (SELECT * FROM {rows} LEFT JOIN LATERAL (
                SELECT true AS found, {} FROM {table} t WHERE {} FOR NO KEY UPDATE) e ON true WHERE {condition}),
            updated AS ({}), inserted AS ({})",
            self.list(&missing, ", ", |index, column| format!(
                "t.{} AS c{index}",
                column.quoted
            )),
            self.same_key_sql(key),
            insert(&[columns, &missing[..]].concat(), "proposed WHERE found"),
            insert(columns, "proposed WHERE found IS NULL")
        )
    }

    fn same_key_sql(&self, key: &[usize]) -> String {
        self.list(key, " AND ", |index, column| {
            format!("t.{} = r.c{index}", column.quoted)
        })
    }

    fn list(&self, columns: &[usize], separator: &str, item: impl Fn(usize, &Column) -> String) -> String {
        let items: Vec<_> = columns.iter().map(|&index| item(index, &self.columns[index])).collect();
        items.join(separator)
    }
}
