//! The reference interpreter (`Model`). It processes one record at a time, keeps state in lists, and optimises nothing.
mod foreign;
mod graph;
mod graph_joins;
mod join;
mod lookup;
mod process;
mod queue;
mod sliding;
mod suppress;
mod table;
mod windows;

use std::collections::{BTreeMap, VecDeque};

use super::{
    Outcome, Output,
    plan::{Event, Fold, Key, Mapping, Plan, Text, passes},
};
use queue::TimeHeap;
use windows::Input;

/// A stream record or a table update.
#[derive(Clone, Debug, Default)]
struct Message {
    key: Text,
    new: Text,
    /// For an update, the previous value, if a downstream operator needs it.
    old: Text,
    time: i64,
    header: Text,
    /// Whether this is an out-of-order update of a versioned table, which does not change the latest version.
    outdated: bool,
    /// For an update of a windowed table, the key and window of its row.
    window: Option<windows::WindowedKey>,
    /// A message between the two sides of a foreign-key join.
    payload: Option<foreign::Payload>,
}
impl Message {
    fn with_key(&self, key: Text) -> Self {
        Self { key, ..self.clone() }
    }
    fn with_value(&self, new: Text) -> Self {
        Self { new, ..self.clone() }
    }
}

/// The operation of a node. The numbers are indexes into the lists of [`Model`].
#[derive(Clone, Debug)]
enum Operation {
    Pass,
    TableToStream,
    Filter {
        letter: char,
        keep: bool,
    },
    /// Branches, tried in order. The last one is the default.
    Split {
        letter: char,
        first: usize,
        rest: usize,
    },
    Map(Mapping),
    FlatMapValues,
    OnlyKeys,
    OnlyValues,
    SelectKey(Key),
    FlatMap(Key),
    Write(String),
    /// Writes to a repartition topic.
    Send {
        topic: usize,
        keep_null_keys: bool,
    },
    Process(usize),
    Global(usize),
    Table(usize),
    Aggregate {
        table: usize,
        fold: Fold,
        input: Input,
    },
    /// `clock` selects the stream time of this input of the aggregation.
    Windows {
        windows: usize,
        clock: usize,
        input: Input,
    },
    Suppress(usize),
    Group {
        by: Key,
        topic: usize,
        base: usize,
    },
    FoldGroup(usize),
    JoinTable {
        table: usize,
        left: bool,
        waiting: Option<usize>,
    },
    JoinGlobal {
        global: usize,
        by: Key,
        left: bool,
    },
    JoinStream {
        join: usize,
        left: bool,
    },
    JoinRows {
        table: usize,
        left: bool,
    },
    Subscribe(usize),
    StoreSubscription(usize),
    NotifySubscribers(usize),
    Respond(usize),
}

#[derive(Debug)]
struct Node {
    operation: Operation,
    children: Vec<usize>,
}

#[derive(Debug)]
struct Topic {
    /// The node that receives its records.
    source: usize,
    waiting: VecDeque<Message>,
    /// Whether this is the topic of a global table, whose records are processed immediately and do not advance stream
    /// time.
    global: bool,
}

/// The whole state of the interpreter: the nodes, the topics, and the state of each operator.
#[derive(Default)]
struct Model {
    nodes: Vec<Node>,
    topics: Vec<Topic>,
    heads: TimeHeap,
    tables: Vec<table::Table>,
    globals: Vec<BTreeMap<Text, String>>,
    joins: Vec<join::Join>,
    foreign: Vec<foreign::ForeignJoin>,
    windows: Vec<windows::Windows>,
    /// The stream time of each operator.
    clocks: Vec<i64>,
    buffers: Vec<suppress::Buffer>,
    waiting: Vec<lookup::GraceBuffer>,
    processors: Vec<process::CountingProcessor>,
    stream_schedules: process::Schedules,
    wall_schedules: process::Schedules,
    stream_time: i64,
    wall_clock: i64,
    /// The records written to repartition topics while the current record is processed.
    sent: Vec<(usize, Message)>,
    outputs: BTreeMap<String, Vec<Output>>,
    dropped: u64,
}

impl Model {
    fn forward(&mut self, node: usize, message: &Message) {
        for child in self.nodes[node].children.clone() {
            self.receive(child, message);
        }
    }
    fn forward_all(&mut self, node: usize, messages: &[Message]) {
        for message in messages {
            self.forward(node, message);
        }
    }

    fn receive(&mut self, node: usize, m: &Message) {
        let (key, value) = (&m.key, &m.new);
        match self.nodes[node].operation.clone() {
            Operation::Pass => self.forward(node, m),
            Operation::TableToStream => self.forward(
                node,
                &Message {
                    old: None,
                    outdated: false,
                    window: None,
                    ..m.clone()
                },
            ),
            Operation::Filter { letter, keep } => self.forward_if(passes(letter, value) == keep, node, m),
            Operation::OnlyKeys => self.forward_if(key.is_some(), node, m),
            Operation::OnlyValues => self.forward_if(value.is_some(), node, m),
            Operation::Split { letter, first, rest } => {
                self.receive(if passes(letter, value) { first } else { rest }, m)
            }
            Operation::Map(by) => self.forward(node, &m.with_value(by.apply(value))),
            Operation::FlatMapValues => self.forward_all(node, &[m.clone(), m.with_value(None)]),
            Operation::SelectKey(by) => self.forward(node, &m.with_key(by.select(key, value))),
            Operation::FlatMap(by) => {
                self.forward_all(node, &[m.with_key(by.select(key, value)), m.with_value(key.clone())]);
            }
            Operation::Write(topic) => {
                let output = (key.clone(), value.clone(), m.time, m.header.clone());
                self.outputs.entry(topic).or_default().push(output);
            }
            Operation::Send { topic, keep_null_keys } => {
                if key.is_some() || keep_null_keys {
                    self.sent.push((topic, m.clone()));
                }
            }
            Operation::Process(processor) => self.count(node, processor, m),
            Operation::Global(global) => self.set_global(global, m),
            Operation::Table(table) => self.update(node, table, m),
            Operation::Aggregate { table, fold, input } => self.aggregate(node, table, (fold, input), m),
            Operation::Windows { windows, clock, input } => self.add_to_windows(node, windows, clock, input, m),
            Operation::Suppress(buffer) => self.suppress(node, buffer, m),
            Operation::Group { by, topic, base } => self.group(by, topic, base, m),
            Operation::FoldGroup(table) => self.fold_group(node, table, m),
            Operation::JoinTable { table, left, waiting } => self.join_table(node, table, left, waiting, m),
            Operation::JoinGlobal { global, by, left } => self.join_global(node, global, by, left, m),
            Operation::JoinStream { join, left } => self.join_stream(join, left, m),
            Operation::JoinRows { table, left } => self.join_rows(table, left, m),
            Operation::Subscribe(join) => self.subscribe(join, m),
            Operation::StoreSubscription(join) => self.store_subscription(join, m),
            Operation::NotifySubscribers(join) => self.notify_subscribers(join, m),
            Operation::Respond(join) => self.respond(join, m),
        }
    }
    fn forward_if(&mut self, passes: bool, node: usize, m: &Message) {
        if passes {
            self.forward(node, m);
        }
    }

    fn enqueue(&mut self, topic: usize, record: Message) {
        let waiting = &mut self.topics[topic].waiting;
        if waiting.is_empty() {
            self.heads.push(record.time, topic);
        }
        waiting.push_back(record);
    }
    /// Makes the records written to repartition topics readable.
    fn deliver_sent(&mut self) {
        for (topic, record) in std::mem::take(&mut self.sent) {
            self.enqueue(topic, record);
        }
    }
    /// Processes the queued records.
    fn drain(&mut self) {
        while let Some(topic) = self.heads.pop() {
            let Some(record) = self.topics[topic].waiting.pop_front() else {
                continue;
            };
            if let Some(next) = self.topics[topic].waiting.front() {
                self.heads.push(next.time, topic);
            }
            self.stream_time = self.stream_time.max(record.time);
            self.receive(self.topics[topic].source, &record);
            self.punctuate_stream();
            self.deliver_sent();
        }
    }
}

/// Returns the results of the plan for these events.
pub(crate) fn run(plan: &Plan, events: &[Event]) -> Outcome {
    let mut model = graph::model(plan);
    for event in events {
        if event.advance > 0 {
            model.wall_clock += event.advance;
            model.punctuate_wall();
            model.deliver_sent();
            model.drain();
        }
        let topic = event.topic % plan.sources();
        let record = Message {
            key: event.key.clone(),
            new: event.value.clone(),
            time: event.time,
            header: event.header.clone(),
            ..Message::default()
        };
        if model.topics[topic].global {
            model.receive(model.topics[topic].source, &record);
        } else {
            model.enqueue(topic, record);
            model.drain();
        }
    }
    Outcome {
        outputs: model.outputs,
        dropped: model.dropped,
    }
}
