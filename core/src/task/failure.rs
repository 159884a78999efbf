//! Converts the errors of operators, and adds their task, record, store and advice.

use std::{error::Error as _, sync::Arc};

use crate::{
    cluster::TopicPartition,
    dsl::{
        engine::{ProcessError, ProcessErrorKind},
        internal::skipping_advice,
        store::StoreFailure,
    },
    error::{Error, ErrorKind},
    state::StateError,
};

const UNREADABLE_ROW: &str = "make the store's serde read the rows that earlier versions wrote (for a new field: \
    #[serde(default)]), or reset the application; no handler skips the input record, because the fault is in the state";
const REJECTED_UPDATE: &str = "keep the row smaller, raise max.message.bytes of the changelog topic and max.request.size \
    of the producer, or skip such updates with the setting production_handler=continue";
pub(super) const INVALID_TIMESTAMP: &str = "correct the topology or the record, or check the clock; to skip such records, \
    use Consumed::max_ahead with a deserialization handler that continues (future timestamps) or \
    TimestampExtractor::LogAndSkip (negative ones)";

pub fn with_store(error: Error) -> Error {
    let store_and_advice = std::iter::successors(error.source(), |&cause| cause.source()).find_map(|cause| {
        match (cause.downcast_ref(), cause.downcast_ref()) {
            (Some(StoreFailure::Deserialize { store, error }), _) if !error.is_unavailable() => {
                Some((store.to_string(), UNREADABLE_ROW))
            }
            (_, Some(StateError::UpdateRejected { store, .. })) => Some((store.clone(), REJECTED_UPDATE)),
            _ => None,
        }
    });
    match store_and_advice {
        Some((store, advice)) => error.store(store).advised(advice),
        None => error,
    }
}

pub(super) fn failure(error: ProcessError, task: &Arc<str>) -> Error {
    let input = error.input_record();
    let input = input.map(|(topic, partition, offset)| (topic.to_owned(), partition, offset));
    let error = process_error(error).task(task.clone());
    match input {
        Some((topic, partition, offset)) => error.at(topic, partition).offset(offset),
        None => error,
    }
}

/// Adds the task, partition and offset to a processing error.
#[cold]
pub fn at_record(error: ProcessError, partition: &TopicPartition, offset: i64, task: &Arc<str>) -> Error {
    process_error(error)
        .task(task.clone())
        .at(partition.topic.clone(), partition.partition)
        .offset(offset)
}

pub(super) fn process_error(error: ProcessError) -> Error {
    let kind = match error.kind {
        ProcessErrorKind::Store => ErrorKind::State,
        ProcessErrorKind::Production => ErrorKind::Production,
        ProcessErrorKind::UnknownChild | ProcessErrorKind::StoreNotConnected => ErrorKind::Topology,
        _ => ErrorKind::Processing,
    };
    let mut operator_error = Error::new(kind, error.message.clone()).operator(error.node.clone());
    if error.kind == ProcessErrorKind::InvalidTimestamp {
        operator_error = operator_error.advised(INVALID_TIMESTAMP);
    } else if let Some(advice) = skipping_advice(&error) {
        operator_error = operator_error.advised(advice);
    }
    with_store(operator_error.caused_by(error))
}
