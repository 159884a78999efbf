//! Writes the input payments in timestamp order, and compares the application's output with the expected counts.
use std::{
    collections::HashMap,
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
    time::UNIX_EPOCH,
};

use millstream::{cluster::StartOffset, prelude::*};

use crate::rows::Row;

/// Counts indexed by window start plus key. The sum is unique because windows are 60,000 ms apart and keys are smaller.
pub(crate) type Counts = HashMap<i64, i64>;

pub(crate) fn now_ms() -> i64 {
    UNIX_EPOCH.elapsed().map_or(0, |time| time.as_millis() as i64)
}

/// Writes cards as keys and merchants as values. Returns the expected counts.
pub(crate) fn write(cluster: &KafkaCluster, topic: &str, row: &Row) -> Result<Counts, BoxError> {
    let mut writer = cluster.writer(topic, I64Serde, I64Serde)?;
    let (began, mut expected) = (now_ms(), Counts::new());
    let first = if row.live_speed == Some(1) {
        began
    } else {
        began - (row.seconds + 60) * 1_000
    };
    for n in 0..row.records() {
        let random = (BuildHasherDefault::<DefaultHasher>::default().hash_one(n) >> 1).cast_signed();
        let card = if row.hot && n % 5 == 0 { 0 } else { random % 10_000 };
        let (merchant, time) = (random / 10_000 % 100, first + n * 1_000 / row.rate);
        if let Some(speed) = row.live_speed {
            let wait_ms = u64::try_from(began + (time - first) / speed - now_ms()).unwrap_or(0);
            // Flush often even when behind schedule. Large batches would let one partition get ahead of the others.
            if wait_ms > 0 || n % 10 == 0 {
                writer.flush()?;
            }
            std::thread::sleep(millis(wait_ms));
        }
        writer.send_at(card, merchant, time)?;
        *expected
            .entry(time - time % 60_000 + if row.by_card { card } else { merchant })
            .or_default() += 1;
    }
    writer.flush()?;
    Ok(expected)
}

/// Returns `(lost, excess)`: the total by which the output counts are too low, and by which they are too high.
pub(crate) fn compare(cluster: &KafkaCluster, topic: &str, expected: &Counts) -> Result<(i64, i64), BoxError> {
    let mut found = Counts::new();
    cluster
        .reader(topic, I64Serde, I64Serde, StartOffset::Earliest)?
        .read_to_end(|result| {
            found.insert(result.key, result.value);
        })?;
    let surplus = |a: &Counts, b: &Counts| -> i64 {
        a.iter()
            .map(|(key, count)| (count - b.get(key).unwrap_or(&0)).max(0))
            .sum()
    };
    Ok((surplus(expected, &found), surplus(&found, expected)))
}
