//! Rejects an exact topology if the records of a source topic are not in the partitions that have their state.

use super::{Context, Plan};
use crate::{
    dsl::topology::TopicRef,
    error::{Error, ErrorKind},
    runtime::startup::facts::{InputSample, Known, MisplacedInput, Unknown},
};

/// So many misplaced keys are left to the handler, because they may have been written manually.
const MAX_STRAY_KEYS: usize = 2;
/// More keys are left to it too, if their records are at most this share of the sample of each partition.
const MAX_STRAY_PERCENT: usize = 10;
/// In a smaller sample, keys with another encoding may all be in the expected partitions by chance.
const MIN_RECORDS: usize = 10;

pub(super) fn check(cx: Context<'_>, plan: &mut Plan) -> Known {
    for input in cx.topology.plan().placed_inputs() {
        let topic = input.topic.name();
        let samples = match cx.facts.input_samples.as_ref().ok_or(Unknown::InputSamples)? {
            Ok(samples) => samples,
            Err(cause) => {
                plan.warnings
                    .push(format!("the keys of {topic} could not be sampled: {}", cause.message()));
                continue;
            }
        };
        let Some(sample) = samples.get(&**topic) else { continue };
        let has_own_encoding = |other: &&TopicRef| match other {
            TopicRef::External(name) => (samples.get(&**name)).is_some_and(|other| {
                other.keyed.values().sum::<usize>() >= MIN_RECORDS && other.reencoded.keys.is_empty()
            }),
            _ => true,
        };
        let would_stop = sample.has_unprocessed && input.always_fails(&cx.config.handlers);
        let problem = if would_stop || is_systematic(sample, &sample.misplaced) {
            format!(
                "{} of {} sampled records of {topic} are not in the partition that murmur2 gives their key, so they would miss \
                 its state or its order: a producer uses another partitioner, as librdkafka does by default, or the topic has gained partitions",
                sample.misplaced.records.values().sum::<usize>(),
                sample.keyed.values().sum::<usize>(),
            )
        } else if is_systematic(sample, &sample.reencoded)
            && let Some(other) = input.joined_topics().iter().find(has_own_encoding)
        {
            let other = other.full_name(&cx.config.application_id);
            format!("the keys of {topic} are encoded differently from those of {other}, so equal keys would not meet")
        } else {
            continue;
        };
        let message = format!("{problem}; read it with Consumed::topic({topic:?}).repartition()");
        plan.rejections
            .push(Error::new(ErrorKind::IncorrectlyPartitioned, message).advised(
                "repartition the source; to skip only a few misplaced records, set Consumed::on_error and dead_letters",
            ));
    }
    Ok(())
}

fn is_systematic(sample: &InputSample, found: &MisplacedInput) -> bool {
    let mut partitions = found.records.iter();
    found.keys.len() > MAX_STRAY_KEYS
        && partitions.any(|(partition, count)| count * 100 > sample.keyed[partition] * MAX_STRAY_PERCENT)
}
