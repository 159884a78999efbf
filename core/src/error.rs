//! The public error type, which reports what failed, where, and what to do.
//!
//! An error never carries a key, a value or a header of a record, and never the value of a configuration property.

use std::{fmt, sync::Arc};

use crate::{
    cluster::{
        ClusterError, ErrorClass,
        internal::codes::{
            NO_STREAMS_GROUPS_ADVICE, OFFSET_METADATA_TOO_LARGE, TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
            UNSUPPORTED_VERSION,
        },
    },
    dsl::serde::SerdeError,
    state::StateError,
};

/// Result of the public API.
pub type Result<T> = std::result::Result<T, Error>;

/// The category of an [`Error`], which determines the remedy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ErrorKind {
    /// Correct the configuration; the message lists every violated rule.
    Configuration,
    /// Correct the topology.
    Topology,
    /// Create the source topics that the message names, or correct their names.
    #[doc(alias = "MissingSourceTopicException")]
    MissingSourceTopic,
    /// Give the topics that are joined the same number of partitions, or repartition one side.
    ///
    /// An exact topology also checks for *misplaced* records, which are not in the partition that murmur2 gives their
    /// key. `Consumed::repartition()` corrects them. The check covers each source whose records reach a store or a join
    /// before any repartition topic, including requests, history and the rows of a replay. It also covers a source that
    /// is merged with another topic before `to`, unless `Risk::OutputOrder` is accepted. Records without a key, global
    /// tables and async calls do not depend on the partition.
    ///
    /// Start-up and a dry run sample the next 200 and the last 200 offsets of each partition. They fail in these cases:
    ///
    /// - More than two keys are misplaced, in over 10% of a partition's sample.
    /// - An unprocessed record is misplaced and no handler is set, except for requests and a source with history.
    /// - Joined topics encode their keys differently.
    ///
    /// If the sample cannot be read, a restart continues with a warning. Tasks hash the key bytes as they arrive, so an
    /// encoding that the sample missed causes at most a warning. A misplaced record that a handler skips is counted
    /// under the reason `deserialization`.
    IncorrectlyPartitioned,
    /// Partitions were added to an input topic, so it has more partitions than the state was built for. The message
    /// explains how to keep the state.
    ///
    /// `Consumed::repartition()` also preserves the old count, unless the topic is joined. Start-up checks a sample of
    /// the stored keys, and rejects a default partitioner that would move them.
    PartitionsAdded,
    /// The brokers are unreachable. Check `bootstrap_servers`, the network and the security settings, then restart.
    BrokerUnavailable,
    /// The broker does not support streams groups. Use `GroupProtocol::Classic`, or enable them on Kafka 4.2 or newer.
    UnsupportedBroker,
    /// Another process, or another application in this one, uses the state directory: stop it or choose another directory.
    #[doc(alias = "LockException")]
    StateLocked,
    /// Local state is unusable, for example because of file permissions, a full disk or a row that cannot be
    /// deserialized. See the message and [`Error::advice`].
    State,
    /// A changelog topic was deleted, recreated or truncated. Restore it from a backup, or discard the state by
    /// resetting the application's offsets and deleting its state directories.
    #[doc(alias = "MissingInternalTopicException")]
    ChangelogLost,
    /// Another version of the application is running, a change would lose data, or the stored manifest cannot be read.
    /// The message names the change and its remedy.
    TopologyChanged,
    /// A committed offset is missing or no longer in its log, so input could be applied twice or skipped. Either set
    /// the offsets (`kafka-consumer-groups --reset-offsets --from-file FILE --execute`), or reset the application by
    /// deleting its changelog and repartition topics.
    OffsetsLost,
    /// A record cannot be processed: correct the topology or the record, or install a handler that skips it.
    #[doc(alias = "StreamsException")]
    Processing,
    /// A record cannot be produced. Check the topic, its limits and the ACLs.
    ///
    /// A store update that is too large for its changelog is rejected before the store changes, and goes to the
    /// production handler. Only that update is skipped; other effects of the record remain. A processor's `put` returns
    /// `StateError::UpdateRejected` inside `StoreFailure::State`.
    ///
    /// An oversized dead letter is written without its value, and if necessary without its key and source headers. The
    /// header `millstream.payload.omitted` lists what is missing. The source topic, partition and offset are always
    /// kept.
    ///
    /// The size check has limits:
    ///
    /// - Store updates of up to 512 bytes are not checked, so keep `max.message.bytes` of a changelog above 1,000.
    /// - Without the `DESCRIBE_CONFIGS` ACL, with compression in librdkafka, or if the topic recompresses, Millstream
    ///   learns the limit from the broker's rejections. Each costs an abort, which causes duplicates under
    ///   at-least-once. If the topic recompresses, a record that is larger than a rejected one both before and after the
    ///   producer's compression counts as too large, although it might fit.
    /// - librdkafka cannot split a batch. If a topic rejects one as too large, the thread aborts, and the application
    ///   halves `batch.size` for all topics until it restarts. To avoid these aborts, set it below `max.message.bytes`.
    Production,
    /// Another instance took over the tasks. No action is needed: the application rejoins automatically.
    #[doc(alias = "TaskMigratedException")]
    Migrated,
    /// The failure is temporary and nothing was lost. Retry the call.
    ///
    /// A stream thread can fail with this kind after five minutes of failed commit attempts, or after one minute of
    /// failing to open a task.
    Retry,
    /// Another instance hosts the requested data. Query that instance.
    NotHere,
    /// Another instance requested a shutdown of the whole application.
    ShutdownRequested,
    /// The call is invalid in the application's current state, for example a second `start`.
    IllegalState,
    /// The call timed out.
    Timeout,
    /// The failure requires manual intervention. The message contains the broker's or client's error.
    Fatal,
}

impl ErrorKind {
    /// Returns the suggested remedy.
    pub fn advice(self) -> &'static str {
        match self {
            Self::Configuration => "correct the configuration",
            Self::Topology => "correct the topology",
            Self::MissingSourceTopic => "create the source topics or correct their names",
            Self::IncorrectlyPartitioned => "give joined topics the same number of partitions",
            Self::PartitionsAdded => {
                "move the state with move_state_from, or read the topic with Consumed::repartition(); a reset needs that too, \
                 because the old records stay in their partitions"
            }
            Self::BrokerUnavailable => "check bootstrap_servers, the network and the security settings",
            Self::UnsupportedBroker => NO_STREAMS_GROUPS_ADVICE,
            Self::StateLocked => "stop the other process or choose another state directory",
            Self::State => "check permissions and free space of the state directory",
            Self::ChangelogLost => {
                "restore the changelog topic from a backup, or reset the application's offsets and delete its state \
                 directories"
            }
            Self::TopologyChanged => {
                "stop all instances of the other version, and check that topology_changes allows the change"
            }
            Self::OffsetsLost => {
                "restore the group's offsets (kafka-consumer-groups --reset-offsets --from-file FILE --execute), or \
                 reset it: delete the application's changelog and repartition topics"
            }
            Self::Processing => "correct the topology or the record, or install a handler that skips it",
            Self::Production => "check the topic, its limits and the ACLs",
            Self::Migrated => "nothing, the application joins again by itself",
            Self::Retry => "try again",
            Self::NotHere => "query the instance that hosts the key",
            Self::ShutdownRequested => "start the application again when the cause is gone",
            Self::IllegalState => "correct the order of calls",
            Self::Timeout => "try again with a longer time limit",
            Self::Fatal => "see the error message and the broker's log",
        }
    }
}

/// Where an error happened; every part is optional.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ErrorContext {
    /// Topic of the record or request.
    pub topic: Option<Arc<str>>,
    /// Partition of the topic.
    pub partition: Option<i32>,
    /// Offset of the record.
    pub offset: Option<i64>,
    /// Task, as `<subtopology>_<partition>`.
    pub task: Option<Arc<str>>,
    /// State store.
    pub store: Option<Arc<str>>,
    /// Operator of the topology.
    pub operator: Option<Arc<str>>,
}

/// An error that stops an application, a thread or a call.
#[derive(Clone)]
pub struct Error {
    kind: ErrorKind,
    message: String,
    context: Box<ErrorContext>,
    source: Option<Arc<dyn std::error::Error + Send + Sync>>,
    /// Overrides the advice of `kind`.
    advice: Option<&'static str>,
}

impl Error {
    #[doc(hidden)]
    pub const OFFSET_METADATA_ADVICE: &str = "use fewer windows and joins on one source, call repartition() before some of \
        them, or raise offset.metadata.max.bytes on the brokers";

    #[doc(hidden)]
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self {
            kind,
            message: message.into(),
            context: Box::default(),
            source: None,
            advice: None,
        }
    }

    /// Returns the error's category.
    pub fn kind(&self) -> ErrorKind {
        self.kind
    }

    /// Returns the suggested remedy: the advice of the [kind](ErrorKind::advice), or a more specific one.
    pub fn advice(&self) -> &'static str {
        self.advice
            .or_else(|| self.state_advice())
            .or_else(|| self.serde_advice())
            .unwrap_or(self.kind.advice())
    }

    /// Returns advice for state errors that file permissions and free space do not explain.
    fn state_advice(&self) -> Option<&'static str> {
        match self.state_error().filter(|_| self.kind == ErrorKind::State)? {
            StateError::Incompatible { .. } => Some("give the changed store a new name, or reset the application"),
            StateError::NotPrivate { .. } => Some("set state_dir to a directory that belongs to this user"),
            StateError::Identity { .. } => Some("delete the file that the message names, then restart"),
            StateError::ReadOnlyStore { .. } => Some("write to the store's source topic instead"),
            StateError::MalformedRow { .. } => Some("check that the store's type matches the data in its changelog"),
            StateError::Changelog(_) => Some("check the changelog topic, its limits and the ACLs"),
            _ => None,
        }
    }

    /// Returns advice for a serde that failed through no fault of the record, as in an outage of the schema registry.
    fn serde_advice(&self) -> Option<&'static str> {
        let causes = std::iter::successors(std::error::Error::source(self), |&cause| cause.source());
        let mut serde_errors = causes.filter_map(|cause| cause.downcast_ref());
        serde_errors.any(SerdeError::is_unavailable).then_some(
            "remove the cause that the message names, then restart; no handler can skip the record, because it is not \
             at fault",
        )
    }

    /// Returns the message without its context.
    pub fn message(&self) -> &str {
        &self.message
    }

    /// Returns where the error occurred.
    pub fn context(&self) -> &ErrorContext {
        &self.context
    }

    #[doc(hidden)]
    pub fn task(mut self, task: impl Into<Arc<str>>) -> Self {
        self.context.task.get_or_insert(task.into());
        self
    }

    #[doc(hidden)]
    pub fn operator(mut self, operator: impl Into<Arc<str>>) -> Self {
        self.context.operator.get_or_insert(operator.into());
        self
    }

    #[doc(hidden)]
    pub fn store(mut self, store: impl Into<Arc<str>>) -> Self {
        self.context.store.get_or_insert(store.into());
        self
    }

    #[doc(hidden)]
    pub fn at(mut self, topic: impl Into<Arc<str>>, partition: i32) -> Self {
        self.context.topic.get_or_insert(topic.into());
        self.context.partition.get_or_insert(partition);
        self
    }

    #[doc(hidden)]
    pub fn offset(mut self, offset: i64) -> Self {
        self.context.offset.get_or_insert(offset);
        self
    }

    #[doc(hidden)]
    pub fn advised(mut self, advice: &'static str) -> Self {
        self.advice = Some(advice);
        self
    }

    /// Prefixes the message with the event that led to the error.
    #[doc(hidden)]
    pub fn after(mut self, what: &str) -> Self {
        self.message = format!("{what}: {}", self.message);
        self
    }

    /// Appends an independent reason for the same failure.
    #[doc(hidden)]
    pub fn and(mut self, other: &Self) -> Self {
        self.message = match self.advice() == other.advice() {
            true => format!("{}; {}", self.message, other.message),
            false => format!("{self}. In addition, {other}"),
        };
        self
    }

    /// Adds all ACLs of the application to an authorization error. The one that a request lacks is rarely the only one.
    #[doc(hidden)]
    pub fn with_needed_acls(mut self, acls: &str) -> Self {
        let is_denied = self
            .advice
            .is_some_and(|advice| [GRANT, GRANT_OR_NO_TRANSACTIONS].contains(&advice));
        if is_denied && !acls.is_empty() {
            self.message = format!("{}. The application needs these ACLs: {acls}", self.message);
        }
        self
    }

    /// Marks the error as final, replacing advice that assumes an automatic retry.
    #[doc(hidden)]
    pub fn that_ends(self) -> Self {
        match self.kind {
            _ if self.advice.is_some() => self,
            ErrorKind::Migrated => self.advised(
                "start the application again; if this recurs, check that no other process uses a copy of its state \
                 directory, and that processing a record takes less than the transaction timeout",
            ),
            ErrorKind::Retry => self.advised("check the brokers and the network, then start the application again"),
            _ => self,
        }
    }

    #[doc(hidden)]
    pub fn caused_by(mut self, source: impl std::error::Error + Send + Sync + 'static) -> Self {
        self.source = Some(Arc::new(source));
        self
    }

    /// Returns the first state error in the chain of causes.
    #[doc(hidden)]
    pub fn state_error(&self) -> Option<&StateError> {
        let mut cause = std::error::Error::source(self);
        while let Some(error) = cause {
            if let Some(found) = error.downcast_ref() {
                return Some(found);
            }
            cause = error.source();
        }
        None
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)?;
        let c = &*self.context;
        let mut separator = " (";
        let mut write_field = |f: &mut fmt::Formatter<'_>, name: &str, value: Option<&dyn fmt::Display>| match value {
            Some(value) => {
                let s = std::mem::replace(&mut separator, ", ");
                write!(f, "{s}{name} {value}")
            }
            None => Ok(()),
        };
        write_field(f, "task", c.task.as_ref().map(|v| v as _))?;
        write_field(f, "operator", c.operator.as_ref().map(|v| v as _))?;
        write_field(f, "topic", c.topic.as_ref().map(|v| v as _))?;
        write_field(f, "partition", c.partition.as_ref().map(|v| v as _))?;
        write_field(f, "offset", c.offset.as_ref().map(|v| v as _))?;
        write_field(f, "store", c.store.as_ref().map(|v| v as _))?;
        if separator == ", " {
            f.write_str(")")?;
        }
        // The message of a client, or of a wrapped error, may already give the advice.
        let advice = format!("; what to do: {}", self.advice());
        f.write_str(if self.message.contains(&advice) { "" } else { &advice })
    }
}

/// Prints the kind, the message, the advice and the causes, because `main` shows a returned error with `Debug`.
impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}: {self}", self.kind)?;
        let mut printed = self.message.clone();
        let mut cause = std::error::Error::source(self);
        while let Some(error) = cause {
            let text = error.to_string();
            // Many messages already include their cause.
            if !printed.contains(&text) {
                write!(f, "\n  because: {text}")?;
                printed = text;
            }
            cause = error.source();
        }
        Ok(())
    }
}

impl std::error::Error for Error {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        self.source.as_deref().map(|e| e as _)
    }
}

/// The authorization error codes for a topic, a group and the cluster.
const AUTHORIZATION_FAILED: [i32; 3] = [29, 30, 31];
const GRANT: &str = "grant the user of the application the ACLs that it needs (docs/acls.md), then start again";
const GRANT_OR_NO_TRANSACTIONS: &str = "grant the user of the application the ACLs that it needs (docs/acls.md), then start \
    again; or, unless the topology is exact, process without transactions: set \
    processing_guarantee(ProcessingGuarantee::AtLeastOnce)";

impl From<ClusterError> for Error {
    fn from(error: ClusterError) -> Self {
        let kind = match error.class {
            ErrorClass::Retry => ErrorKind::Retry,
            ErrorClass::Migrated => ErrorKind::Migrated,
            ErrorClass::Corrupted => ErrorKind::State,
            // The group coordinator does not support streams groups.
            ErrorClass::Fatal if error.code == UNSUPPORTED_VERSION => ErrorKind::UnsupportedBroker,
            ErrorClass::Refused => ErrorKind::Production,
            _ => ErrorKind::Fatal,
        };
        let mut converted = Self::new(kind, error.message.clone());
        if AUTHORIZATION_FAILED.contains(&error.code) {
            converted = converted.advised(GRANT);
        }
        if error.code == TRANSACTIONAL_ID_AUTHORIZATION_FAILED {
            converted = converted.advised(GRANT_OR_NO_TRANSACTIONS);
        }
        // The default advice is to use the classic group protocol. That does not help if a different API is missing.
        if kind == ErrorKind::UnsupportedBroker && error.message.contains("no common version") {
            converted = converted.advised("use a broker or service tier that supports this API");
        }
        if error.code == OFFSET_METADATA_TOO_LARGE {
            converted = converted.advised(Self::OFFSET_METADATA_ADVICE);
        }
        // A failure of the local state has this class too, but no error code.
        if error.class == ErrorClass::Corrupted && error.code != 0 {
            converted = converted.advised("check whether the topic was truncated or recreated, then restart");
        }
        if let Some(p) = &error.partition {
            converted = converted.at(p.topic.clone(), p.partition);
        }
        converted.caused_by(error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn display_includes_context_and_advice() {
        let e = Error::new(ErrorKind::Processing, "the value cannot be read")
            .task("0_1")
            .at("payments", 1)
            .offset(42);
        assert_eq!(
            e.to_string(),
            "the value cannot be read (task 0_1, topic payments, partition 1, offset 42); what to do: correct the \
             topology or the record, or install a handler that skips it"
        );
        let bare = Error::new(ErrorKind::Timeout, "close took longer than 5 s");
        assert_eq!(
            bare.to_string(),
            "close took longer than 5 s; what to do: try again with a longer time limit"
        );
    }

    #[test]
    fn debug_includes_advice_and_causes() {
        let cause = |text: &str| ClusterError::new(ErrorClass::Fatal, 0, text);
        let e = Error::new(ErrorKind::State, "no state").caused_by(cause("disk full"));
        assert_eq!(
            format!("{e:?}"),
            "State: no state; what to do: check permissions and free space of the state directory\n  because: disk full"
        );
        assert!(
            !format!("{:?}", Error::from(cause("broken"))).contains("because"),
            "the message has no repetition"
        );
    }

    #[test]
    fn only_disk_failures_advise_checking_the_disk() {
        let advice = |cause| Error::new(ErrorKind::State, "x").caused_by(cause).advice();
        let disk = ErrorKind::State.advice();
        assert_eq!(advice(StateError::Database("x".into())), disk);
        assert_ne!(advice(StateError::ReadOnlyStore { store: "s".into() }), disk);
        assert_ne!(advice(StateError::MalformedRow { store: "s".into() }), disk);
        assert_ne!(advice(StateError::Changelog("x".into())), disk);
        let truncated = Error::from(ClusterError::new(
            ErrorClass::Corrupted,
            ClusterError::LOG_TRUNCATED,
            "x",
        ));
        assert_ne!(truncated.advice(), disk);
        // A stream thread gives this class to a failed database too, so that the task is reopened.
        assert_eq!(
            Error::from(ClusterError::new(ErrorClass::Corrupted, 0, "x")).advice(),
            disk
        );
    }

    #[test]
    fn innermost_context_wins() {
        let e = Error::new(ErrorKind::Processing, "x").at("inner", 1).at("outer", 2);
        assert_eq!(e.context().topic.as_deref(), Some("inner"));
        assert_eq!(e.context().partition, Some(1));
    }

    #[test]
    fn advice_depends_on_the_cause() {
        let failed = |class, code| Error::from(ClusterError::new(class, code, "it failed"));
        assert!(
            failed(ErrorClass::Migrated, 90)
                .to_string()
                .contains("joins again by itself")
        );
        let ended = failed(ErrorClass::Migrated, 90).that_ends().to_string();
        assert!(
            ended.contains("start the application again") && !ended.contains("by itself"),
            "{ended}"
        );
        let ended = failed(ErrorClass::Retry, 7).that_ends();
        assert!(ended.advice().contains("start the application again"), "{ended}");
        let denied = failed(ErrorClass::Fatal, 53).that_ends();
        assert!(denied.advice().starts_with("grant the user"), "{denied}");
        assert!(denied.advice().contains("ProcessingGuarantee::AtLeastOnce"), "{denied}");
        assert_eq!(
            failed(ErrorClass::Fatal, 1).that_ends().advice(),
            ErrorKind::Fatal.advice()
        );
    }

    #[test]
    fn a_broker_without_streams_groups_has_its_own_kind() {
        let e = Error::from(ClusterError::new(ErrorClass::Fatal, 35, "no streams groups"));
        assert_eq!(e.kind(), ErrorKind::UnsupportedBroker);
    }
}
