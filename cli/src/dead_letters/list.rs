//! The `dead-letters list` command.
use millstream::cluster::Cluster;
use serde_json::{Value, json};

use super::{hazard::Hazard, letter::Letter, scan::OffsetRanges};
use crate::{
    admin::ClusterAdmin,
    arguments::Filter,
    escape::{self, escape},
    failure::Result,
    moment::format_time,
    terminal::Terminal,
};

pub(super) fn run(cluster: &dyn Cluster, filter: &Filter, values: bool, terminal: &mut Terminal<'_>) -> Result {
    let ranges = OffsetRanges::fetch(&mut ClusterAdmin::open(cluster)?, &filter.topic)?;
    let mut count = 0_u64;
    // The progress bar is hidden, because it would be interleaved with the output.
    ranges.read(cluster, &indicatif::ProgressBar::hidden(), &mut |_, letter| {
        if !letter.matches(filter) {
            return Ok(());
        }
        count += 1;
        terminal.print(|| text(&letter, values), || json_of(&letter, values))
    })?;
    terminal.line(&format!("dead letters: {count}"))
}

fn text(letter: &Letter, values: bool) -> String {
    let source = match &letter.source {
        Some(source) => format!(
            "{}-{} offset {}",
            escape(&source.topic),
            source.partition,
            source.offset
        ),
        None => "no Kafka record: it is the message of a source connector, or not a dead letter".to_owned(),
    };
    let mut text = format!(
        "{}-{}  {}  key {}\n  from {source}\n  {}: {}\n",
        letter.partition,
        letter.offset,
        format_time(letter.timestamp),
        escape::bytes(letter.key.as_deref()),
        escape(&letter.error),
        escape(&letter.message),
    );
    if let Some(hazard) = letter.hazard {
        text += &format!("  replay skips it: {}\n", hazard.reason());
    }
    if values {
        text += &format!("  value {}\n", escape::bytes(letter.value.as_deref()));
    }
    text
}

/// Adds a key or value to a JSON object. Binary data gets a different field name, so that its hex digits are not
/// mistaken for text.
fn insert_bytes(object: &mut Value, name: &str, bytes: Option<&[u8]>) {
    match bytes.map(|bytes| (std::str::from_utf8(bytes), bytes)) {
        None => object[name] = Value::Null,
        Some((Ok(text), _)) => object[name] = text.into(),
        Some((Err(_), bytes)) => object[format!("{name}_hex")] = escape::hex(bytes).into(),
    }
}

fn json_of(letter: &Letter, values: bool) -> Value {
    let source = letter.source.as_ref();
    let mut object = json!({
        "partition": letter.partition,
        "offset": letter.offset,
        "timestamp_ms": letter.timestamp,
        "source": source.map(|s| json!({"topic": s.topic, "partition": s.partition, "offset": s.offset})),
        "skip_reason": letter.hazard.map(Hazard::name),
        "error": letter.error,
        "message": letter.message,
    });
    insert_bytes(&mut object, "key", letter.key.as_deref());
    if values {
        insert_bytes(&mut object, "value", letter.value.as_deref());
    }
    object
}
