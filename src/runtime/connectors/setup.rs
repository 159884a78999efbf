//! Checks the sources and sinks at start-up, and creates their topics. An *adapter* is the code that talks to an
//! external system. A *split* is a part of a source that is read independently.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use super::{
    adapter::{AdapterTask, Outcome},
    retry::adapter_error,
};
use crate::{
    clock::Now,
    cluster::{Admin, Isolation, internal::Waker},
    config::StreamsConfig,
    connect::{ConnectError, ConnectErrorKind, SinkOptions, SourceOptions},
    dsl::{
        engine::TopicRef,
        internal::{IntoOrdered, calls::Spawn},
        topology::Topology,
    },
    error::{Error, ErrorKind, Result},
    runtime::{
        REQUEST_TIMEOUT,
        io::{
            retry::{AttemptResult, Failure},
            wake::ThreadWaker,
        },
        shared::{
            connectors::{Connectors, Endpoint, SinkPlan, SourcePlan},
            topology::repartition_topics,
        },
        topics::{self, Topic},
    },
};

const POLL: Duration = Duration::from_millis(2);
const BACKOFF: Duration = Duration::from_millis(200);
/// How long to wait for the brokers to create a missing topic.
const TOPIC_CREATION_TIMEOUT: Duration = Duration::from_secs(2);
const REKEYED_WARNING: &str = "a sink can keep an outdated value, because its topic is written after a key change, so \
    several tasks can write one key in any order; call repartition() before to(), in a topology with EventTime::ordered()";

/// The sources and sinks that were added to the application's builder, each with the name of its topic.
#[derive(Clone, Default)]
pub(crate) struct DeclaredConnectors {
    pub(crate) sources: Vec<(String, SourceOptions)>,
    pub(crate) sinks: Vec<(String, SinkOptions)>,
}

/// The start-up checks of sources and sinks. The caller repeats `check_adapters` and `create_topics` until each returns
/// `None`. A result of `Some` is the time to wait before the next call.
pub(crate) struct ConnectorSetup {
    config: StreamsConfig,
    is_ordered: bool,
    sources: Vec<SourcePlan>,
    sinks: Vec<SinkPlan>,
    /// The number of adapters that have been checked, sources first.
    checked_count: usize,
    call: Option<AdapterTask<(), Vec<String>>>,
    last_error: Option<ConnectError>,
    /// When the current check began.
    since: Option<Duration>,
    has_topics: bool,
}

impl ConnectorSetup {
    /// Checks the declarations against the topology.
    pub(crate) fn new(
        declared: DeclaredConnectors,
        topology: &Topology,
        config: &StreamsConfig,
        executor: &Arc<dyn Spawn>,
    ) -> Result<Self> {
        let id = &config.application_id;
        let mut names = BTreeSet::new();
        let mut endpoint = |role: &'static str, topic: String, name: Option<String>, description: String| {
            let name = name.unwrap_or_else(|| topic.clone());
            let is_first = names.insert((role, name.clone()));
            let subtopology = validate(topology, id, (&topic, &name), is_first)
                .map_err(|error| error.after(&format!("the {role} {name} cannot be used")))?;
            Ok::<_, Error>(Endpoint {
                name,
                topic,
                description,
                subtopology,
                executor: executor.clone(),
            })
        };
        let (mut sources, mut sinks) = (Vec::new(), Vec::new());
        for (topic, options) in declared.sources {
            validate_source(topology, config, &topic, &options)?;
            sources.push(SourcePlan {
                limits_event_time: limits_event_time(topology, &topic),
                watermark_ms: (-1).into(),
                endpoint: endpoint("source", topic, options.name.clone(), options.adapter.describe())?,
                options,
                splits: Vec::new(),
            });
        }
        for (topic, options) in declared.sinks {
            let endpoint = endpoint("sink", topic, options.name.clone(), options.adapter.describe())?;
            if options.max_connections == 0 {
                let message = format!("the sink {} may open no connection", endpoint.name);
                return Err(invalid(message, "set max_connections to at least 1"));
            }
            if options.adapter.keeps_last_value() && topology.plan().is_rekeyed_output(&endpoint.topic) {
                tracing::warn!(sink = endpoint.name, topic = endpoint.topic, "{REKEYED_WARNING}");
            }
            let group = format!("{id}-sink-{}", endpoint.name);
            sinks.push(SinkPlan {
                endpoint,
                pauses_on_failure: options.pauses_on_failure.unwrap_or(topology.event_time().is_exact()),
                options,
                group,
                assigned_ms: i64::MIN.into(),
            });
        }
        Ok(Self {
            config: config.clone(),
            is_ordered: topology.event_time().ordering_slack().is_some(),
            sources,
            sinks,
            checked_count: 0,
            call: None,
            last_error: None,
            since: None,
            has_topics: false,
        })
    }

    /// Lets each adapter check its settings, and finds the splits of the sources.
    pub(crate) fn check_adapters(&mut self, now: Now) -> Result<Option<Duration>> {
        while let Some(endpoint) = self.next_unchecked_endpoint() {
            let what = format!("{} ({})", endpoint.name, endpoint.description);
            let timeout = self.config.startup_timeout;
            let is_late = now.elapsed >= *self.since.get_or_insert(now.elapsed) + timeout;
            let outcome = match self.poll_call() {
                Ok(Some(splits)) => Ok(splits),
                Ok(None) if !is_late => return Ok(Some(POLL)),
                Ok(None) => Err((self.last_error.take())
                    .unwrap_or_else(|| ConnectError::unavailable(format!("no response within {timeout:?}")))),
                Err(error) => Err(error),
            };
            self.call = None;
            let is_transient = |error: &ConnectError| error.kind() == ConnectErrorKind::Unavailable;
            match (self.sources.get_mut(self.checked_count), outcome) {
                (Some(source), Ok(splits)) => source.splits = sort_splits(splits, &what)?,
                (Some(_), Err(error)) if is_transient(&error) && !is_late => {
                    self.last_error = Some(error);
                    return Ok(Some(BACKOFF));
                }
                (Some(_), Err(error)) => return Err(startup_error(error, &format!("the source {what}"))),
                (None, Ok(_)) => {}
                (None, Err(error)) if is_transient(&error) => {
                    tracing::warn!(sink = what, %error, "a sink is unavailable, so its settings are unchecked");
                }
                (None, Err(error)) => return Err(startup_error(error, &format!("the sink {what}"))),
            }
            (self.checked_count, self.since, self.last_error) = (self.checked_count + 1, None, None);
        }
        Ok(None)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.endpoints().next().is_none()
    }

    fn next_unchecked_endpoint(&self) -> Option<&Endpoint> {
        self.endpoints().nth(self.checked_count)
    }

    fn endpoints(&self) -> impl Iterator<Item = &Endpoint> {
        let sinks = self.sinks.iter().map(|sink| &sink.endpoint);
        self.sources.iter().map(|source| &source.endpoint).chain(sinks)
    }

    fn poll_call(&mut self) -> Outcome<Option<Vec<String>>> {
        if let Some(endpoint) = self.next_unchecked_endpoint().filter(|_| self.call.is_none()) {
            let source = self.sources.get(self.checked_count).map(|s| s.options.adapter.clone());
            let sink = self.checked_count.checked_sub(self.sources.len());
            let sink = sink.and_then(|n| self.sinks.get(n)).map(|s| s.options.adapter.clone());
            let waker: Arc<dyn Waker> = Arc::new(ThreadWaker::default());
            self.call = Some(AdapterTask::spawn(&endpoint.executor, &waker, |port| async move {
                if let Some(sink) = sink {
                    sink.check().await?;
                }
                let splits = match source {
                    Some(source) => source.splits().await?,
                    None => Vec::new(),
                };
                port.reply(splits);
                Ok(())
            }));
        }
        self.call.as_ref().map_or(Ok(None), AdapterTask::poll)
    }

    /// Creates the positions topic. Missing source, sink and dead-letter topics are left to the brokers' auto-creation.
    pub(crate) fn create_topics(&mut self, admin: &mut dyn Admin, now: Now) -> Result<Option<Duration>> {
        if self.has_topics {
            return Ok(None);
        }
        let waited = now.elapsed - *self.since.get_or_insert(now.elapsed);
        match self.try_create_topics(admin) {
            Ok(()) => self.has_topics = true,
            Err(Failure::Pending(_)) if waited < TOPIC_CREATION_TIMEOUT => return Ok(Some(BACKOFF)),
            Err(Failure::Retriable(_)) if waited < self.config.startup_timeout => return Ok(Some(BACKOFF)),
            Err(Failure::Unfinished(backoff)) => return Ok(Some(backoff)),
            Err(Failure::Pending(error) | Failure::Retriable(error) | Failure::Fatal(error)) => return Err(error),
        }
        Ok(None)
    }

    /// Returns the topics that the sources write and the sinks read.
    pub(crate) fn topics(&self) -> Vec<String> {
        let topics = self.source_outputs().chain(self.sink_inputs().map(|(_, topic)| topic));
        Vec::from_iter(topics.map(str::to_owned).into_set())
    }

    /// Returns the group of each sink, with the group that it has in another application.
    pub(crate) fn sink_groups(&self, other: &str) -> impl Iterator<Item = (&str, String)> {
        self.sinks
            .iter()
            .map(move |sink| (&*sink.group, format!("{other}-sink-{}", sink.endpoint.name)))
    }

    pub(crate) fn set_default_replicas(&mut self, replicas: Option<i16>) {
        self.config.default_replicas = replicas;
    }

    /// Keeps the progress of sources and sinks under the name of a service, so that its versions continue each other's.
    pub(crate) fn belong_to(&mut self, service: &str) {
        service.clone_into(&mut self.config.application_id);
        for sink in &mut self.sinks {
            sink.group = format!("{service}-sink-{}", sink.endpoint.name);
        }
    }

    /// Returns the group and the topic of each sink.
    pub(crate) fn sink_inputs(&self) -> impl Iterator<Item = (&str, &str)> {
        self.sinks.iter().map(|sink| (&*sink.group, &*sink.endpoint.topic))
    }

    /// Returns the topics that the sources write.
    pub(crate) fn source_outputs(&self) -> impl Iterator<Item = &str> {
        let dead_letters = self
            .sources
            .iter()
            .filter_map(|s| s.options.dead_letter_topic.as_deref());
        self.source_endpoints().map(|source| &*source.topic).chain(dead_letters)
    }

    pub(crate) fn source_endpoints(&self) -> impl Iterator<Item = &Endpoint> {
        self.sources.iter().map(|source| &source.endpoint)
    }

    pub(crate) fn keeps_last_value(&self, topic: &str) -> bool {
        self.sinks
            .iter()
            .any(|sink| sink.endpoint.topic == topic && sink.options.adapter.keeps_last_value())
    }

    /// Returns the group and the topic of each sink that keeps last values, if it belongs to this service.
    pub(crate) fn last_value_sinks(&self, service: &str) -> impl Iterator<Item = (String, &String)> {
        let sinks = self.sinks.iter().filter(|sink| sink.options.adapter.keeps_last_value());
        sinks.map(move |sink| (format!("{service}-sink-{}", sink.endpoint.name), &sink.endpoint.topic))
    }

    pub(crate) fn has_sources(&self) -> bool {
        !self.sources.is_empty()
    }

    fn try_create_topics(&self, admin: &mut dyn Admin) -> AttemptResult {
        let missing = admin.auto_create_topics(&self.topics(), REQUEST_TIMEOUT)?;
        if !missing.is_empty() {
            let message = format!("topics of sources or sinks are missing: {}", missing.join(", "));
            let error = Error::new(ErrorKind::MissingSourceTopic, message);
            return Err(Failure::Pending(
                error.advised("create the topics or correct their names"),
            ));
        }
        if self.has_sources() {
            let counts = admin.partition_counts(&self.topics(), REQUEST_TIMEOUT)?.into_map();
            self.missing_partitions(&counts).next().map_or(Ok(()), Err)?;
            topics::create(admin, &[Topic::positions(&self.config, &self.config.application_id)])?;
        }
        Ok(())
    }

    /// Returns an error for each source with `partition_per_split` whose topic has too few partitions.
    pub(crate) fn missing_partitions(&self, counts: &BTreeMap<String, i32>) -> impl Iterator<Item = Error> {
        let sources = self.sources.iter().filter(|s| s.options.partition_per_split);
        sources.filter_map(|source| {
            let (Endpoint { name, topic, .. }, splits) = (&source.endpoint, source.splits.len());
            let count = counts.get(topic).filter(|count| (**count as usize) < splits)?;
            let message = format!("the source {name} has {splits} splits, but {topic} has {count} partitions");
            Some(invalid(message, "add partitions, or remove partition_per_split()"))
        })
    }

    /// Splits that share a partition interleave their records, which ordering cannot undo.
    pub(crate) fn warnings(&self) -> impl Iterator<Item = String> {
        let shares = |s: &&SourcePlan| s.limits_event_time && s.splits.len() > 1 && !s.options.partition_per_split;
        self.sources.iter().filter(|_| self.is_ordered).filter(shares).map(|source| {
            format!(
                "source {}: several splits write to each partition, so the records of one that is behind can be late; use \
                 SourceOptions::partition_per_split() and call repartition() on the topic's stream",
                source.endpoint.name
            )
        })
    }

    pub(crate) fn finish(&mut self) -> Arc<Connectors> {
        Arc::new(Connectors {
            sources: self.sources.drain(..).map(Arc::new).collect(),
            sinks: self.sinks.drain(..).map(Arc::new).collect(),
        })
    }
}

fn invalid(message: impl Into<String>, advice: &'static str) -> Error {
    Error::new(ErrorKind::Configuration, message).advised(advice)
}

fn contains_topic(topics: &[TopicRef], topic: &str) -> bool {
    topics
        .iter()
        .any(|t| matches!(t, TopicRef::External(name) if **name == *topic))
}

fn limits_event_time(topology: &Topology, topic: &str) -> bool {
    let (time, mut parts) = (topology.event_time(), topology.subtopologies().iter());
    let is_read = parts.any(|s| contains_topic(&s.sources, topic) || s.sources.iter().any(TopicRef::is_pattern));
    is_read && (time.ordering_slack().is_some() || time.idle_delay().is_some())
}

/// Validates a source or sink. Returns the ID of the first sub-topology that uses its topic, or else of the first
/// sub-topology. `is_first` is false if an earlier source or sink has the same role and name.
fn validate(topology: &Topology, application_id: &str, (topic, name): (&str, &str), is_first: bool) -> Result<u32> {
    let is_legal = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
    if name.is_empty() || !name.chars().all(is_legal) {
        return Err(invalid("its name is invalid", "use letters, digits, '.', '_' and '-'"));
    }
    if !is_first {
        return Err(invalid("another has the same name", "give each a name with named()"));
    }
    if repartition_topics(topology, application_id).any(|internal| internal == topic) {
        let message = "a repartition topic is purged, and may have ordering markers";
        return Err(invalid(message, "use an input or output topic"));
    }
    let own = topic
        .strip_prefix(application_id)
        .and_then(|rest| rest.strip_prefix('-'));
    if own.is_some_and(|name| name.ends_with("-changelog") || name.starts_with("millstream-")) {
        let message = "the topic is internal, so the application decides its format and its life cycle";
        return Err(invalid(message, "use an input or output topic"));
    }
    let all = topology.subtopologies();
    let user = all
        .iter()
        .find(|s| contains_topic(&s.sources, topic) || contains_topic(&s.sinks, topic));
    let no_task = || {
        invalid(
            "it moves with a task, and the topology has none",
            "add a stream or a table",
        )
    };
    user.or(all.first()).map(|s| s.id).ok_or_else(no_task)
}

fn validate_source(topology: &Topology, config: &StreamsConfig, topic: &str, options: &SourceOptions) -> Result<()> {
    if config.isolation() != Isolation::ReadCommitted {
        let message =
            format!("{topic} is written in transactions, and the application would also read the aborted ones");
        return Err(invalid(message, "remove read_committed(false)"));
    }
    if options.max_lag.is_some()
        && !topology
            .subtopologies()
            .iter()
            .any(|s| contains_topic(&s.sources, topic))
    {
        let message = format!("the source of {topic} has a max_lag, but no stream or table reads that topic by name");
        return Err(invalid(message, "remove max_lag"));
    }
    if options.dead_letter_topic.as_deref() == Some(topic) {
        let message = format!("the source of {topic} has that topic as its dead-letter topic");
        return Err(invalid(message, "choose another dead-letter topic"));
    }
    Ok(())
}

/// Sorts by length and then by name, so `s9` precedes `s10`. Adding a numbered split then changes no other index.
fn sort_splits(mut splits: Vec<String>, source: &str) -> Result<Vec<String>> {
    splits.sort_by(|a, b| (a.len(), a).cmp(&(b.len(), b)));
    splits.dedup();
    if splits.is_empty() || splits.iter().any(|split| split.contains('\0')) {
        let message = format!("the source {source} has no split, or one with a NUL in its name");
        return Err(invalid(message, "correct the adapter's settings"));
    }
    Ok(splits)
}

fn startup_error(error: ConnectError, what: &str) -> Error {
    adapter_error(error, ErrorKind::Configuration).after(&format!("{what} cannot start"))
}
