//! Reads and changes the record of a service. Each change appends the whole record with the next generation. Only the first
//! record of a generation counts, so a writer with an outdated view, such as a zombie, changes nothing.
use std::{collections::BTreeMap, sync::Arc, time::Duration};

use super::service::{FORMAT, Outcome, Service, rejection, versions_topic};
use crate::{
    cluster::{
        Admin, Cluster, Isolation, StartOffset, TopicPartition,
        internal::{Consumer, ConsumerConfig, NoopWaker, Producer, ProducerConfig, ProducerRecord, Step, Waker},
    },
    dsl::engine::RawRecord,
    error::{Error, ErrorKind, Result},
    runtime::{
        REQUEST_TIMEOUT,
        io::{
            retry::{AttemptResult, Failure, pending, retry_if_missing},
            scan::{Ranges, Scan, ScanBatch},
            steps::{Timer, poll_to_completion},
            writer::resolve,
        },
    },
};

pub(in crate::runtime) struct Log<'a> {
    pub(super) timer: &'a Timer,
    pub(super) cluster: &'a dyn Cluster,
    pub(super) admin: Box<dyn Admin>,
    /// The application on whose behalf it reads.
    pub(super) client: String,
    pub(super) waker: Arc<dyn Waker>,
    partition: TopicPartition,
    consumer: Option<Box<dyn Consumer>>,
    producer: Option<Box<dyn Producer>>,
    next: i64,
    /// Whether retention has deleted all records.
    has_expired: bool,
    /// The last record that has been read. Its generation is zero if there is none.
    pub(in crate::runtime) service: Service,
    pub(super) outcomes: BTreeMap<i64, Outcome>,
}

impl<'a> Log<'a> {
    /// Opens the versions topic of the application `owner`.
    pub(in crate::runtime) fn new(
        timer: &'a Timer,
        cluster: &'a dyn Cluster,
        client: &str,
        owner: &str,
    ) -> Result<Self> {
        Ok(Self {
            timer,
            cluster,
            admin: cluster.admin(&format!("{client}-versions"))?,
            client: client.to_owned(),
            waker: Arc::new(NoopWaker),
            partition: TopicPartition::new(versions_topic(owner), 0),
            consumer: None,
            producer: None,
            next: 0,
            has_expired: false,
            service: Service::default(),
            outcomes: BTreeMap::new(),
        })
    }

    /// Reads the service of an application. It has no versions if there is none. If the application's own topic no longer
    /// names its service, that of `leader` is tried.
    pub(in crate::runtime) async fn find(
        timer: &'a Timer,
        cluster: &'a dyn Cluster,
        client: &str,
        (id, leader): (&str, Option<&str>),
    ) -> AttemptResult<Self> {
        let mut log = Self::resolve_name(timer, cluster, client, id).await?;
        if let Some(leader) = leader.filter(|_| log.has_expired) {
            log = Self::resolve_name(timer, cluster, client, leader).await?;
            log.has_expired |= !log.service.versions.contains_key(id);
        }
        if !log.has_expired {
            return Ok(log);
        }
        let message = format!(
            "retention has deleted the record of the service from {}, so the role of {id} is unknown",
            log.partition.topic
        );
        let error = Error::new(ErrorKind::OffsetsLost, message);
        Err(error
            .advised("set retention.ms=-1 for each versions topic, then see docs/internal-topics.md")
            .into())
    }

    async fn resolve_name(timer: &'a Timer, cluster: &'a dyn Cluster, client: &str, id: &str) -> AttemptResult<Self> {
        let mut log = Self::new(timer, cluster, client, id)?;
        if !log
            .admin
            .partition_counts(&[versions_topic(id)], REQUEST_TIMEOUT)?
            .is_empty()
        {
            log.refresh().await?;
        }
        if log.service.generation > 0 && log.service.name != id {
            log = Self::new(timer, cluster, client, &log.service.name)?;
            log.refresh().await?;
        }
        Ok(log)
    }

    /// Reads the records that have arrived.
    pub(super) fn poll(&mut self) -> AttemptResult {
        let mut consumer = match self.consumer.take() {
            Some(consumer) => consumer,
            None => {
                let config = ConsumerConfig::new(format!("{}-versions", self.client), Isolation::ReadUncommitted);
                let mut consumer = self.cluster.consumer_of(&self.client, &config, self.waker.clone())?;
                // Each record is whole, so it does not matter if retention has deleted earlier ones.
                consumer
                    .assign(&self.partition, StartOffset::Earliest)
                    .map_err(retry_if_missing)?;
                self.next = 0;
                consumer
            }
        };
        consumer.serve().map_err(retry_if_missing)?;
        let mut range = self.next..i64::MAX;
        while let Some(batch) =
            ScanBatch::fetch(consumer.as_mut(), &self.partition, &mut range, 100).map_err(retry_if_missing)?
        {
            batch
                .records()
                .try_for_each(|record| self.apply(record.value.unwrap_or_default()))?;
            self.next = range.start;
        }
        self.consumer = Some(consumer);
        Ok(())
    }

    fn apply(&mut self, bytes: &[u8]) -> Result<()> {
        let service = Service::read(bytes).ok_or_else(|| {
            rejection(format!(
                "a record of {} is corrupt, or from a newer release",
                self.partition.topic
            ))
        })?;
        if service.generation > self.service.generation {
            self.outcomes
                .extend(service.outcome.clone().map(|outcome| (outcome.request, outcome)));
            self.service = service;
        }
        Ok(())
    }

    /// Reads all records that were written before the call.
    pub(super) async fn refresh(&mut self) -> AttemptResult {
        let bounds = self.admin.offsets(
            std::slice::from_ref(&self.partition),
            Isolation::ReadUncommitted,
            REQUEST_TIMEOUT,
        );
        let (first, end) = bounds.map_err(retry_if_missing)?.pop().unwrap_or_default();
        self.has_expired = first == end && end > 0;
        poll_to_completion(self.timer, REQUEST_TIMEOUT, || {
            self.poll()?;
            (self.next >= end)
                .then_some(())
                .ok_or_else(|| pending(&format!("{} cannot be read to its end", self.partition.topic)))
        })
        .await
    }

    fn has_old_format(&self) -> bool {
        self.service.generation > 0 && self.service.format < FORMAT
    }

    /// Fails if the next record would stop running instances, which cannot read its format.
    pub(in crate::runtime) async fn require_convertible(&mut self) -> AttemptResult {
        let versions = self.service.versions.iter().filter(|_| self.has_old_format());
        for id in Vec::from_iter(
            versions
                .filter(|(_, own)| own.retired.is_none())
                .map(|(id, _)| id.clone()),
        ) {
            let is_running = match self.has_members(&id) {
                // The ACLs of a version need not cover the groups of all others.
                Err(Failure::Fatal(_)) => false,
                found => found?,
            };
            if is_running {
                // An instance of this release converts the record before it joins.
                self.refresh().await?;
            }
            if is_running && self.has_old_format() {
                let message = format!(
                    "{id} runs an earlier release, which cannot read the record of roles that this one writes; stop all \
                     instances of all versions of the service, and start them with this release"
                );
                return Err(rejection(message).into());
            }
        }
        Ok(())
    }

    /// Applies `change` to the current record, which already has its next generation, until it changes nothing more.
    pub(in crate::runtime) async fn update(
        &mut self,
        mut change: impl FnMut(&mut Service) -> Result<()>,
    ) -> AttemptResult {
        loop {
            self.refresh().await?;
            let unchanged = Service {
                format: FORMAT,
                generation: self.service.generation + 1,
                ..self.service.clone()
            };
            let mut next = unchanged.clone();
            change(&mut next)?;
            if next == unchanged && !self.has_old_format() {
                return Ok(());
            }
            self.require_convertible().await?;
            self.append(&next).await?;
        }
    }

    /// Tries to end a promotion, if it is still in progress and can be cancelled.
    pub(super) async fn cancel(&mut self, request: i64, cause: &str) -> Result<()> {
        let cancelled = self.update(|service| {
            if service
                .switch
                .as_ref()
                .is_some_and(|switch| switch.request == request && switch.can_cancel())
            {
                service.end_switch(Some(cause.to_owned()));
            }
            Ok(())
        });
        match cancelled.await {
            Err(Failure::Fatal(error)) => Err(error),
            _ => Ok(()),
        }
    }

    async fn append(&mut self, service: &Service) -> AttemptResult {
        let config = ProducerConfig::new(&format!("{}-versions", self.client), None, REQUEST_TIMEOUT);
        let mut producer = self
            .producer
            .take()
            .map_or_else(|| self.cluster.producer(&config, Arc::new(NoopWaker)), Ok)?;
        let topic = poll_to_completion(self.timer, REQUEST_TIMEOUT, || {
            resolve(producer.as_mut(), &self.partition.topic)
        })
        .await?;
        let value = serde_json::to_vec(service).map_err(|e| Error::new(ErrorKind::IllegalState, e.to_string()))?;
        producer.send(&ProducerRecord::new(topic, 0, None, Some(&value)))?;
        poll_to_completion(self.timer, REQUEST_TIMEOUT, || match producer.poll_flush()? {
            Step::Done(()) => Ok(()),
            Step::Pending => Err(pending(&format!(
                "a record of {} is not acknowledged",
                self.partition.topic
            ))),
        })
        .await?;
        self.producer = Some(producer);
        self.timer.pause(Duration::ZERO).await;
        Ok(())
    }

    /// Returns the start offsets and high watermarks of those `topics` that exist, by partition.
    pub(super) fn bounds(&mut self, topics: &[String]) -> AttemptResult<Ranges> {
        let partitions = self
            .admin
            .partitions(topics, REQUEST_TIMEOUT)
            .map_err(retry_if_missing)?;
        if partitions.is_empty() {
            return Ok(Vec::new());
        }
        let bounds = self
            .admin
            .offsets(&partitions, Isolation::ReadUncommitted, REQUEST_TIMEOUT)
            .map_err(retry_if_missing)?;
        Ok(partitions
            .into_iter()
            .zip(bounds.into_iter().map(|(first, end)| first..end))
            .collect())
    }

    /// Returns a setting of a topic that may not exist.
    pub(super) fn setting(&mut self, topic: &String, name: &str) -> AttemptResult<Option<String>> {
        match (self.admin).topic_setting(std::slice::from_ref(topic), name, REQUEST_TIMEOUT) {
            Err(error) if error.is_unknown_topic() => Ok(None),
            values => Ok(values?.pop().flatten()),
        }
    }

    /// Passes the records of a topic from the offsets `read_to` on to `visit`, and advances those offsets. Returns
    /// whether retention has deleted some of those records.
    pub(super) async fn read_on(
        &mut self,
        topic: &String,
        read_to: &mut Vec<i64>,
        visit: impl FnMut(i32, RawRecord<'_>),
    ) -> AttemptResult<bool> {
        let (mut ranges, mut has_gap) = (self.bounds(std::slice::from_ref(topic))?, false);
        for ((_, range), next) in ranges.iter_mut().zip(&*read_to) {
            has_gap |= range.start > *next;
            range.start = range.start.max(*next);
        }
        let ends = Vec::from_iter(ranges.iter().map(|(_, range)| range.end));
        self.scan(ranges, visit).await?;
        if ends.len() >= read_to.len() {
            *read_to = ends;
        }
        Ok(has_gap)
    }

    /// Passes the committed records of these ranges to `visit`, each with its partition.
    pub(super) async fn scan(&self, ranges: Ranges, mut visit: impl FnMut(i32, RawRecord<'_>)) -> AttemptResult {
        let mut scan = Scan::new(self.cluster, &self.client, ranges)?;
        let poll = || {
            scan.poll(|partition, record| {
                visit(partition, record);
                true
            })
        };
        // The open transaction of a dead instance ends only with its timeout.
        poll_to_completion(self.timer, 6 * REQUEST_TIMEOUT, poll).await
    }

    pub(super) fn has_members(&self, group: &str) -> AttemptResult<bool> {
        let mut groups = self.cluster.group_admin(&format!("{}-versions", self.client))?;
        Ok(groups
            .members(group, REQUEST_TIMEOUT)?
            .is_some_and(|group| !group.members.is_empty()))
    }
}
