//! Handles a record that a sink's external system rejects: calls the production handler and writes a dead letter.

use std::time::Duration;

use super::{
    outbox::{Original, Outbox, Route, Target},
    runner::{Context, StepArgs},
};
use crate::{
    cluster::{
        Headers, TopicPartition,
        internal::{Producer, ProducerConfig, Step},
    },
    connect::{ConnectError, SinkRecord},
    dsl::{
        engine::{ErrorContext, ProcessError, ProcessErrorKind, Response},
        internal::repeats,
    },
    error::{Error, ErrorKind},
    runtime::{
        io::{
            retry::{AttemptResult, Failure, pending},
            writer::SourceRecord,
        },
        shared::connectors::SinkPlan,
    },
    task::task_name,
};

/// A paused sink passes the same record to the handler only this often, because handlers log each call.
const HANDLER_INTERVAL: Duration = Duration::from_secs(60);

pub(super) struct Rejection {
    offset: i64,
    /// The error that stops the instance or pauses the sink. It is set if the production handler returned `Response::Fail`.
    failure: Option<Error>,
    dead_letter: Option<Outbox>,
    producer: Option<Box<dyn Producer>>,
}

impl Rejection {
    pub(super) fn handle(
        cx: &Context,
        args: StepArgs,
        plan: &SinkPlan,
        partition: &TopicPartition,
        record: SinkRecord,
        error: ConnectError,
        last_failed: &mut Option<(i64, Duration)>,
    ) -> Self {
        let sink = &plan.endpoint;
        let (handlers, offset, now) = (&cx.blueprint.config.handlers, record.offset, args.now.elapsed);
        *last_failed = last_failed.filter(|&(failed, at)| failed == offset && now < at + HANDLER_INTERVAL);
        if last_failed.is_none() && call_handler(cx, args, plan, partition, &record, &error) == Response::Fail {
            *last_failed = Some((offset, now));
        }
        if last_failed.is_none() {
            let place = format!("{}-{} offset {offset}: {error}", partition.topic, partition.partition);
            repeats::warn(
                &format!(
                    "the target of the sink {} rejects records, which are skipped",
                    sink.name
                ),
                place,
            );
        }
        let failure = last_failed.is_some().then(|| {
            Error::new(ErrorKind::Production, format!("the target rejects a record: {error}"))
                .offset(offset)
                .advised("correct the target, or skip such records with the setting production_handler=continue")
        });
        // A paused sink retries the record, so each attempt would write another dead letter.
        let is_retried = failure.is_some() && plan.pauses_on_failure;
        let dead_letter = handlers
            .dead_letter_topic
            .as_deref()
            .filter(|_| !is_retried)
            .map(|topic| {
                let mut outbox = Outbox::new(Route {
                    topic: sink.topic.clone(),
                    dead_letters: Some(topic.to_owned()),
                    positions: String::new(),
                    origin: vec![
                        ("exception", "Production".to_owned()),
                        ("partition", partition.partition.to_string()),
                        ("offset", offset.to_string()),
                        ("sink", sink.name.clone()),
                    ],
                    now_ms: args.now.wall_ms,
                    keyless_partition_seed: offset.cast_unsigned(),
                    partition: None,
                    // The record stays in its topic.
                    may_omit_payload: true,
                });
                let record = SourceRecord {
                    partition: 0,
                    key: record.key,
                    value: record.value,
                    timestamp: record.timestamp,
                    headers: record.headers,
                };
                let original = Original {
                    timestamp: Some(record.timestamp),
                    ..Original::default()
                };
                outbox.push(Target::Topic, record, original, Some(error.to_string()));
                outbox
            });
        Self {
            offset,
            failure,
            dead_letter,
            producer: None,
        }
    }

    /// Writes the dead letter, if any. Then returns the offset of the record to skip, or `failure` if it is set.
    pub(super) fn poll(&mut self, cx: &mut Context) -> AttemptResult<i64> {
        if let Some(outbox) = &mut self.dead_letter {
            let mut producer = match self.producer.take().or_else(|| cx.idle_producer.take()) {
                Some(producer) => producer,
                None => {
                    let config = ProducerConfig::new(&cx.client_id, None, cx.blueprint.config.transaction_timeout);
                    cx.blueprint.cluster.producer(&config, cx.waker.clone())?
                }
            };
            let flushed = outbox
                .poll(producer.as_mut())
                .and_then(|()| match producer.poll_flush()? {
                    Step::Done(()) => Ok(()),
                    Step::Pending => Err(pending("a dead letter is not acknowledged")),
                });
            match flushed {
                Ok(()) => cx.idle_producer = Some(producer),
                Err(failure @ Failure::Pending(_)) => {
                    self.producer = Some(producer);
                    return Err(failure);
                }
                Err(_) if outbox.rewind(&producer.take_refused()) => {
                    return Err(Failure::Unfinished(Default::default()));
                }
                Err(failure) => return Err(failure),
            }
        }
        self.failure
            .take()
            .map_or(Ok(self.offset), |error| Err(Failure::Fatal(error)))
    }
}

fn call_handler(
    cx: &Context,
    args: StepArgs,
    plan: &SinkPlan,
    partition: &TopicPartition,
    record: &SinkRecord,
    error: &ConnectError,
) -> Response {
    let (sink, headers) = (&plan.endpoint, Headers::new());
    (record.headers.iter()).for_each(|(name, value)| headers.add(name, value.as_deref()));
    let context = ErrorContext {
        task_id: &task_name(args.task),
        node: &sink.name,
        topic: Some(&sink.topic),
        partition: partition.partition,
        offset: record.offset,
        timestamp: record.timestamp,
        headers: &headers,
        source_key: record.key.as_deref(),
        source_value: record.value.as_deref(),
    };
    let cause = ProcessError::caused(ProcessErrorKind::Production, &sink.name.as_str().into(), error.clone());
    let handlers = &cx.blueprint.config.handlers;
    handlers.production.on_production_error(&context, &cause)
}
