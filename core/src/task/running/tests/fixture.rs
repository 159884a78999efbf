//! Drives one task as a stream thread does, one step at a time. Its topics and transactions are in a `MemoryCluster`.

use std::{collections::BTreeMap, rc::Rc, sync::Arc, time::Duration};

use millstream_memory::MemoryCluster;

use crate::{
    clock::{Now, millis},
    cluster::{
        Cluster, Isolation, StartOffset, TaskId, TopicPartition,
        internal::{
            Consumer, ConsumerConfig, Fetched, GroupIdentity, NoopWaker, Producer, ProducerConfig, ProducerRecord, Step,
        },
    },
    dsl::{
        engine::{OffsetReset, RawRecord},
        internal::{
            GraphOptions, GraphPart, SourceIndex, TaskEnvironment,
            calls::{BoxFuture, CallRuntime, Spawn},
        },
        prelude::{Consumed, StreamsBuilder, Topology},
    },
    state::{
        StateEngine,
        internal::{TaskOptions, TaskState},
    },
    task::{
        Advanced, CommittedInput, KnownRules, Output, Placement, Progress, SourceLog, Task, TaskCollector, TaskLogs,
        TaskParts, TaskStart,
        order::{
            Horizon, Horizons, IdleCheck, InMemory, Stamper,
            version::{self, Entry, EntryKind, Instruction, journal_topic, results_topic},
        },
    },
};

/// Tests give event times relative to this one. The wall clock starts an hour later.
const ORIGIN_MS: i64 = 1_700_000_000_000;
const TIMEOUT: Duration = Duration::from_secs(900);
pub(super) const MAX_DELAY: Duration = Duration::from_secs(1);
pub(super) const LIVE: &str = "live";
pub(super) const FOLLOWER: &str = "follower";

struct NoCalls;

impl Spawn for NoCalls {
    fn spawn(&self, _: BoxFuture<()>) {
        unreachable!("the topology has no async operator")
    }
    fn now(&self) -> Duration {
        Duration::ZERO
    }
    fn sleep_until(&self, _: Duration) -> BoxFuture<()> {
        Box::pin(std::future::pending())
    }
}

fn input() -> TopicPartition {
    TopicPartition::new("in", 0)
}

/// The topics, and a producer of input.
pub(super) struct Site {
    cluster: MemoryCluster,
    producer: Box<dyn Producer>,
    written: i64,
}

impl Site {
    pub(super) fn new() -> Self {
        let cluster = MemoryCluster::new();
        let internal = [LIVE, FOLLOWER].map(|id| [journal_topic(id, "in"), results_topic(id)]);
        for topic in internal.as_flattened().iter().map(String::as_str).chain(["in", "out"]) {
            cluster.create_topic(topic, 1, &[("retention.ms", "-1")]).unwrap();
        }
        let producer = cluster.producer(&ProducerConfig::new("input", None, TIMEOUT), Arc::new(NoopWaker));
        Self {
            producer: producer.unwrap(),
            cluster,
            written: 0,
        }
    }

    /// Writes records with these times. The value of each is its offset.
    pub(super) fn write(&mut self, times: &[i64]) {
        let topic = self.producer.topic("in").unwrap();
        for time in times {
            let value = self.written.to_be_bytes();
            let record = ProducerRecord {
                timestamp: Some(ORIGIN_MS + time),
                ..ProducerRecord::new(topic, 0, Some(b"k"), Some(&value))
            };
            self.producer.send(&record).unwrap();
            self.written += 1;
        }
        while matches!(self.producer.poll_flush().unwrap(), Step::Pending) {}
    }

    fn consumer(&self) -> Box<dyn Consumer> {
        let config = ConsumerConfig::new("reader", Isolation::ReadCommitted);
        self.cluster.consumer(&config, Arc::new(NoopWaker)).unwrap()
    }

    fn read<T>(&self, topic: &str, decode: impl Fn(RawRecord<'_>) -> Option<T>) -> Vec<T> {
        let (mut consumer, partition, mut all) = (self.consumer(), TopicPartition::new(topic, 0), Vec::new());
        consumer.assign(&partition, StartOffset::Earliest).unwrap();
        while let Fetched::Records(batch) = consumer.fetch(&partition, 1_000).unwrap() {
            all.extend((0..batch.len()).filter_map(|n| decode(batch.get(n))));
        }
        all
    }

    /// Returns the input offsets of the committed output.
    pub(super) fn output(&self) -> Vec<i64> {
        self.read("out", |record| {
            Some(i64::from_be_bytes(record.value?.try_into().unwrap()))
        })
    }

    /// Returns the same for the output that a version has withheld as a follower.
    pub(super) fn withheld(&self, id: &str) -> Vec<i64> {
        self.read(&results_topic(id), |record| {
            Some(i64::from_be_bytes(
                version::Withheld::read(record.value?)?.value?.try_into().unwrap(),
            ))
        })
    }

    /// Returns the source offsets in the committed entries of one kind.
    pub(super) fn journal(&self, id: &str, kind: EntryKind) -> Vec<i64> {
        let entry = |stored: RawRecord<'_>| {
            Entry::read(stored)
                .filter(|entry| entry.kind == kind)
                .map(|entry| entry.record.offset)
        };
        self.read(&journal_topic(id, "in"), entry)
    }

    pub(super) fn journal_end(&self, id: &str) -> i64 {
        self.read(&journal_topic(id, "in"), |stored| Some(stored.offset + 1))
            .pop()
            .unwrap_or(0)
    }

    /// Opens a task that copies the input to the output, sorted within `bound_ms`.
    pub(super) fn open(&self, id: &'static str, bound_ms: u64) -> Driven {
        let builder = StreamsBuilder::exact();
        let source = Consumed::<String, i64>::topic("in").sort_within(Duration::from_millis(bound_ms));
        builder.stream(source).to("out");
        let (cluster, config) = (self.cluster.clone(), ProducerConfig::new(id, Some(id), TIMEOUT));
        let factory = Box::new(move || cluster.producer(&config, Arc::new(NoopWaker)));
        let output = Output::new(
            factory,
            true,
            Box::new(|| true),
            KnownRules::new(Box::new(|_| Ok(None)), Vec::new()),
        );
        let mut driven = Driven {
            id,
            topology: builder.build().unwrap(),
            output: Rc::new(output.unwrap()),
            task: None,
            consumer: self.consumer(),
            committed: None,
            instruction: None,
            horizons: Horizons::default(),
            elapsed: Duration::ZERO,
        };
        driven.restart();
        driven
    }
}

/// A task, and what outlasts its restarts.
pub(super) struct Driven {
    id: &'static str,
    topology: Topology,
    output: Rc<Output>,
    task: Option<Task>,
    consumer: Box<dyn Consumer>,
    committed: Option<(i64, String)>,
    instruction: Option<Arc<Instruction>>,
    horizons: Horizons,
    elapsed: Duration,
}

impl Driven {
    fn now(&self) -> Now {
        Now {
            elapsed: self.elapsed,
            wall_ms: ORIGIN_MS + 3_600_000 + millis(self.elapsed),
        }
    }

    pub(super) fn task(&mut self) -> &mut Task {
        self.task.as_mut().unwrap()
    }

    /// Aborts the transaction, and opens the task from its last commit.
    pub(super) fn restart(&mut self) {
        if let Some(task) = self.task.take() {
            task.unassign_journals(self.consumer.as_mut());
            self.consumer.unassign(&input());
        }
        self.output.renew().unwrap();
        while matches!(self.output.poll_init_transactions().unwrap(), Step::Pending) {}
        let (id, topology, wall_ms) = (TaskId::new(0, 0), &self.topology, self.now().wall_ms);
        self.output.wall_ms.set(wall_ms);
        let collector = TaskCollector::new(
            self.output.clone(),
            id,
            vec!["out".into()],
            Vec::new(),
            Stamper::new(topology, id),
        );
        let (collector, database) = (
            Rc::new(collector),
            StateEngine::in_memory().open_task("0_0", &[]).unwrap(),
        );
        let options = TaskOptions {
            cache_bytes: 0,
            row_cache_bytes: 0,
            globals: None,
        };
        let environment = TaskEnvironment {
            application_id: self.id.into(),
            task_id: "0_0".into(),
            partition: 0,
            collector: collector.clone(),
            state: TaskState::with(database, collector.clone(), options),
            handlers: Arc::default(),
            wall_clock_ms: wall_ms,
        };
        let graph = topology
            .plan()
            .instantiate(environment, GraphOptions::standalone(GraphPart::Task(0)));
        let (partition, source, committed) = (input(), SourceIndex(0), self.committed.clone());
        let parts = TaskParts {
            id,
            graph: graph.unwrap(),
            inputs: vec![CommittedInput {
                partition,
                source,
                committed,
                reset: OffsetReset::Earliest,
                since: None,
            }],
            source_changelogs: Vec::new(),
            logged: Vec::new(),
            max_task_idle: None,
            placement: Placement::default(),
        };
        let mut task = Task::open(parts).unwrap();
        let start = TaskStart {
            topology,
            collector: &collector,
            logs: (TaskLogs::default(), vec![SourceLog::default()]),
            history_ends: &BTreeMap::new(),
            evidence: (None, Vec::new()),
            calls: (&CallRuntime::new(Arc::new(NoCalls)), Arc::new(|| ())),
            exactly_once: true,
            rewind_to: None,
            store: Rc::new(InMemory),
            instruction: self.instruction.clone(),
            wall_ms,
        };
        task.start(start).unwrap();
        task.assign(0, self.consumer.as_mut()).unwrap();
        self.task = Some(task);
    }

    /// Gives the version its role since a generation, and a step of the next one. A follower has the ID of the followed
    /// version, and its start in that journal.
    pub(super) fn instruct(&mut self, (role_since, follows): (i64, Option<(&str, i64)>), step: version::Step) {
        let instruction = Arc::new(Instruction {
            application_id: self.id.to_owned(),
            generation: role_since + i64::from(!matches!(step, version::Step::Run)),
            role_since,
            follows: follows.map(|(id, start)| (id.to_owned(), [("in".to_owned(), vec![start])].into())),
            step,
            ..Instruction::default()
        });
        self.task().instruct(&instruction, false).unwrap();
        self.instruction = Some(instruction);
    }

    /// Returns the step of a promotion that stops at this time.
    pub(super) fn drain(id: i64, time: i64) -> version::Step {
        version::Step::Drain {
            id,
            clock: ORIGIN_MS + time,
            remains: None,
        }
    }

    /// Fetches one batch.
    pub(super) fn fetch(&mut self, max: usize) {
        let (task, consumer) = (self.task.as_mut().unwrap(), self.consumer.as_mut());
        if task.fetch_journal(0, consumer, max, self.elapsed).unwrap().is_none() && task.wanting(0, max).is_some() {
            match consumer.fetch(&input(), max).unwrap() {
                Fetched::Records(records) => assert_eq!(task.add_records(0, records).unwrap(), None),
                Fetched::End { position } => task.reached_end(0, position),
                Fetched::Nothing => {}
            }
        }
    }

    pub(super) fn process(&mut self, max: usize) -> usize {
        let now = self.elapsed;
        self.task().process(max, now, |_| true).unwrap().0
    }

    /// Applies the horizon and the instruction.
    pub(super) fn advance(&mut self) -> Advanced {
        let (now, task) = (self.now(), self.task.as_mut().unwrap());
        let progress = Progress {
            horizons: &self.horizons,
            reports: None,
            markers: None,
            buffer: usize::MAX,
        };
        let advanced = task.advance(&progress, self.consumer.as_mut(), now).unwrap();
        if let Some(instruction) = &self.instruction {
            task.instruct(instruction, true).unwrap();
        }
        advanced
    }

    /// Lets time pass. Then all input up to the event time `time` is said to be below the offset `end`.
    pub(super) fn horizon_after(&mut self, wait: Duration, time: i64, end: i64) {
        self.elapsed += wait;
        self.horizons.common = Horizon {
            time: ORIGIN_MS + time,
            ends: [(input(), end)].into(),
            ..Horizon::default()
        };
        self.horizons.check = IdleCheck {
            looked_up_at: self.elapsed,
            max_delay: MAX_DELAY,
            awaits_unsorted: true,
            has_input_ended: false,
        };
    }

    pub(super) fn commit(&mut self) {
        let task = self.task.as_mut().unwrap();
        task.flush_caches().unwrap();
        if let Some(offset) = task.offsets_to_commit(true).pop() {
            self.committed = Some((offset.offset, offset.metadata));
        }
        self.output.ensure_begun().unwrap();
        while matches!(
            self.output
                .poll_commit(&[], &GroupIdentity::non_member(self.id))
                .unwrap(),
            Step::Pending
        ) {}
        task.committed(Vec::new()).unwrap();
    }

    /// Does all that is possible without the passing of time, and commits.
    pub(super) fn settle(&mut self) {
        for _ in 0..8 {
            self.fetch(1_000);
            self.process(usize::MAX);
            self.advance();
        }
        self.commit();
    }
}
