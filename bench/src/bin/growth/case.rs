//! A *case* is a job with an input shape. It runs at its size, and at ten times that.
use millstream::prelude::*;
use millstream_bench::digest::Output;

use crate::input::{DELETE, Other, Shape};

pub(crate) type Stream = KStream<i64, i64>;
pub(crate) type Table = KTable<i64, i64>;

/// What a topology is built from.
pub(crate) struct Sources<'a> {
    pub(crate) builder: &'a StreamsBuilder,
    pub(crate) topic: &'a str,
    pub(crate) other_topic: &'a str,
    pub(crate) size: i64,
}

impl Sources<'_> {
    pub(crate) fn numbers(&self) -> Stream {
        self.builder.stream(self.topic)
    }

    /// The input with the value 1, or 0 in the closing records, which thus add nothing to a total.
    pub(crate) fn ones(&self) -> Stream {
        self.numbers().map_values(|n| n.signum())
    }

    /// Like `ones`, as a table from which [`DELETE`] deletes.
    pub(crate) fn table(&self) -> Table {
        (self.ones().map_values(|n| (*n != DELETE).then_some(*n))).to_table_opt()
    }

    pub(crate) fn other(&self) -> Stream {
        self.builder.stream(self.other_topic)
    }

    pub(crate) fn other_table(&self) -> Table {
        self.builder.table(self.other_topic)
    }
}

/// How a job is run, and what its size is.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// An application processes this many records.
    Records,
    /// The same, with 20 tasks at the smaller size, and the least `memory_bytes` that the manual allows for them.
    Tasks,
    /// The same, and then the table `rows` is read through HTTP.
    Http,
    /// An application replies to this many requests, each with its own ID. The other topic receives the replies.
    Requests,
    /// An application with this many operators processes 1,000 records.
    Operators,
    /// A topology with this many operators is built ten times.
    Build,
    Driver,
    Replay,
    /// A replay with 12 partitions and a small budget, which the state exceeds only at ten times the size.
    SmallReplay,
}

#[derive(Clone, Copy)]
pub(crate) struct Job {
    pub(crate) name: &'static str,
    pub(crate) shapes: &'static [Shape],
    pub(crate) define: fn(&Sources<'_>) -> Stream,
    pub(crate) kind: Kind,
    pub(crate) size: i64,
    pub(crate) other: Other,
    pub(crate) output: Output,
    /// The sum of the results for an input of this shape and size.
    pub(crate) total: fn(Shape, i64) -> i64,
    /// Whether the manual lists the job as quadratic.
    pub(crate) is_quadratic: bool,
}

/// Returns a job whose results add up to the number of its records.
pub(crate) fn job(name: &'static str, shapes: &'static [Shape], define: fn(&Sources<'_>) -> Stream) -> Job {
    Job {
        name,
        shapes,
        define,
        kind: Kind::Records,
        size: 20_000,
        other: Other::Empty,
        output: Output::Stream,
        total: |_, size| size,
        is_quadratic: false,
    }
}

impl Kind {
    pub(crate) fn has_broker(self) -> bool {
        !matches!(self, Self::Build | Self::Driver | Self::Replay | Self::SmallReplay)
    }
}

impl Job {
    pub(crate) fn kind(self, kind: Kind) -> Self {
        Self { kind, ..self }
    }

    pub(crate) fn size(self, size: i64) -> Self {
        Self { size, ..self }
    }

    pub(crate) fn other(self, other: Other) -> Self {
        Self { other, ..self }
    }

    /// Counts only the last result of each key.
    pub(crate) fn table(self) -> Self {
        let output = Output::Table;
        Self { output, ..self }
    }

    pub(crate) fn total(self, total: fn(Shape, i64) -> i64) -> Self {
        Self { total, ..self }
    }

    pub(crate) fn quadratic(self) -> Self {
        let is_quadratic = true;
        Self { is_quadratic, ..self }
    }

    pub(crate) fn records(&self, size: i64) -> i64 {
        match self.kind {
            Kind::Operators | Kind::Build => 1_000,
            _ => size,
        }
    }

    pub(crate) fn partitions(&self, size: i64) -> i32 {
        match self.kind {
            Kind::Tasks => (20 * size / self.size) as i32,
            Kind::SmallReplay => 12,
            _ => 2,
        }
    }

    pub(crate) fn memory_mib(&self, size: i64) -> usize {
        match self.kind {
            Kind::Tasks => (32 + (11 * self.partitions(size) as usize).div_ceil(10)).max(64),
            _ => 128,
        }
    }

    pub(crate) fn topology(&self, size: i64, [topic, other_topic, output]: [&str; 3]) -> Result<Topology, BuildError> {
        let builder = &StreamsBuilder::exact();
        (self.define)(&Sources {
            builder,
            topic,
            other_topic,
            size,
        })
        .to(output);
        builder.build()
    }
}
