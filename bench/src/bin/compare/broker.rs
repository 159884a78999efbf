//! Starts the benchmark's broker, writes the input topics, and measures an application's lag and bytes written.
use std::{
    collections::{BTreeMap, HashMap},
    fs,
    sync::Arc,
    thread,
    time::{Duration, Instant, UNIX_EPOCH},
};

use millstream::{
    cluster::{Admin, Cluster, Isolation, TopicPartition},
    internal::cluster::{GroupClient, GroupRequest, GroupResponse, Waker},
    prelude::*,
};
use millstream_bench::broker::{create_topic, with_quick_assignment};
use millstream_test_broker::{JvmCluster, ServerConfig, free_ports};

use crate::{
    engine::Job,
    input::{Data, HOUR},
    relay::Relay,
};

pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);
/// How many times a second live input is sent.
const LIVE_REQUESTS: u32 = 100;

#[derive(Clone)]
pub(crate) struct Input {
    pub(crate) topic: String,
    pub(crate) records: u64,
    /// Uncompressed size of the values.
    pub(crate) bytes: u64,
}

pub(crate) struct Broker {
    admin: Box<dyn Admin>,
    pub(crate) cluster: KafkaCluster,
    server: Arc<JvmCluster>,
    relay: Arc<Relay>,
    /// The partition count of new topics.
    pub(crate) partitions: i32,
    start_ms: u64,
    shared: HashMap<(Data, u64, &'static str, i32), Input>,
}

/// An application's group, and the partitions that it reads.
pub(crate) struct Group(Box<dyn GroupClient>, Vec<TopicPartition>);

pub(crate) struct ThreadWaker(thread::Thread);

impl ThreadWaker {
    pub(crate) fn current() -> Self {
        Self(thread::current())
    }
}

impl Waker for ThreadWaker {
    fn wake(&self) {
        self.0.unpark();
    }
}

impl Broker {
    pub(crate) fn start(
        partitions: u16,
        brokers: usize,
        adjust: impl FnOnce(ServerConfig) -> ServerConfig,
    ) -> Result<Self, BoxError> {
        let relayed = free_ports(1)?[0];
        let relay = Relay::start(relayed)?;
        let mut config = with_quick_assignment(brokers)
            // Keep the JIT compiler threads alive, because the CPU time of a thread cannot be read after it exits.
            .jvm_option("-XX:-UseDynamicNumberOfCompilerThreads".to_owned())
            // Prevent compaction, because `topic_bytes_of` uses the log size as the number of bytes written.
            .property("log.cleaner.min.compaction.lag.ms", 240 * HOUR)
            .property("log.segment.delete.delay.ms", 100)
            .property("log.initial.task.delay.ms", 0);
        if brokers == 1 {
            config = config.second_listener(relayed, relay.port);
        }
        let server = JvmCluster::start(&adjust(config))?;
        let cluster = KafkaCluster::connect(&server.bootstrap(), &[])?;
        Ok(Self {
            admin: cluster.admin("compare")?,
            cluster,
            server: server.into(),
            relay: relay.into(),
            partitions: partitions.into(),
            // Recent enough for the retention of changelogs, and early enough that no input is in the future.
            start_ms: (UNIX_EPOCH.elapsed()?.as_secs() / 3_600 - 16) * HOUR,
            shared: HashMap::new(),
        })
    }

    /// Returns a handle for another thread, which knows the inputs that have been written so far.
    pub(crate) fn share(&self) -> Result<Self, BoxError> {
        Ok(Self {
            admin: self.cluster.admin("compare")?,
            cluster: self.cluster.clone(),
            server: self.server.clone(),
            relay: self.relay.clone(),
            shared: self.shared.clone(),
            ..*self
        })
    }

    pub(crate) fn bootstrap(&self, round_trip_ms: Option<u16>) -> String {
        round_trip_ms.map_or_else(|| self.server.bootstrap(), |ms| self.relay.with_round_trip(ms))
    }

    pub(crate) fn pids(&self) -> Vec<u32> {
        self.server.pids()
    }

    /// Returns the number of requests so far on connections through the relay.
    pub(crate) fn relayed_requests(&self) -> u64 {
        self.relay.requests()
    }

    pub(crate) fn create(&mut self, topic: &str, has_broker_time: bool) -> Result<(), BoxError> {
        let kind = if has_broker_time { "LogAppendTime" } else { "CreateTime" };
        create_topic(
            self.admin.as_mut(),
            topic,
            self.partitions,
            &[("message.timestamp.type", kind)],
        )
    }

    /// Returns a topic with this data, which is written on first use.
    pub(crate) fn input(&mut self, data: Data, records: u64, compression: &'static str) -> Result<Input, BoxError> {
        let key = (data, records, compression, self.partitions);
        if let Some(input) = self.shared.get(&key) {
            return Ok(input.clone());
        }
        // The name is unique, so that a retry after a failed write does not reuse the half-written topic.
        let topic = format!("input-{}", UNIX_EPOCH.elapsed()?.as_micros());
        self.create(&topic, data == Data::Random)?;
        let input = self.write(topic, (data, records), compression, None)?;
        self.shared.insert(key, input.clone());
        Ok(input)
    }

    /// Writes as fast as possible, or `rate` records a second.
    pub(crate) fn write(
        &self,
        topic: String,
        (data, records): (Data, u64),
        compression: &str,
        rate: Option<u32>,
    ) -> Result<Input, BoxError> {
        let properties = [
            ("compression.type", compression),
            ("batch.size", "65536"),
            ("linger.ms", "1000"),
        ];
        let cluster = KafkaCluster::connect(
            &self.bootstrap(None),
            &properties.map(|(k, v)| (k.to_owned(), v.to_owned())),
        )?;
        let mut writer = cluster.writer::<Option<i64>, Vec<u8>>(&topic, <Option<i64>>::default_serde(), BytesSerde)?;
        let (start, mut bytes) = (Instant::now(), 0);
        for (n, record) in (0_u32..).zip(data.generate(records, self.start_ms)) {
            if let Some(rate) = rate.filter(|rate| n.is_multiple_of(rate.div_ceil(LIVE_REQUESTS))) {
                writer.flush()?;
                thread::sleep((seconds(n.into()) / rate).saturating_sub(start.elapsed()));
            }
            let (key, value, time) = record?;
            bytes += value.len() as u64;
            let key = (data != Data::Random).then_some(key.cast_signed());
            writer.send_at(key, value, time.cast_signed())?;
        }
        writer.flush()?;
        Ok(Input { topic, records, bytes })
    }

    fn topics_of(&mut self, job: &Job) -> Result<Vec<String>, BoxError> {
        let mut topics = self.admin.topics(TIMEOUT)?;
        topics.retain(|topic| topic.starts_with(&job.id));
        Ok(topics)
    }

    pub(crate) fn group(&mut self, job: &Job) -> Result<Group, BoxError> {
        let mut topics = self.topics_of(job)?;
        // The group commits no offsets for these.
        topics.retain(|topic| !topic.ends_with("-changelog") && !topic.contains("-millstream-"));
        // Markers keep the lag of an ordered topic above zero. The command `finish` waits for its records.
        topics.retain(|topic| !topic.contains("-ordered-"));
        topics.retain(|topic| *topic != job.output && !job.inputs.contains(topic));
        topics.extend(job.inputs.iter().cloned());
        let client = self
            .cluster
            .group("compare", &job.id, Arc::new(ThreadWaker::current()))?;
        Ok(Group(client, self.admin.partitions(&topics, TIMEOUT)?))
    }

    /// Counts the uncommitted offsets in input and repartition topics.
    pub(crate) fn lag(&mut self, group: &mut Group) -> Result<i64, BoxError> {
        // Read the committed offsets first, so that the end offsets include all output of the committed records.
        let committed = group.committed()?;
        let bounds = self.admin.offsets(&group.1, Isolation::ReadUncommitted, TIMEOUT)?;
        let lags = group
            .1
            .iter()
            .zip(bounds)
            .map(|(partition, (_, end))| end - committed.get(partition).unwrap_or(&0));
        Ok(lags.sum())
    }

    /// Describes the committed records in the job's changelogs and repartition topics, per input record.
    pub(crate) fn internal_records(&mut self, job: &Job, input: u64) -> Result<String, BoxError> {
        let (mut topics, mut counts) = (self.topics_of(job)?, BTreeMap::<&str, f64>::new());
        topics.retain(|topic| topic.ends_with("-changelog") || topic.ends_with("-repartition"));
        for topic in &topics {
            let raw = <Option<Vec<u8>>>::default_serde;
            for (_, value) in self
                .cluster
                .read::<Option<Vec<u8>>, Option<Vec<u8>>>(topic, raw(), raw())?
            {
                let name = if millstream::internal::is_marker(value.as_deref()) {
                    "markers"
                } else {
                    &topic[job.id.len() + 1..]
                };
                *counts.entry(name).or_default() += 1.0 / input as f64;
            }
        }
        let parts = Vec::from_iter(counts.iter().map(|(name, count)| format!("{name} {count:.2}")));
        Ok(format!(
            "; {:.2} internal records each ({})",
            counts.values().sum::<f64>(),
            parts.join(", ")
        ))
    }

    /// Sums the log sizes of the job's own topics.
    pub(crate) fn topic_bytes_of(&mut self, job: &Job) -> Result<u64, BoxError> {
        let mut bytes = 0;
        for directory in self.server.log_dirs(0)? {
            for partition in fs::read_dir(directory)? {
                let partition = partition?;
                if partition.file_name().to_string_lossy().starts_with(&job.id) {
                    for file in fs::read_dir(partition.path())? {
                        let path = file?.path();
                        if path.extension().is_some_and(|extension| extension == "log") {
                            bytes += path.metadata()?.len();
                        }
                    }
                }
            }
        }
        Ok(bytes)
    }

    /// Waits until the markers of the last transaction have reached all partitions of the output.
    pub(crate) fn wait_for_markers(&mut self, job: &Job) -> Result<(), BoxError> {
        let partitions = self.admin.partitions(std::slice::from_ref(&job.output), TIMEOUT)?;
        let mut ends = |isolation| self.admin.offsets(&partitions, isolation, TIMEOUT);
        let start = Instant::now();
        while ends(Isolation::ReadCommitted)? != ends(Isolation::ReadUncommitted)? {
            if start.elapsed() > TIMEOUT {
                return Err("the output topic still has an open transaction".into());
            }
            thread::sleep(millis(10));
        }
        Ok(())
    }

    pub(crate) fn delete_topics_of(&mut self, job: &Job) -> Result<(), BoxError> {
        let topics = self.topics_of(job)?;
        Ok(self.admin.delete_topics(&topics, TIMEOUT)?)
    }
}

impl Group {
    fn committed(&mut self) -> Result<BTreeMap<TopicPartition, i64>, BoxError> {
        let request = self.0.send(GroupRequest::FetchOffsets {
            identity: None,
            partitions: self.1.clone(),
            require_stable: false,
        });
        // The loop ends, because the client completes every request with a response or a timeout error.
        loop {
            match self.0.poll() {
                Some((id, response)) if id == request => {
                    let GroupResponse::FetchOffsets(offsets) = response? else {
                        return Err("unexpected response to a request for offsets".into());
                    };
                    return Ok(offsets.into_iter().map(|o| (o.partition, o.offset.max(0))).collect());
                }
                _ => thread::park_timeout(millis(20)),
            }
        }
    }
}
