//! The `write` command: sends the rows of a file to a topic.
use std::{
    collections::BTreeSet,
    fs::File,
    io,
    path::{Path, PathBuf},
};

use clap::Args;
use millstream::{
    cluster::Cluster,
    prelude::*,
    replay::{Input, InputError},
};
use millstream_files::{
    FileInput,
    flags::{ColumnTypes, FileFlags, UntypedRow, key_warnings},
};
use serde_json::json;
use tempfile::NamedTempFile;
use tracing::{Dispatch, dispatcher};

use crate::{
    admin::{ClusterAdmin, REQUEST_TIMEOUT},
    escape::escape,
    failure::{Exit, Failure, Result as Outcome},
    keyed_lines,
    terminal::Terminal,
    topic_limits::TopicLimits,
};

#[derive(Args)]
#[command(mut_arg("time_format", |flag| flag.requires("time")), mut_arg("time_unit", |flag| flag.requires("time")))]
pub(crate) struct Write {
    /// The topic, which must exist.
    topic: String,
    /// A JSON Lines or CSV file, a directory, or a quoted pattern. Each row becomes a JSON value. A file of
    /// `key:{...}` lines, as from `kcat -K:`, is sent unchanged.
    file: PathBuf,
    /// Read each line as a key, this text and a value, as kcat does, and send both unchanged.
    #[arg(short = 'K', long, value_name = "TEXT", value_parser = keyed_lines::parse_delimiter)]
    #[arg(conflicts_with_all = ["key", "time", "text", "FileFlags"])]
    key_delimiter: Option<String>,
    /// The column with the key, which is sent as text (default: null keys).
    #[arg(long, value_name = "COLUMN")]
    key: Option<String>,
    /// The column with the record's timestamp (default: now).
    #[arg(long, value_name = "COLUMN")]
    time: Option<String>,
    /// The column with the date, if --time has only the time of day.
    #[arg(long, value_name = "COLUMN", requires = "time")]
    date: Option<String>,
    /// Send this column as a JSON string even if it has only digits; may be repeated.
    #[arg(long, value_name = "COLUMN")]
    text: Vec<String>,
    /// Send rows even if they are older than the topic's retention, which can delete them at once.
    #[arg(long)]
    accept_expired: bool,
    #[command(flatten)]
    flags: FileFlags,
}

/// The file to read, which for a pipe is a copy.
#[derive(Clone, Copy)]
struct Source<'a> {
    path: &'a Path,
    has_keyed_lines: bool,
}

/// The file is read several times, and its warnings are logged the first time.
#[derive(Clone, Copy)]
enum Pass {
    First,
    Later,
}

/// The value of a record.
enum Content {
    Line(String),
    Row(UntypedRow),
}

impl Content {
    fn into_text(self, types: &ColumnTypes) -> String {
        match self {
            Self::Line(text) => text,
            Self::Row(row) => types.to_json(&row),
        }
    }
}

/// What a file has, if the topic accepts all its rows.
#[derive(Default)]
struct Findings {
    rows: u64,
    without_key: u64,
    expired: u64,
    first_expired: Option<String>,
    warnings: BTreeSet<String>,
}

impl Write {
    pub(crate) fn run(&self, cluster: &dyn Cluster, terminal: &mut Terminal<'_>) -> Outcome {
        let (topics, mut admin) = ([self.topic.clone()], ClusterAdmin::open(cluster)?.topics);
        if admin.partition_counts(&topics, REQUEST_TIMEOUT)?.is_empty() {
            let message = format!(
                "there is no topic {}: create it, or check the name and --bootstrap",
                self.topic
            );
            return Err(Failure::new(Exit::Missing, message));
        }
        let now = crate::moment::now_ms();
        let mut limits = TopicLimits::read(cluster, &mut *admin, &self.topic, now)?;

        // Read the whole file before sending anything. If a row is bad, the corrected file can then be sent without
        // duplicates.
        let copy = self.copy_of_pipe()?;
        let path = copy.as_ref().map_or(&*self.file, NamedTempFile::path);
        let has_keyed_lines = self.has_keyed_lines(path);
        let (source, mut findings) = (Source { path, has_keyed_lines }, Findings::default());
        let types = self.choose_types(source, now, &mut findings).and_then(|types| {
            self.check(source, now, &types, &mut limits, &mut findings)?;
            Ok(types)
        });
        let types = types.map_err(|failure| failure.during("nothing was written"))?;
        let Findings {
            rows,
            without_key,
            expired,
            ..
        } = findings;
        for warning in findings.warnings {
            terminal.line(&format!("warning: {warning}"))?;
        }
        if without_key > 0 {
            let advice = match self.key.is_some() || has_keyed_lines {
                true => "",
                false => "; name its column with --key, or pass -K: if the lines are key:value",
            };
            terminal.line(&format!(
                "warning: {without_key} of {rows} records have no key, which tables, joins and aggregations by key \
                 need{advice}"
            ))?;
        }
        let rows = self.send(cluster, source, now, &types, terminal, rows)?;
        terminal.print(
            || format!("wrote {rows} records to {}\n", self.topic),
            || json!({"topic": self.topic, "written": rows, "beyond_retention": expired, "without_key": without_key}),
        )
    }

    /// Counts the rows, and finds the type of each column. The size of a record is known only after that.
    fn choose_types(&self, source: Source<'_>, now: i64, findings: &mut Findings) -> Outcome<ColumnTypes> {
        let mut types = ColumnTypes::default();
        let read = self.for_each_row(source, now, Pass::First, |key, content, _, position| {
            findings.rows += 1;
            findings.without_key += u64::from(key.is_none());
            match content {
                // `FileInput` warns of the keys of other files.
                Content::Line(_) => findings
                    .warnings
                    .extend(key.iter().flat_map(|key| key_warnings(key)).map(str::to_owned)),
                Content::Row(row) => findings.warnings.extend(types.add(&row).into_iter().map(|name| {
                    escape(&format!(
                        "the column `{name}` is sent as text, because its type changes in {}",
                        position()
                    ))
                })),
            }
            Ok(())
        });
        let is_unread = !source.has_keyed_lines && (read.is_err() || findings.rows == 0);
        if is_unread && keyed_lines::has_text_before_json(source.path) {
            let cause = read
                .err()
                .map_or("the file has no rows".to_owned(), |failure| failure.message);
            let advice =
                "the first line looks like a key and a JSON value: pass -K with the text between them, as in -K'|'";
            return Err(Failure::new(Exit::Usage, format!("{cause}; {advice}")));
        }
        read.map(|()| types)
    }

    /// Fails if the topic would reject a row, or if its retention could delete one at once.
    fn check(
        &self,
        source: Source<'_>,
        now: i64,
        types: &ColumnTypes,
        limits: &mut TopicLimits<'_>,
        findings: &mut Findings,
    ) -> Outcome {
        self.for_each_row(source, now, Pass::Later, |key, content, time, position| {
            if let Some(objection) = limits.objection(key.as_deref(), &content.into_text(types), time)? {
                return Err(Failure::new(
                    Exit::Usage,
                    escape(&format!("{}: {objection}", position())),
                ));
            }
            if limits.is_expired(time) {
                findings.expired += 1;
                findings.first_expired.get_or_insert_with(position);
            }
            Ok(())
        })?;
        let Some(first) = findings.first_expired.as_ref().filter(|_| !self.accept_expired) else {
            return Ok(());
        };
        let (expired, rows, retention) = (findings.expired, findings.rows, limits.describe_retention());
        let message = format!(
            "{expired} of {rows} rows, first {first}, are older than {retention}, so Kafka may delete them at once; raise \
             retention.ms, use a replay or a warm start for history, or pass --accept-expired"
        );
        Err(Failure::new(Exit::Refused, escape(&message)))
    }

    /// Copies the input to a temporary file if it can be read only once.
    fn copy_of_pipe(&self) -> Outcome<Option<NamedTempFile>> {
        if !self.file.metadata().is_ok_and(|file| !file.is_file() && !file.is_dir()) {
            return Ok(None);
        }
        let copy = || {
            // The name gives the format, and appears in errors.
            let name = self.file.file_name().unwrap_or_default();
            let mut copy = NamedTempFile::with_suffix(format!("-{}", name.display()))?;
            io::copy(&mut File::open(&self.file)?, &mut copy).map(|_| Some(copy))
        };
        copy().map_err(|error| {
            let message = format!(
                "cannot copy {} to a temporary file: {error}; nothing was written",
                self.file.display()
            );
            Failure::new(Exit::Failed, escape(&message))
        })
    }

    /// Returns the number of records that it has sent.
    fn send(
        &self,
        cluster: &dyn Cluster,
        source: Source<'_>,
        now: i64,
        types: &ColumnTypes,
        terminal: &Terminal<'_>,
        rows: u64,
    ) -> Outcome<u64> {
        let failed = |error: millstream::Error| Failure::of_client(&error).during("some records may have been written");
        let writer = cluster.writer(&self.topic, OptionSerde::new(StringSerde), StringSerde);
        let mut writer = writer.map_err(|error| Failure::of_client(&error))?;
        let (bar, mut sent) = (terminal.progress("writing", rows), 0);
        self.for_each_row(source, now, Pass::Later, |key, content, time, _| {
            bar.inc(1);
            sent += 1;
            writer.send_at(key, content.into_text(types), time).map_err(failed)
        })?;
        bar.finish_and_clear();
        writer.flush().map_err(failed).map(|()| sent)
    }

    fn input(&self, path: &Path, now: i64) -> FileInput<UntypedRow> {
        let mut input = self.flags.open::<UntypedRow>(path).arrival_order().time(move |_| now);
        input = self.key.iter().fold(input, FileInput::key_column);
        input = self.time.iter().fold(input, FileInput::time_column);
        input = self.text.iter().fold(input, FileInput::text_column);
        if let (Some(date), Some(time)) = (&self.date, &self.time) {
            input = input.date_and_time_columns(date, time);
        }
        input
    }

    /// Returns whether the file has the lines of kcat. Those have no columns that a flag could name.
    fn has_keyed_lines(&self, path: &Path) -> bool {
        let names_columns = self.key.is_some() || self.time.is_some() || !self.text.is_empty();
        self.key_delimiter.is_some() || (!names_columns && keyed_lines::starts_with_keyed_json(path))
    }

    /// Passes on the key, value and timestamp of each row, and a function that describes its position.
    fn for_each_row(
        &self,
        Source { path, has_keyed_lines }: Source<'_>,
        now: i64,
        pass: Pass,
        mut on_row: impl FnMut(Option<String>, Content, i64, &dyn Fn() -> String) -> Outcome,
    ) -> Outcome {
        if has_keyed_lines {
            let delimiter = self.key_delimiter.as_deref();
            return keyed_lines::for_each_record(path, delimiter, |key, value, line| {
                on_row(key, Content::Line(value), now, &|| keyed_lines::position(path, line))
            });
        }
        let mut input = self.input(path, now);
        let invalid = |message: String| Failure::new(Exit::Usage, escape(&with_flags(&message)));
        loop {
            let row = match pass {
                Pass::First => input.next_row(),
                Pass::Later => dispatcher::with_default(&Dispatch::none(), || input.next_row()),
            };
            match row {
                Ok(Some(row)) if row.timestamp < 0 => {
                    return Err(invalid(format!(
                        "{}: Kafka accepts no time before 1970",
                        input.position()
                    )));
                }
                Ok(Some(row)) if row.value.as_ref().is_some_and(has_json_as_column_name) => {
                    return Err(invalid(format!(
                        "{}: the first line was read as a CSV header, but contains JSON; if each line is JSON, pass \
                         --file-format json-lines",
                        input.position()
                    )));
                }
                Ok(Some(row)) => {
                    let content = Content::Row(row.value.unwrap_or_default());
                    on_row(row.key, content, row.timestamp, &|| input.position())?;
                }
                Ok(None) => return Ok(()),
                // The usual advice for a bad row is to change code. Keep only advice that names a flag.
                Err(InputError::BadRow(error)) if with_flags(error.advice()) != error.advice() => {
                    return Err(invalid(error.to_string()));
                }
                Err(InputError::BadRow(error)) => return Err(invalid(format!("{}; correct the row", error.message()))),
                Err(InputError::Fatal(error)) => return Err(invalid(error.to_string())),
            }
        }
    }
}

fn has_json_as_column_name(row: &UntypedRow) -> bool {
    row.names().any(|name| name.contains("{\""))
}

/// Replaces the methods of `FileInput` that an error names with the flags of this command.
fn with_flags(error: &str) -> String {
    FileFlags::name_in(error)
        .replace("`date_and_time_columns`", "`--time`")
        .replace(
            "`key_column`, `time_column` or `tombstone_column`",
            "`--key`, `--time` or `--date`",
        )
}
