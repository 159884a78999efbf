//! Lays out a replay: its topics, their partitions, the tasks, and the order in which lanes run.
//!
//! A *lane* is a set of inputs of one sub-topology that are processed together in event-time order. A *round* is a run
//! of input rows that passes through all lanes before the next round starts.
use std::{collections::BTreeMap, ops::Range, sync::Arc};

use rustc_hash::FxHashMap;

use super::{
    codec::unknown_topic,
    overtaking::{RoundSharing, round_sharing_by_lane},
};
use crate::{
    StreamsConfig,
    cluster::{TaskId, internal::layout},
    dsl::{
        engine::TopicRef,
        internal::{SourceIndex, lane_steps},
        topology::{Subtopology, Topology},
    },
    error::{Error, ErrorKind, Result},
    runtime::shared::{patterns::Patterns, topology::describe},
};

/// The sort key of a row (its stamp) has 16 bits for the partition number.
const MAX_PARTITIONS: i32 = u16::MAX as i32;

/// The partition counts of the topics that the topology does not create.
#[derive(Clone)]
pub(super) struct Partitions {
    pub(super) default: i32,
    pub(super) of_topic: BTreeMap<Arc<str>, i32>,
}

impl Partitions {
    pub(super) fn count_for(&self, topic: &str) -> i32 {
        self.of_topic.get(topic).copied().unwrap_or(self.default)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reader {
    Lane(usize),
    Global,
}

pub(super) struct Topic {
    pub(super) name: Arc<str>,
    pub(super) partitions: i32,
    /// The lane or the global stores that read the topic, and the source that declares it.
    pub(super) reader: Option<(Reader, TopicRef)>,
    /// The index of the topic's `Output`, in the order in which the outputs were added.
    pub(super) output: Option<usize>,
    /// The restriction on which rows may share a round with the topic's input rows.
    pub(super) round_sharing: RoundSharing,
}

pub(super) struct Lane {
    pub(super) subtopology: u32,
    /// The range of `Plan::tasks` that belongs to the lane's sub-topology, in partition order.
    pub(super) tasks: Range<usize>,
}

pub(super) struct Plan {
    pub(super) topology: Topology,
    pub(super) application_id: Arc<str>,
    pub(super) partitions: Partitions,
    /// All topics. The source topics come first, in the order that breaks ties.
    pub(super) topics: Vec<Topic>,
    by_name: FxHashMap<Arc<str>, usize>,
    /// The lanes of `Topology::order_plan`, followed by one lane for each sub-topology that is not in that plan.
    pub(super) lanes: Vec<Lane>,
    pub(super) tasks: Vec<TaskId>,
    /// Each step is a group of lanes that can run in parallel. Upstream steps come first.
    pub(super) steps: Vec<Vec<usize>>,
    /// Whether records flow back to a task or a global store that they have already passed through. If so, each round
    /// is limited to one input row, which is the only way to keep the records in order.
    pub(super) has_cycle: bool,
}

impl Plan {
    pub(super) fn new(
        topology: &Topology,
        application_id: Arc<str>,
        partitions: Partitions,
        inputs: &[Arc<str>],
        outputs: &[Arc<str>],
    ) -> Result<Self> {
        let ordered = topology.plan().order_plan().lanes.iter();
        let mut plan = Self {
            topology: topology.clone(),
            application_id,
            partitions,
            topics: Vec::new(),
            by_name: FxHashMap::default(),
            lanes: ordered.map(|lane| Lane::for_subtopology(lane.subtopology)).collect(),
            tasks: Vec::new(),
            steps: Vec::new(),
            has_cycle: false,
        };
        let patterns = Patterns::new(topology, &plan.application_id)?;
        plan.add_sources(&patterns, inputs)?;
        for sink in topology.subtopologies().iter().flat_map(|part| &part.sinks) {
            plan.add_topic(&sink.full_name(&plan.application_id));
        }
        for (index, name) in outputs.iter().enumerate() {
            if plan.add_topic(name).output.replace(index).is_some() {
                return Err(invalid(
                    format!("the topic `{name}` has two outputs"),
                    "give each topic one output",
                ));
            }
        }
        plan.check_partitions()?;
        plan.add_tasks(&patterns)?;
        plan.order_lanes();
        Ok(plan)
    }

    #[inline]
    pub(super) fn topic(&self, name: &str) -> Option<usize> {
        self.by_name.get(name).copied()
    }

    pub(super) fn subtopology(&self, id: u32) -> Option<&Subtopology> {
        self.topology.subtopologies().iter().find(|part| part.id == id)
    }

    /// Returns the inputs of a task, each as (index in `topics`, index in `lanes`, source node).
    pub(super) fn inputs_of(&self, task: TaskId) -> Vec<(usize, usize, SourceIndex)> {
        let sources = self.subtopology(task.subtopology).map_or(&[][..], |part| &part.sources);
        let input = |(index, topic): (usize, &Topic)| match &topic.reader {
            Some((Reader::Lane(lane), declared)) if task.partition < topic.partitions => {
                let source = sources.iter().position(|source| source == declared)?;
                Some((index, *lane, SourceIndex(source as u32)))
            }
            _ => None,
        };
        let mut inputs = Vec::from_iter(self.topics.iter().enumerate().filter_map(input));
        inputs.sort_by_key(|(.., source)| {
            self.topology
                .plan()
                .order_plan()
                .position_in_lane(&sources[source.0 as usize])
        });
        inputs
    }

    fn add_topic(&mut self, name: &str) -> &mut Topic {
        let index = *self.by_name.entry(name.into()).or_insert(self.topics.len());
        if index == self.topics.len() {
            self.topics.push(Topic {
                name: name.into(),
                partitions: self.partitions.count_for(name),
                reader: None,
                output: None,
                round_sharing: RoundSharing::Anywhere,
            });
        }
        &mut self.topics[index]
    }

    fn add_sources(&mut self, patterns: &Patterns, inputs: &[Arc<str>]) -> Result<()> {
        if let Some((_, name)) = inputs.iter().enumerate().find(|(n, name)| inputs[..*n].contains(name)) {
            return Err(invalid(
                format!("the topic `{name}` has two inputs"),
                "read all its files with one input",
            ));
        }
        let (topology, id) = (self.topology.clone(), self.application_id.clone());
        let sinks = topology.subtopologies().iter().flat_map(|part| &part.sinks);
        let mut topics_with_data: Vec<String> = sinks.map(|sink| sink.full_name(&id)).collect();
        topics_with_data.extend(inputs.iter().map(|name| name.to_string()));
        topics_with_data.sort();
        for source in topology.plan().source_topics() {
            let belongs_to_source = |name: &&String| match patterns.matching_source(name) {
                Some((part, SourceIndex(n))) => self
                    .subtopology(part)
                    .is_some_and(|p| p.sources[n as usize] == source.topic),
                None => !source.topic.is_pattern() && **name == source.topic.full_name(&id),
            };
            let names: Vec<&String> = topics_with_data.iter().filter(belongs_to_source).collect();
            if names.is_empty() {
                let message = format!("the topology reads `{}`, which has no input", source.topic.name());
                return Err(invalid(
                    message,
                    "add an input for it, if necessary an empty MemoryInput",
                ));
            }
            let reader = source
                .subtopology
                .map_or(Reader::Global, |part| Reader::Lane(self.lane(part, &source.topic)));
            for name in names {
                self.add_topic(name).reader = Some((reader, source.topic.clone()));
            }
        }
        Ok(())
    }

    fn lane(&mut self, subtopology: u32, topic: &TopicRef) -> usize {
        let own = self.lanes.iter().position(|lane| lane.subtopology == subtopology);
        self.topology
            .plan()
            .order_plan()
            .lane_of(topic)
            .or(own)
            .unwrap_or_else(|| {
                self.lanes.push(Lane::for_subtopology(subtopology));
                self.lanes.len() - 1
            })
    }

    fn check_partitions(&self) -> Result<()> {
        let Partitions { default, of_topic } = &self.partitions;
        if let Some(count) = of_topic
            .values()
            .chain([default])
            .find(|n| !(1..=MAX_PARTITIONS).contains(*n))
        {
            return Err(invalid(
                format!("a topic cannot have {count} partitions"),
                "choose from 1 to 65,535",
            ));
        }
        let is_external = |topic: &&Topic| !matches!(topic.reader, Some((_, TopicRef::Internal(_))));
        let names = || self.topics.iter().filter(is_external).map(|topic| &*topic.name);
        match of_topic.keys().find(|name| !names().any(|known| known == &***name)) {
            Some(name) if !self.topology.has_dynamic_sinks() => Err(unknown_topic(name, "read or write", names())),
            _ => Ok(()),
        }
    }

    /// Creates the tasks. The partition counts of repartition topics are derived in the same way as on a broker.
    fn add_tasks(&mut self, patterns: &Patterns) -> Result<()> {
        let read = self
            .topics
            .iter()
            .filter(|topic| matches!(topic.reader, Some((_, TopicRef::Pattern(_)))));
        let matched: Vec<String> = read.map(|topic| topic.name.to_string()).collect();
        let description = describe(&self.topology, &StreamsConfig::new(&*self.application_id));
        let description = patterns.with_matching_topics(&description, &matched);
        let external = |name: &str| {
            let topic = &self.topics[self.topic(name)?];
            (!matches!(topic.reader, Some((_, TopicRef::Internal(_))))).then_some(topic.partitions)
        };
        // `configure` returns tasks only if the internal topics exist. The first call finds their partition counts.
        let created = layout::configure(&description, external).missing;
        let internal = |name: &str| Some(created.iter().find(|topic| topic.name == name)?.partitions);
        let layout = layout::configure(&description, |name| external(name).or_else(|| internal(name)));
        if let Some((_, problem)) = layout.status {
            return Err(Error::new(ErrorKind::IncorrectlyPartitioned, problem));
        }
        for topic in &mut self.topics {
            topic.partitions = layout.internal.get(&*topic.name).copied().unwrap_or(topic.partitions);
        }
        self.tasks = layout.tasks;
        for lane in &mut self.lanes {
            let start = self.tasks.partition_point(|task| task.subtopology < lane.subtopology);
            lane.tasks = start..self.tasks.partition_point(|task| task.subtopology <= lane.subtopology);
        }
        Ok(())
    }

    /// Returns the lanes that write to a topic. The flag is true if the edge is part of the acyclic `order_plan`.
    fn writers(&self, topic: &Topic) -> Vec<(usize, bool)> {
        let declared = topic.reader.iter().map(|(_, declared)| declared);
        let planned = declared.flat_map(|topic| self.topology.plan().order_plan().writers_of(topic));
        let planned: Vec<_> = planned
            .flat_map(|(_, writer)| &writer.lanes)
            .map(|lane| (*lane, true))
            .collect();
        if !planned.is_empty() {
            return planned;
        }
        let is_topic = |sink: &TopicRef| sink.full_name(&self.application_id) == *topic.name;
        let writes = |lane: &usize| {
            let part = self.subtopology(self.lanes[*lane].subtopology);
            part.is_some_and(|part| part.sinks.iter().any(is_topic))
        };
        (0..self.lanes.len()).filter(writes).map(|lane| (lane, false)).collect()
    }

    fn order_lanes(&mut self) {
        let mut upstream = vec![Vec::new(); self.lanes.len()];
        for topic in &self.topics {
            match topic.reader {
                Some((Reader::Lane(lane), _)) => upstream[lane].extend(self.writers(topic)),
                Some((Reader::Global, _)) => self.has_cycle |= !self.writers(topic).is_empty(),
                None => {}
            }
        }
        let (steps, has_cycle) = lane_steps(&upstream);
        self.steps = steps;
        self.has_cycle |= has_cycle;
        self.plan_round_sharing(&upstream);
    }

    fn plan_round_sharing(&mut self, upstream: &[Vec<(usize, bool)>]) {
        let lanes = self
            .steps
            .iter()
            .flatten()
            .map(|lane| (*lane, self.lanes[*lane].subtopology));
        let upstream = upstream
            .iter()
            .map(|edges| edges.iter().map(|(from, _)| *from).collect());
        let Some(sharing) = round_sharing_by_lane(&self.topology, &Vec::from_iter(lanes), &Vec::from_iter(upstream))
        else {
            self.has_cycle = true;
            return;
        };
        for topic in &mut self.topics {
            if let Some((Reader::Lane(lane), _)) = topic.reader {
                topic.round_sharing = sharing[lane];
            }
        }
    }
}

impl Lane {
    fn for_subtopology(subtopology: u32) -> Self {
        Self {
            subtopology,
            tasks: 0..0,
        }
    }
}

pub(super) fn invalid(message: String, advice: &'static str) -> Error {
    Error::new(ErrorKind::Configuration, message).advised(advice)
}
