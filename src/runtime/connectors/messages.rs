//! Validates the messages of a source and converts them to records.

use std::panic::{AssertUnwindSafe, catch_unwind};

use super::outbox::Original;
use crate::{
    cluster::{self, Admin, ErrorClass},
    connect::{Message, SourceOptions},
    log_throttle,
    runtime::{REQUEST_TIMEOUT, io::writer::SourceRecord},
};

/// How far in the past and in the future a record's timestamp may be, according to the topic's configuration.
#[derive(Clone, Copy, Default)]
pub(super) struct TimeLimits {
    retention_ms: Option<i64>,
    future_ms: Option<i64>,
}

impl TimeLimits {
    pub(super) fn fetch(admin: &mut dyn Admin, topic: &str) -> cluster::Result<Self> {
        let mut setting = |name| match admin.topic_setting(&[topic.to_owned()], name, REQUEST_TIMEOUT) {
            Err(error) if error.class == ErrorClass::Fatal => {
                if log_throttle::left_out(&format!("{topic} {error}")).is_some() {
                    tracing::warn!(topic, %error, "a source cannot check messages against the retention of its topic");
                }
                Ok(None)
            }
            found => found.map(|mut values| values.pop().flatten()),
        };
        let limit = |value: Option<String>| value?.parse::<i64>().ok().filter(|ms| *ms >= 0);
        if setting("message.timestamp.type")?.is_some_and(|kind| kind == "LogAppendTime") {
            return Ok(Self::default());
        }
        let deletes = setting("cleanup.policy")?.is_none_or(|policy| policy.contains("delete"));
        Ok(Self {
            retention_ms: limit(setting("retention.ms")?).filter(|_| deletes),
            future_ms: limit(setting("message.timestamp.after.max.ms")?),
        })
    }

    pub(super) fn check(self, time: i64, now_ms: i64) -> Result<i64, String> {
        let problem = match time {
            ..0 => "is negative",
            // Kafka would soon delete the record, and the external system drops its copy once it is acknowledged.
            _ if self.retention_ms.is_some_and(|ms| now_ms - time > ms) => "is older than the topic's retention.ms",
            _ if self.future_ms.is_some_and(|ms| time - now_ms > ms) => {
                "exceeds the topic's message.timestamp.after.max.ms"
            }
            _ => return Ok(time),
        };
        Err(format!("its timestamp {time} {problem}"))
    }
}

/// Returns the record and, if the message is invalid, the reason. An invalid message keeps its original key.
pub(super) fn convert(
    options: &SourceOptions,
    limits: TimeLimits,
    (message, lacks_id): (Message, bool),
    now_ms: i64,
) -> (SourceRecord, Original, Option<String>) {
    let checked = match &message.error {
        Some(error) => Err(error.clone()),
        None if lacks_id && !options.at_least_once => {
            Err("it has no ID; let the publisher set one, or accept duplicates with at_least_once()".to_owned())
        }
        None => catch_unwind(AssertUnwindSafe(|| key_and_time(options, limits, &message, now_ms)))
            .unwrap_or_else(|_| Err("the function for its key or timestamp has panicked".to_owned())),
    };
    let (key, timestamp, problem) = match checked {
        Ok((key, time)) => (key, time, None),
        Err(problem) => (
            message.key.clone(),
            now_ms,
            Some(with_id(problem, message.id.as_deref())),
        ),
    };
    let record = SourceRecord {
        partition: 0,
        key,
        value: message.value,
        timestamp,
        headers: if message.omits_headers {
            Vec::new()
        } else {
            message.headers
        },
    };
    let original = Original {
        id: message.id,
        key: message.key,
        timestamp: message.timestamp,
    };
    (record, original, problem)
}

/// Appends the message ID, so that users can find the message in its system. The ID is untrusted, so it is truncated
/// and escaped.
fn with_id(problem: String, id: Option<&[u8]>) -> String {
    match id {
        Some(id) if !id.is_empty() => format!("{problem} (message ID {})", id[..id.len().min(80)].escape_ascii()),
        _ => problem,
    }
}

fn key_and_time(
    options: &SourceOptions,
    limits: TimeLimits,
    message: &Message,
    now_ms: i64,
) -> Result<(Option<Vec<u8>>, i64), String> {
    let key = (options.key)(message);
    if key.is_none() && !options.allows_null_keys {
        let options = "key(), key_header() and allow_null_keys() of SourceOptions";
        return Err(format!("it has no key, or the key function found none; see {options}"));
    }
    let time = (options.time)(message, now_ms).ok_or(
        "it has no timestamp, or the time function found none; see time(), time_header() and arrival_time() of \
         SourceOptions",
    )?;
    Ok((key, limits.check(time, now_ms)?))
}
