//! The `read` command, which prints the committed records of a topic.
pub(crate) mod decode;
mod internal;
pub(crate) mod window;

use std::{thread, time::Duration};

use clap::Args;
use indicatif::ProgressBar;
use millstream::{StreamsConfig, cluster::Cluster, dsl::engine::RawRecord, state::Headers};
use millstream_schemas::SchemaRegistry;
use serde_json::{Value, json};

use self::{
    decode::{Decoder, Format},
    window::Windows,
};
use crate::{
    admin::{ClusterAdmin, REQUEST_TIMEOUT},
    dead_letters::scan::OffsetRanges,
    escape::{self, escape},
    failure::{Exit, Failure, Result},
    moment::{Begin, format_time, parse_begin, parse_time_ms},
    terminal::Terminal,
};

const FOLLOW_INTERVAL: Duration = Duration::from_millis(250);
const REGISTRY_URL: &str = "schema.registry.url";

#[derive(Args)]
pub(crate) struct Read {
    /// The topic.
    topic: String,
    /// Where to start: earliest, latest, a time (2026-01-31T12:00:00Z) or a duration before now (2h).
    #[arg(long, value_name = "WHERE", default_value = "earliest", value_parser = parse_begin)]
    from: Begin,
    /// Only records with a timestamp before this time (2026-02-01T00:00:00Z) or duration before now (1h).
    #[arg(long, value_name = "WHEN", value_parser = parse_time_ms, conflicts_with = "follow")]
    until: Option<i64>,
    /// Wait for further records until interrupted.
    #[arg(long)]
    follow: bool,
    /// Stop after this many records.
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..))]
    limit: Option<u64>,
    /// Only records with this key, as it is printed.
    #[arg(long)]
    key: Option<String>,
    /// The encoding of keys.
    #[arg(long, value_name = "FORMAT", value_enum, default_value_t)]
    key_format: Format,
    /// The encoding of values.
    #[arg(long, value_name = "FORMAT", value_enum, default_value_t)]
    value_format: Format,
    /// The window that follows each key.
    #[arg(long, value_name = "KIND", value_enum, default_value_t)]
    window: Windows,
    /// The schema registry [default: schema.registry.url of the settings].
    #[arg(long, value_name = "URL")]
    registry: Option<String>,
}

impl Read {
    pub(crate) fn run(&self, cluster: &dyn Cluster, config: &StreamsConfig, terminal: &mut Terminal<'_>) -> Result {
        let decoder = Decoder::new(&self.topic, registry(self.registry.as_deref(), config)?);
        let mut admin = ClusterAdmin::open(cluster)?;
        let mut ranges = self.first_ranges(&mut admin)?;
        let mut printed = 0;
        loop {
            let outcome = ranges.read_raw(cluster, &ProgressBar::hidden(), &mut |partition, record| {
                let Some(line) = self.line(&decoder, partition.partition, record)? else {
                    return Ok(());
                };
                terminal.print(|| text(&line), || line.clone())?;
                printed += 1;
                match self.limit == Some(printed) {
                    true => Err(Failure::new(Exit::Done, "the limit is reached")),
                    false => Ok(()),
                }
            });
            if self.limit == Some(printed) {
                return Ok(());
            }
            outcome?;
            if !self.follow {
                return Ok(());
            }
            ranges = self.wait_for_new_ranges(&mut admin, &ranges)?;
        }
    }

    fn first_ranges(&self, admin: &mut ClusterAdmin) -> Result<OffsetRanges> {
        let mut ranges = OffsetRanges::fetch(admin, &self.topic)?;
        let partitions: Vec<_> = ranges.0.iter().map(|(partition, _)| partition.clone()).collect();
        let starts = match self.from {
            Begin::Earliest => return Ok(ranges),
            Begin::Latest => vec![None; partitions.len()],
            Begin::Since(since_ms) => admin.topics.offsets_since(&partitions, since_ms, REQUEST_TIMEOUT)?,
        };
        for ((_, (first, end)), start) in ranges.0.iter_mut().zip(starts) {
            *first = start.unwrap_or(*end);
        }
        Ok(ranges)
    }

    /// Waits until the topic has records beyond the ranges in `before`, and returns their ranges, in any partition.
    fn wait_for_new_ranges(&self, admin: &mut ClusterAdmin, before: &OffsetRanges) -> Result<OffsetRanges> {
        loop {
            thread::sleep(FOLLOW_INTERVAL);
            let mut ranges = OffsetRanges::fetch(admin, &self.topic)?;
            for (partition, (first, end)) in &mut ranges.0 {
                if let Some((_, (from, to))) = before.0.iter().find(|(known, _)| known == partition) {
                    *first = (*first).max(*from).max(*to);
                    // A new leader may briefly report an earlier end.
                    *end = (*end).max(*first);
                }
            }
            if ranges.0.iter().any(|(_, (first, end))| first < end) {
                return Ok(ranges);
            }
        }
    }

    /// Returns the JSON form of a record, or `None` if it is not to be printed.
    fn line(&self, decoder: &Decoder<'_>, partition: i32, record: &RawRecord<'_>) -> Result<Option<Value>> {
        if internal::is_bookkeeping(&self.topic, record) {
            return Ok(None);
        }
        let Some(record) = internal::original(&self.topic, *record) else {
            return Ok(None);
        };
        // Timestamps need not increase, so a later record does not end the search.
        if self.until.is_some_and(|until| record.timestamp >= until) {
            return Ok(None);
        }
        let headers = Headers::new();
        record.headers.read_into(&headers);
        let locate = |failure: Failure| failure.during(&format!("partition {partition}, offset {}", record.offset));
        let (key, window) = match record
            .key
            .and_then(|key| self.window.split(&self.topic, key, self.key_format))
        {
            Some((key, window)) => (Some(key), window),
            None => (record.key, Value::Null),
        };
        let key = decoder.key(key, self.key_format, &headers).map_err(locate)?;
        if self.key.as_ref().is_some_and(|wanted| *wanted != format_unquoted(&key)) {
            return Ok(None);
        }
        let decode = |bytes: &[u8]| decoder.value(bytes, self.value_format, &headers);
        let value = internal::value(&self.topic, record.value, &decode).map_err(locate)?;
        let mut pairs = Vec::new();
        headers.for_each(|name, value| pairs.push(json!([name, value.map(decode::guess_value)])));
        let mut line = json!({
            "partition": partition,
            "offset": record.offset,
            "timestamp": record.timestamp,
            "key": key,
            "window": window,
            "value": value,
            "headers": pairs,
        });
        if let Some(topic) = record.topic {
            line["topic"] = topic.into();
        }
        Ok(Some(line))
    }
}

/// Returns the schema registry at `url`, or else that of the settings.
pub(crate) fn registry(url: Option<&str>, config: &StreamsConfig) -> Result<Option<SchemaRegistry>> {
    let mut settings: Vec<(&str, &str)> = config.schema_registry_properties().collect();
    if let Some(url) = url {
        settings.retain(|(name, _)| *name != REGISTRY_URL);
        settings.push((REGISTRY_URL, url));
    }
    let has_url = settings.iter().any(|(name, _)| *name == REGISTRY_URL);
    let registry = has_url.then(|| SchemaRegistry::from_properties(settings)).transpose();
    registry.map_err(|error| Failure::new(Exit::Usage, error.to_string()))
}

fn format_unquoted(value: &Value) -> String {
    value.as_str().map_or_else(|| escape::json(value), escape)
}

fn text(line: &Value) -> String {
    let time = |value: &Value| value.as_i64().map(format_time);
    let window = match (time(&line["window"]["start"]), time(&line["window"]["end"])) {
        (Some(start), Some(end)) => format!("@{start}/{end}"),
        (Some(start), None) => format!("@{start}"),
        _ => String::new(),
    };
    let (timestamp, key, value) = (
        time(&line["timestamp"]).unwrap_or_default(),
        format_unquoted(&line["key"]),
        format_unquoted(&line["value"]),
    );
    let topic = line["topic"]
        .as_str()
        .map(|topic| escape(topic) + "  ")
        .unwrap_or_default();
    format!(
        "{}:{}  {timestamp}  {topic}{key}{window}  {value}\n",
        line["partition"], line["offset"]
    )
}
