//! The workload of ShuffleBench (Henning et al., 2024): rules match records, and each rule's consumer aggregates its matches.
use millstream::prelude::*;
use millstream_bench::input::mix;

use super::App;

const RULES: u64 = 1_000_000;
/// Hashes have 63 bits. A rule matches the first fifth of its share of them.
const SHARE: u64 = (u64::MAX >> 1) / RULES;
const MATCHES_PER_EVENT: i64 = 10;
const STORE: &str = "consumers";

fn word(bytes: &[u8], index: usize) -> u64 {
    bytes.as_chunks().0.get(index).copied().map_or(0, u64::from_be_bytes)
}

/// Keeps a count, a sum, and the first and the last timestamp.
struct Aggregate;

impl Processor<String, Vec<u8>, String, Vec<u8>> for Aggregate {
    fn process(
        &mut self,
        ctx: &ProcessorContext<'_, String, Vec<u8>>,
        record: Record<'_, String, Vec<u8>>,
    ) -> Result<(), BoxError> {
        let (store, time) = (ctx.store::<KeyValueStore<String, Vec<u8>>>(STORE)?, record.timestamp);
        let [count, sum, first, _] = match store.get(record.key())? {
            Some(state) => [0, 1, 2, 3].map(|index| word(&state, index).cast_signed()),
            // Consumers start at different counts, so that there are events from the beginning.
            None => [
                record.key().bytes().last().map_or(0, |digit| i64::from(digit - b'0')),
                0,
                time,
                time,
            ],
        };
        let sum = sum.wrapping_add(word(record.value(), 0).cast_signed());
        let state = [count + 1, sum, if count == 0 { time } else { first }, time];
        let mut state = state.map(i64::to_be_bytes).concat();
        if count + 1 == MATCHES_PER_EVENT {
            ctx.forward(record.with_value(&state))?;
            state.fill(0);
        }
        Ok(store.put(record.key(), &state)?)
    }
}

pub(super) fn events(app: &App<'_>) {
    let starts = Vec::from_iter((0..RULES).map(|rule| rule * SHARE));
    let matches = move |_: &Option<i64>, record: &Vec<u8>| {
        let hash = mix(word(record, 0) ^ mix(word(record, 1))) >> 1;
        let rule = starts.partition_point(|start| *start <= hash) - 1;
        (hash - starts[rule] < SHARE / 5).then(|| (format!("consumer-{rule}"), record.clone()))
    };
    let store = Store::<String, Vec<u8>>::key_value(STORE);
    (app.builder.stream(app.job.inputs[0].as_str()))
        .flat_map(matches)
        .repartition()
        .process_with(|| Aggregate, Processing::new().with_store(store))
        .to(app.output());
}
