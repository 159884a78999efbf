//! Follows the reports of an application that `Consumed::written_by` names, to learn up to which time its output is complete.

use std::{collections::BTreeMap, slice::from_ref, sync::Arc, time::Duration};

use serde::Deserialize;

use super::{
    super::{REFRESH_INTERVAL, REQUEST_TIMEOUT, SharedHorizon},
    finish::Finished,
    peers::EXPIRY,
    reader::Reader,
    report::{self, OutputReport, Report},
};
use crate::{
    cluster::{Admin, Isolation, Result, StartOffset, TopicPartition, internal::Waker},
    dsl::internal::{manifest, repeats},
    error::{self, Error, ErrorKind},
    log_throttle,
    runtime::{
        shared::blueprint::Blueprint,
        topics::{self, Topic},
    },
    task::order::version::versions_topic,
};

/// How many earlier reports are read. They tell how far an application was that is idle or has stopped.
const EARLIER_REPORTS: i64 = 1_000;
const BACKOFF: Duration = Duration::from_secs(1);
const SKIPS_UPDATES: &str = "it writes only some updates of a table to the topic, and operators here depend on all of them; in \
    the application that computes the table, put filter(|_, _| true) between to_stream() and to(), and reset it if the earlier updates are needed too";

/// The part of a record of the versions topic that says which version of a service is live.
#[derive(Deserialize)]
struct Roles {
    generation: i64,
    name: String,
    live: String,
}

/// What the reports say about one topic.
#[derive(Default)]
struct Output {
    key: u64,
    needs_every_update: bool,
    skips_updates: bool,
    /// The longest recent hold, and the last time that was reported with it.
    hold: (i64, i64),
    partitions: Option<i32>,
    /// The last time of each task that writes it.
    tasks: Vec<Option<i64>>,
    /// The highest time that all tasks have reached.
    reported_ms: Option<i64>,
    /// The same, once it is known that the topic had no further partition then.
    time_ms: Option<i64>,
}

impl Output {
    fn lacks_updates(&self) -> bool {
        self.skips_updates && self.needs_every_update
    }

    fn add(&mut self, report: &OutputReport) {
        self.skips_updates = report.skips_updates;
        if self.lacks_updates() {
            return self.tasks.clear();
        }
        // After a deployment with a shorter hold, the results that the old one has held are still to be written.
        let (hold_ms, last_ms) = self.hold;
        if report.hold_ms >= hold_ms || report.time_ms > last_ms.saturating_add(hold_ms) {
            self.hold = (report.hold_ms, report.time_ms.max(last_ms));
        }
        if self.tasks.len() != usize::from(report.tasks) {
            self.tasks = vec![None; report.tasks.into()];
        }
        for task in report.own() {
            self.tasks[usize::from(task)] = Some(report.time_ms.saturating_sub(self.hold.0).max(-1));
        }
        self.reported_ms = self.reported_ms.max(self.tasks.iter().copied().min().flatten());
    }
}

pub(in crate::runtime::progress) struct Upstream {
    b: Arc<Blueprint>,
    /// The application ID in `written_by`.
    name: Arc<str>,
    shared: Arc<SharedHorizon>,
    client_id: String,
    waker: Arc<dyn Waker>,
    cluster_id: Option<String>,
    outputs: BTreeMap<String, Output>,
    /// The application whose versions topic is read, and its last record. Without versions, it is also the live one.
    roles: Roles,
    roles_reader: Option<Reader>,
    reports: Option<Reader>,
    look_up_at: Duration,
    /// After a topic has grown, its time waits until all instances must have noticed the new partitions.
    held_until: Duration,
    /// When a report last arrived or the reader was opened, and when a report last had all outputs.
    received_at: Duration,
    served_at: Option<Duration>,
    /// Why no report has them.
    cause: String,
    /// The last start of an instance, and the last `finish`.
    started_ms: i64,
    finished: Option<Finished>,
}

impl Upstream {
    /// Returns one for each application that the topology names.
    pub(in crate::runtime::progress) fn all(
        b: &Arc<Blueprint>,
        client_id: &str,
        shared: &Arc<SharedHorizon>,
        waker: &Arc<dyn Waker>,
    ) -> error::Result<Vec<Self>> {
        let mut outputs = BTreeMap::<_, BTreeMap<_, _>>::new();
        for (topic, application) in &b.topology.plan().order_plan().written_by {
            if **application == b.config.application_id {
                let message = format!("{topic}: written_by names this application, which would wait for itself");
                return Err(
                    Error::new(ErrorKind::Configuration, message).advised("use repartition() instead of the topic")
                );
            }
            let output = Output {
                needs_every_update: b.topology.plan().needs_every_update(topic),
                ..Output::default()
            };
            (outputs.entry(application).or_default()).insert(topic.to_string(), output);
        }
        let follow = |(application, outputs): (&Arc<str>, _)| Self {
            b: b.clone(),
            name: application.clone(),
            shared: shared.clone(),
            client_id: format!("{client_id}-upstream"),
            waker: waker.clone(),
            cluster_id: None,
            outputs,
            roles: Roles {
                generation: 0,
                name: application.to_string(),
                live: application.to_string(),
            },
            roles_reader: None,
            reports: None,
            look_up_at: Duration::ZERO,
            held_until: Duration::ZERO,
            received_at: Duration::ZERO,
            served_at: None,
            cause: String::new(),
            started_ms: 0,
            finished: None,
        };
        Ok(outputs.into_iter().map(follow).collect())
    }

    /// Returns each topic with the timestamp up to which all its records are committed. The user may know of a later one.
    pub(in crate::runtime::progress) fn times(&self, ended_ms: i64) -> impl Iterator<Item = (&String, i64)> {
        self.outputs.iter().map(move |(topic, output)| {
            let ended_ms = if output.lacks_updates() { -1 } else { ended_ms };
            (topic, output.time_ms.unwrap_or(-1).max(ended_ms))
        })
    }

    pub(super) fn skipping_topics(&self) -> impl Iterator<Item = &String> {
        let skipping = self.outputs.iter().filter(|(_, output)| output.skips_updates);
        skipping.map(|(topic, _)| topic)
    }

    pub(in crate::runtime::progress) fn step(&mut self, admin: &mut dyn Admin, now: Duration) {
        if let Err(error) = self.refresh(admin, now) {
            (self.roles_reader, self.reports, self.look_up_at) = (None, None, now + BACKOFF);
            self.cause = format!("its progress topic cannot be read or created: {error}");
        }
        if now > *self.served_at.get_or_insert(now) + EXPIRY
            && let Some(left_out) = log_throttle::left_out(&format!("written_by {}", self.roles.live))
        {
            tracing::warn!(
                application = self.roles.live,
                topics = ?self.outputs.keys(),
                left_out,
                "results wait for the application that written_by names, because {}",
                self.cause
            );
        }
    }

    fn refresh(&mut self, admin: &mut dyn Admin, now: Duration) -> Result<()> {
        self.read_roles(now)?;
        if now >= self.look_up_at {
            self.look_up(admin, now)?;
        }
        let reports = self.reports.as_mut().map(Reader::receive::<Report>).transpose()?;
        let (reports, dynamic) = (
            reports.unwrap_or_default(),
            report::dynamic_key(self.cluster_id.as_deref()),
        );
        for report in &reports {
            for output in self.outputs.values_mut() {
                if let Some(known) = report.outputs.get(&output.key).or(report.outputs.get(&dynamic)) {
                    output.add(known);
                }
            }
            self.started_ms = self.started_ms.max(report.started_ms);
            if report.finished.as_ref().map(|new| new.at_ms) > self.finished.as_ref().map(|old| old.at_ms) {
                self.finished.clone_from(&report.finished);
            }
        }
        // A later start may have brought other sources, a reset, or more messages of a source connector.
        let finished = self
            .finished
            .as_ref()
            .filter(|finished| finished.at_ms >= self.started_ms);
        let keys = self.outputs.values().map(|output| [output.key, dynamic]);
        (self.shared).set_finished(
            self.name.clone(),
            finished.and_then(|finished| finished.of_outputs(keys)),
        );
        if !reports.is_empty() {
            self.received_at = now;
            match self
                .outputs
                .values()
                .all(|output| output.tasks.iter().min() > Some(&None))
            {
                true => self.served_at = Some(now),
                false if self.outputs.values().any(Output::lacks_updates) => SKIPS_UPDATES.clone_into(&mut self.cause),
                false => self.cause = "it does not write the topics, or some of its tasks are not running".to_owned(),
            }
        }
        let is_new = |output: &Output| output.reported_ms > output.time_ms;
        if now >= self.held_until && self.outputs.values().any(is_new) && !self.has_grown(admin, now)? {
            (self.outputs.values_mut()).for_each(|output| output.time_ms = output.reported_ms);
        }
        Ok(())
    }

    /// The reported times also cover the records in new partitions, which no task here awaits yet.
    fn has_grown(&mut self, admin: &mut dyn Admin, now: Duration) -> Result<bool> {
        let names = Vec::from_iter(self.outputs.keys().cloned());
        for (name, count) in admin.partition_counts(&names, REQUEST_TIMEOUT)? {
            let known = (self.outputs.get_mut(&name)).and_then(|output| output.partitions.replace(count));
            if known.is_some_and(|known| known != count) {
                self.held_until = now + 2 * REFRESH_INTERVAL;
            }
        }
        Ok(now < self.held_until)
    }

    fn warn_of_compaction(&self, admin: &mut dyn Admin) {
        for (topic, _) in self.outputs.iter().filter(|(_, output)| output.needs_every_update) {
            let policy = admin.topic_setting(from_ref(topic), "cleanup.policy", REQUEST_TIMEOUT);
            if policy
                .iter()
                .flatten()
                .flatten()
                .any(|policy| policy.contains("compact"))
            {
                let message = "a topic with written_by is compacted, but operators here depend on all its updates; results are \
                    wrong if this application falls behind by more than the topic's min.compaction.lag.ms";
                repeats::warn(message, topic.clone());
            }
        }
    }

    fn read_roles(&mut self, now: Duration) -> Result<()> {
        let records = self.roles_reader.as_mut().map(Reader::receive::<Roles>).transpose()?;
        for mut roles in records.into_iter().flatten() {
            // The topic of a later version only names the first, whose topic has the roles.
            if roles.name != self.roles.name {
                (roles.generation, roles.live) = (0, self.roles.live.clone());
                (self.roles, self.roles_reader, self.look_up_at) = (roles, None, now);
                break;
            }
            if roles.generation > self.roles.generation {
                if roles.live != self.roles.live {
                    (self.reports, self.look_up_at) = (None, now);
                    self.outputs.values_mut().for_each(|output| output.tasks.clear());
                }
                self.roles = roles;
            }
        }
        Ok(())
    }

    /// Opens the readers whose topics exist.
    fn look_up(&mut self, admin: &mut dyn Admin, now: Duration) -> Result<()> {
        let names = Vec::from_iter(self.outputs.keys().cloned());
        for (output, key) in (self.outputs.values_mut()).zip(report::keys(admin, &mut self.cluster_id, &names)?) {
            if output.key != key {
                (output.key, output.tasks, self.reports) = (key, Vec::new(), None);
                (output.reported_ms, output.time_ms) = (None, None);
            }
        }
        if self.outputs.values().any(|output| output.partitions.is_none()) {
            self.has_grown(admin, now)?;
            self.warn_of_compaction(admin);
        }
        let (client, live) = ((&*self.client_id, &self.waker), &self.roles.live);
        let (versions, progress) = (versions_topic(&self.roles.name), manifest::progress_topic(live));
        let present = admin.partition_counts(&[versions.clone(), progress.clone()], REQUEST_TIMEOUT)?;
        let exists = |topic: &String| present.iter().any(|(name, _)| name == topic);
        if self.roles_reader.is_none() && exists(&versions) {
            self.roles_reader = Some(Reader::open(&self.b, client, &versions, StartOffset::Earliest)?);
        }
        self.look_up_at = now + if exists(&progress) { REFRESH_INTERVAL } else { BACKOFF };
        if !exists(&progress) {
            self.reports = None;
            self.cause = "its live version is not running".to_owned();
            // An application without lanes reports only once the topic exists. A version has lanes.
            if !exists(&versions) {
                topics::create(admin, &[Topic::progress(live, &self.b.config)])?;
            }
        } else if self.reports.is_none() || now > self.received_at + EXPIRY {
            let partition = [TopicPartition::new(progress.as_str(), 0)];
            let bounds = admin.offsets(&partition, Isolation::ReadUncommitted, REQUEST_TIMEOUT)?;
            let (first, end) = bounds.first().copied().unwrap_or_default();
            // A silent topic may have been recreated. What it had before must not pass for a sign of life.
            let earlier = if self.reports.is_none() { EARLIER_REPORTS } else { 0 };
            let start = StartOffset::At(first.max(end - earlier));
            self.reports = Some(Reader::open(&self.b, client, &progress, start)?);
            self.received_at = now;
            self.cause = "it is not running, its ID is misspelt, or its topology is not exact".to_owned();
        }
        Ok(())
    }
}
