//! Generates the input of a simulation. There are few keys, so that each key is updated many times. The values are
//! unique, so that each record can be identified.

use crate::applications::Application;

const KEYS: u64 = 12;
const BEGIN_MS: i64 = 1_700_000_000_000;
const RECORD_INTERVAL_MS: i64 = 700;

/// Key, value, and time in milliseconds since the epoch.
pub(super) type InputRecord = (String, Option<String>, i64);

/// Generates the records of a topic.
pub(super) fn of(application: Application, topic: &str, records: u64) -> Vec<InputRecord> {
    (0..records)
        .map(|n| {
            let key = format!("k{}", hash_record_number(n, topic) % KEYS);
            let at_ms =
                BEGIN_MS + i64::try_from(n).unwrap_or_default() * RECORD_INTERVAL_MS - lateness_ms(application, n);
            (key, value(application, topic, n), at_ms)
        })
        .collect()
}

/// Hashes the record number `n`, so that keys differ between consecutive records and between topics.
fn hash_record_number(n: u64, topic: &str) -> u64 {
    (n + topic.len() as u64).wrapping_mul(2_654_435_761) >> 7
}

/// Returns the milliseconds by which the timestamp of record `n` is moved back, to put it out of order. At most 30 s.
fn lateness_ms(application: Application, n: u64) -> i64 {
    match application {
        Application::WindowedCount | Application::SessionCount if n.is_multiple_of(5) => {
            i64::try_from(hash_record_number(n, "late") % 30_000).unwrap_or_default()
        }
        _ => 0,
    }
}

fn value(application: Application, topic: &str, n: u64) -> Option<String> {
    let is_table = application == Application::TableJoin || topic == "table";
    if is_table && n % 6 == 5 {
        return None;
    }
    match topic {
        "in" if application == Application::Numbers && n % 8 == 7 => None,
        "in" if application == Application::Numbers && n % 5 == 2 => Some(format!("no number {n}")),
        "in" => Some(n.to_string()),
        _ => Some(format!("{}{n}", &topic[..1])),
    }
}
