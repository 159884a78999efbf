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
    flags::{FileFlags, key_warnings},
};
use serde_json::{Value, json};
use tempfile::NamedTempFile;
use tracing::{Dispatch, dispatcher};

use crate::{
    admin::{ClusterAdmin, REQUEST_TIMEOUT},
    escape::escape,
    failure::{Exit, Failure, Result as Outcome},
    keyed_lines,
    moment::format_time,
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
    #[command(flatten)]
    flags: FileFlags,
}

/// The file to read, which for a pipe is a copy.
#[derive(Clone, Copy)]
struct Source<'a> {
    path: &'a Path,
    has_keyed_lines: bool,
}

/// The file is read twice, and its warnings are logged the first time.
#[derive(Clone, Copy)]
enum Pass {
    Check,
    Send,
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
        // Ignore errors, because a principal with the Write ACL may lack the DescribeConfigs ACL.
        let mut setting = |name| admin.topic_setting(&topics, name, REQUEST_TIMEOUT).ok()?.pop()?;
        let (max_bytes, policy) = (setting("max.message.bytes"), setting("cleanup.policy"));
        let mut limits = TopicLimits::new(cluster, &self.topic, max_bytes.as_deref(), policy.as_deref())?;
        let expires_by_timestamp = policy.is_none_or(|policy| policy.contains("delete"))
            && setting("message.timestamp.type").is_none_or(|kind| kind == "CreateTime");
        let retention = setting("retention.ms").and_then(|ms| ms.parse::<i64>().ok());
        let retention_cutoff = retention
            .filter(|ms| expires_by_timestamp && *ms >= 0)
            .map_or(0, |ms| now.saturating_sub(ms));

        // Read the whole file before sending anything. If a row is bad, the corrected file can then be sent without
        // duplicates.
        let copy = self.copy_of_pipe()?;
        let path = copy.as_ref().map_or(&*self.file, NamedTempFile::path);
        let (mut rows, mut expired, mut without_key) = (0_u64, 0_u64, 0_u64);
        let (has_keyed_lines, mut suspect_forms) = (self.has_keyed_lines(path), BTreeSet::new());
        let source = Source { path, has_keyed_lines };
        self.for_each_row(source, now, Pass::Check, |key, value, time, position| {
            if let Some(objection) = limits.objection(key.as_deref(), &value)? {
                return Err(Failure::new(
                    Exit::Usage,
                    escape(&format!("{}: {objection}", position())),
                ));
            }
            // `FileInput` warns of the keys of other files.
            suspect_forms.extend(key.iter().filter(|_| has_keyed_lines).flat_map(|key| key_warnings(key)));
            rows += 1;
            without_key += u64::from(key.is_none());
            expired += u64::from(time < retention_cutoff);
            Ok(())
        })
        .map_err(|failure| failure.during("nothing was written"))?;
        for warning in suspect_forms {
            terminal.line(&format!("warning: {warning}"))?;
        }
        if expired > 0 {
            terminal.line(&format!(
                "warning: {expired} of {rows} records are older than {}, so the topic's retention may delete them at \
                 once; raise retention.ms, or use a replay or a warm start for history",
                format_time(retention_cutoff)
            ))?;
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
        let rows = self.send(cluster, source, now, terminal, rows)?;
        terminal.print(
            || format!("wrote {rows} records to {}\n", self.topic),
            || json!({"topic": self.topic, "written": rows, "beyond_retention": expired, "without_key": without_key}),
        )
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
        terminal: &Terminal<'_>,
        rows: u64,
    ) -> Outcome<u64> {
        let failed = |error: millstream::Error| Failure::of_client(&error).during("some records may have been written");
        let writer = cluster.writer(&self.topic, OptionSerde::new(StringSerde), StringSerde);
        let mut writer = writer.map_err(|error| Failure::of_client(&error))?;
        let (bar, mut sent) = (terminal.progress("writing", rows), 0);
        self.for_each_row(source, now, Pass::Send, |key, value, time, _| {
            bar.inc(1);
            sent += 1;
            writer.send_at(key, value, time).map_err(failed)
        })?;
        bar.finish_and_clear();
        writer.flush().map_err(failed).map(|()| sent)
    }

    fn input(&self, path: &Path, now: i64) -> FileInput<Value> {
        let mut input = self.flags.open::<Value>(path).arrival_order().time(move |_| now);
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
        mut on_row: impl FnMut(Option<String>, String, i64, &dyn Fn() -> String) -> Outcome,
    ) -> Outcome {
        if has_keyed_lines {
            let delimiter = self.key_delimiter.as_deref();
            return keyed_lines::for_each_record(path, delimiter, |key, value, line| {
                on_row(key, value, now, &|| keyed_lines::position(path, line))
            });
        }
        let mut input = self.input(path, now);
        let invalid = |message: String| Failure::new(Exit::Usage, escape(&with_flags(&message)));
        loop {
            let row = match pass {
                Pass::Check => input.next_row(),
                Pass::Send => dispatcher::with_default(&Dispatch::none(), || input.next_row()),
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
                        "{}: the first line was read as a CSV header, but contains JSON; pass -K with the text between \
                         key and value, or --file-format json-lines",
                        input.position()
                    )));
                }
                Ok(Some(row)) => {
                    let value = row.value.unwrap_or_default().to_string();
                    on_row(row.key, value, row.timestamp, &|| input.position())?;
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

fn has_json_as_column_name(row: &Value) -> bool {
    (row.as_object()).is_some_and(|columns| columns.keys().any(|name| name.contains("{\"")))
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
