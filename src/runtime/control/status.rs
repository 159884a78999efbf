//! Tracks the group's status and the coordinator's errors, and reports those that persist.

use std::time::Duration;

use crate::{
    cluster::{
        ClusterError, ErrorClass,
        internal::codes::{REBALANCE_IN_PROGRESS, UNKNOWN_SERVER_ERROR},
    },
    config::StreamsConfig,
    error::{Error, ErrorKind},
    log_throttle,
    membership::{GroupStatus, StatusCode},
    runtime::{io::retry::is_transient, shared::state_machine::StateMachine},
};

/// How long the group may report incorrect partitioning before that is an error.
const STATUS_TIMEOUT: Duration = Duration::from_secs(3);
/// How long topic creation may fail without progress, unless `startup_timeout` is longer and no ACL is missing. Brokers retry it
/// every ten seconds, so this allows three attempts.
const CREATION_TIMEOUT: Duration = Duration::from_secs(25);
/// A coordinator that is starting or moving rejects requests for about this long, which is not worth a warning.
const OUTAGE_WARNING_DELAY: Duration = Duration::from_secs(5);
/// How long `UNKNOWN_SERVER_ERROR` is retried.
const SERVER_ERROR_TIMEOUT: Duration = Duration::from_secs(10);

/// An error to report if its cause persists, and the time at which it appeared.
type PendingError = (Error, Duration);

/// The problems that the group has reported to one member.
#[derive(Default)]
pub(super) struct StatusMonitor {
    pending: Option<PendingError>,
    server_errors_since: Option<Duration>,
}

impl StatusMonitor {
    /// An overloaded coordinator can return `UNKNOWN_SERVER_ERROR`, so this makes it retriable for
    /// `SERVER_ERROR_TIMEOUT`.
    pub(super) fn retry_server_error<T>(
        &mut self,
        response: Result<T, ClusterError>,
        now: Duration,
    ) -> Result<T, ClusterError> {
        let since = self.server_errors_since.take().unwrap_or(now);
        response.map_err(|mut error| {
            if (error.class, error.code) == (ErrorClass::Fatal, UNKNOWN_SERVER_ERROR)
                && now < since + SERVER_ERROR_TIMEOUT
            {
                tracing::warn!(%error, "the group coordinator reported an internal error; retrying");
                self.server_errors_since = Some(since);
                error.class = ErrorClass::Unknown;
            }
            error
        })
    }

    /// Replaces the group status. Returns whether the new status requests an application shutdown.
    pub(super) fn on_status(&mut self, member: &str, status: &[GroupStatus], now: Duration) -> bool {
        let mut shutdown = false;
        let mut pending = None;
        for s in status {
            // These statuses are normal while a new group starts.
            if matches!(
                s.code,
                StatusCode::AssignmentDelayed | StatusCode::MissingInternalTopics
            ) {
                tracing::debug!(member, code = ?s.code, "group status: {}", s.detail);
            } else {
                tracing::info!(member, code = ?s.code, "group status: {}", s.detail);
            }
            let kind = match s.code {
                StatusCode::ShutdownApplication => {
                    shutdown = true;
                    continue;
                }
                StatusCode::MissingSourceTopics => ErrorKind::MissingSourceTopic,
                StatusCode::IncorrectlyPartitionedTopics => ErrorKind::IncorrectlyPartitioned,
                StatusCode::MissingInternalTopics if cannot_be_created(&s.detail) => ErrorKind::Fatal,
                _ => continue,
            };
            pending.get_or_insert_with(|| {
                let generic_error = || {
                    let error = Error::new(kind, s.detail.trim_end_matches('.').to_owned());
                    match s.detail.contains(UNAUTHORIZED) {
                        true => error.advised(
                            "grant the user of the application the CREATE ACL on topics prefixed with its ID, then \
                             start again",
                        ),
                        false if s.detail.contains(THROTTLED) => error.advised(
                            "the application exceeds its quota for creating partitions (controller_mutation_rate); raise \
                             startup_timeout, start again, or create the topics in advance",
                        ),
                        false => error,
                    }
                };
                partitions_added_error(&s.detail).unwrap_or_else(generic_error)
            });
        }
        let creating = status.iter().any(|s| s.code == StatusCode::MissingInternalTopics);
        self.pending = next_pending_error(self.pending.take(), pending, creating, now);
        shutdown
    }

    /// Takes the pending error if it has outlasted its timeout.
    pub(super) fn take_expired(&mut self, now: Duration, config: &StreamsConfig) -> Option<Error> {
        let (error, since) = self.pending.as_ref()?;
        let timeout = match error.kind() {
            ErrorKind::MissingSourceTopic => config.missing_topic_timeout,
            ErrorKind::IncorrectlyPartitioned | ErrorKind::PartitionsAdded => STATUS_TIMEOUT,
            _ if error.message().contains(UNAUTHORIZED) => CREATION_TIMEOUT,
            _ => CREATION_TIMEOUT.max(config.startup_timeout),
        };
        (now >= *since + timeout)
            .then(|| self.pending.take())?
            .map(|(error, _)| error)
    }
}

/// Phrases in the broker's status detail.
pub(super) const UNAUTHORIZED: &str = "Unauthorized to CREATE";
pub(super) const NOT_CREATED: &str = "Creation failed";

/// The broker's text for THROTTLING_QUOTA_EXCEEDED.
const THROTTLED: &str = "throttling quota";

/// Returns the part of a broker's status that lists the missing topics. It changes when one has been created.
fn missing_topics(error: &Error) -> Option<&str> {
    Some(error.message().split_once(NOT_CREATED)?.0)
}

fn cannot_be_created(detail: &str) -> bool {
    detail.contains(NOT_CREATED) || detail.contains(UNAUTHORIZED)
}

/// A period in which the group coordinator returned only retriable errors.
#[derive(Default)]
pub(super) struct CoordinatorOutage {
    since: Option<Duration>,
}

impl CoordinatorOutage {
    /// Records the result of a request. A retriable error is stored in `state`, so that a caller that times out can
    /// report the cause. An outage is logged once it has lasted for `OUTAGE_WARNING_DELAY`.
    pub(super) fn record_result(&mut self, state: &StateMachine, error: Option<&ClusterError>, now: Duration) {
        let error = error.filter(|e| is_transient(e.class));
        state.set_coordinator_error(error.map(|e| e.message.clone()));
        // The client logs brokers that it cannot reach, and a rebalance is a sign of life.
        let Some(error) = error.filter(|e| !e.is_unreachable() && e.code != REBALANCE_IN_PROGRESS) else {
            self.since = None;
            return;
        };
        let since = *self.since.get_or_insert(now);
        if now >= since + OUTAGE_WARNING_DELAY
            && let Some(left_out) = log_throttle::left_out(&error.message)
        {
            tracing::warn!(%error, left_out, "no usable response from the group coordinator; retrying");
        }
    }
}

/// Returns the pending error after a new status. `creating` is true while internal topics are missing.
fn next_pending_error(
    before: Option<PendingError>,
    new: Option<Error>,
    creating: bool,
    now: Duration,
) -> Option<PendingError> {
    match (new, before) {
        (Some(new), Some((old, since))) if old.kind() == new.kind() && missing_topics(&old) == missing_topics(&new) => {
            Some((new, since))
        }
        (Some(new), _) => Some((new, now)),
        // Between two attempts to create topics, the broker's status omits the last failure. Keep that error pending.
        (None, before) => before.filter(|(error, _)| creating && error.kind() == ErrorKind::Fatal),
    }
}

const CHANGELOG: &str = "-changelog";

/// Converts the status "Existing topic NAME has different number of partitions: expected N, found M" into an error.
pub(in crate::runtime) fn partitions_added_error(detail: &str) -> Option<Error> {
    let (_, rest) = detail.split_once("Existing topic ")?;
    let (topic, rest) = rest.split_once(" has different number of partitions: expected ")?;
    let (expected, rest) = rest.split_once(", found ")?;
    let digits = |text: &str| {
        text.chars()
            .take_while(char::is_ascii_digit)
            .collect::<String>()
            .parse::<i32>()
    };
    let (expected, found) = (digits(expected).ok()?, digits(rest).ok()?);
    let remedy = if topic.ends_with(CHANGELOG) {
        format!(
            "To keep the state, put `.repartition_with(Repartitioned::named(\"...\").partitions({found}))` before \
             the stateful operator, stop all instances, and start this version. If the producers do not use Kafka's default \
             partitioner, pass theirs to `Repartitioned::partitioner`"
        )
    } else {
        format!(
            "Start all instances again: they continue with {found}, unless the topic is joined with one that has \
             another number of partitions"
        )
    };
    let message = format!(
        "the topic {topic} has {found} partitions, and the input of the application asks for {expected}: the \
         downstream state is spread over {found} partitions. {remedy}. To spread the state over {expected} partitions \
         instead, start under a new application ID with move_state_from; see docs/more-partitions.md. A topic of requests can \
         grow only with such a move, or with `.repartition()` on its Consumed"
    );
    Some(Error::new(ErrorKind::PartitionsAdded, message))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_server_error_is_fatal_only_if_it_persists() {
        let mut monitor = StatusMonitor::default();
        let mut is_fatal = |(code, seconds)| {
            let response = Err::<(), _>(ClusterError::new(ErrorClass::Fatal, code, "heartbeat"));
            let response = monitor.retry_server_error(response, Duration::from_secs(seconds));
            response.unwrap_err().class == ErrorClass::Fatal
        };
        let seen = [(-1, 0), (30, 5), (-1, 20), (-1, 29), (-1, 30)].map(&mut is_fatal);
        assert_eq!(seen, [false, true, false, false, true]);
    }

    #[test]
    fn creation_failure_persists_between_attempts() {
        let seconds = Duration::from_secs;
        let failed = || Some(Error::new(ErrorKind::Fatal, "Creation failed"));
        let since = |pending: &Option<PendingError>| pending.as_ref().map(|(_, since)| *since);
        let mut pending = next_pending_error(None, failed(), true, seconds(1));
        pending = next_pending_error(pending, None, true, seconds(11));
        pending = next_pending_error(pending, failed(), true, seconds(12));
        assert_eq!(since(&pending), Some(seconds(1)));
        assert_eq!(
            since(&next_pending_error(pending, None, false, seconds(13))),
            None,
            "they are there"
        );
        let missing = Some(Error::new(ErrorKind::MissingSourceTopic, "t"));
        let pending = next_pending_error(None, missing, false, seconds(1));
        assert_eq!(since(&next_pending_error(pending, None, true, seconds(2))), None);
    }

    #[test]
    fn creation_waits_for_the_startup_timeout_after_each_topic_but_not_for_an_acl() {
        let failure = |detail: fn(u64) -> String| {
            let config = StreamsConfig::new("app").startup_timeout(Duration::from_secs(90));
            let (mut monitor, code) = (StatusMonitor::default(), StatusCode::MissingInternalTopics);
            let fails_at = |second| {
                let (detail, now) = (detail(second), Duration::from_secs(second));
                monitor.on_status("m", &[GroupStatus { code, detail }], now);
                Some((second, monitor.take_expired(now, &config)?.to_string()))
            };
            (0..600).find_map(fails_at).unwrap()
        };
        assert_eq!(failure(|_| "Unauthorized to CREATE on topics t.".into()).0, 25);
        let (second, error) = failure(|second| {
            let missing = if second < 60 { "s, t" } else { "t" };
            format!(
                "Internal topics are missing: {missing}; Creation failed: t (The throttling quota has been exceeded.)."
            )
        });
        assert!(
            second == 150 && error.contains("controller_mutation_rate"),
            "{second}: {error}"
        );
    }

    #[test]
    fn partition_mismatch_status_suggests_a_remedy() {
        let detail = "Existing topic app-counts-changelog has different number of partitions: expected 4, found 3";
        let error = partitions_added_error(detail).unwrap();
        assert_eq!(error.kind(), ErrorKind::PartitionsAdded);
        assert!(
            error.message().contains("partitions(3)") && error.message().contains("asks for 4"),
            "{error}"
        );
        let joined = "Following topics do not have the same number of partitions: [{a=1, b=2}]";
        assert!(partitions_added_error(joined).is_none());
    }
}
