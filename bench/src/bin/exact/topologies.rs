//! The measured topologies. Only the builder or the sorting of the source differs between the two sides.
use millstream::prelude::*;
use millstream_bench::bids::{Price, Statistics, is_high};
use nexmark::event::Bid;

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Part {
    /// CPU time of a filter and a projection.
    Filter,
    /// CPU time of an aggregate by the input's key.
    Aggregate,
    /// CPU time of a windowed aggregate by another key.
    Windows,
    /// Latency over one repartition.
    Latency,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Mode {
    New,
    Exact,
    /// `exact()` with `sort_within(seconds(5))`.
    Sorted,
}

impl Mode {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::New => "like_kafka_streams()",
            Self::Exact => "exact()",
            Self::Sorted => "sort_within",
        }
    }
}

pub(crate) fn build(part: Part, mode: Mode, input: &str, output: &str) -> Result<Topology, BuildError> {
    let builder = match mode {
        Mode::New => StreamsBuilder::like_kafka_streams(),
        Mode::Exact | Mode::Sorted => StreamsBuilder::exact(),
    };
    builder.default_serde::<Bid>(json());
    builder.default_serde::<Price>(json());
    builder.default_serde::<Statistics>(json());
    let source = Consumed::<i64, Bid>::topic(input).with(I64Serde, json::<Bid>());
    let bids = builder.stream(match mode {
        Mode::Sorted => source.sort_within(seconds(5)),
        Mode::New | Mode::Exact => source,
    });
    let bidder = |_: &i64, bid: &Bid| bid.bidder as i64;
    let add = |_: &i64, bid: &Bid, statistics: Statistics| statistics.with(bid);
    match part {
        Part::Filter => bids.filter(|_, bid| is_high(bid)).map_values(Price::of).to(output),
        Part::Aggregate => bids
            .group_by_key()
            .aggregate(Statistics::default, add)
            .to_stream()
            .to(output),
        Part::Windows => {
            // The grace period keeps the unordered run from dropping records.
            let windows = bids
                .group_by(bidder)
                .windowed_by(TimeWindows::of(seconds(10)).grace(days(1)));
            let updates = windows.aggregate(Statistics::default, add).to_stream();
            updates.to_keyed_by(output, ToString::to_string);
        }
        Part::Latency => bids.select_key(bidder).repartition().to(output),
    }
    builder.build()
}

/// Re-keys the bids by bidder, and looks each up in a quiet table.
pub(crate) fn join(mode: Mode, [input, table, output]: [&str; 3]) -> Result<Topology, BuildError> {
    let rows = Consumed::<i64, i64>::topic(table);
    let (builder, rows) = match mode {
        Mode::New => (StreamsBuilder::like_kafka_streams(), rows),
        Mode::Exact | Mode::Sorted => (StreamsBuilder::exact(), rows.max_delay(millis(20))),
    };
    builder.default_serde::<Bid>(json());
    let bids = builder
        .stream(Consumed::<i64, Bid>::topic(input))
        .select_key(|_, bid| bid.bidder as i64);
    bids.left_join(&builder.table(rows), |bid, _| bid.clone()).to(output);
    builder.build()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exact_adds_no_repartition_and_no_store() {
        let stores_by_subtopology: [(_, &[usize]); 4] = [
            (Part::Filter, &[0]),
            (Part::Aggregate, &[1]),
            (Part::Windows, &[0, 1]),
            (Part::Latency, &[0, 0]),
        ];
        for (part, expected) in stores_by_subtopology {
            for mode in [Mode::New, Mode::Exact, Mode::Sorted] {
                let topology = build(part, mode, "in", "out").unwrap();
                let stores = Vec::from_iter(topology.subtopologies().iter().map(|each| each.stores.len()));
                assert_eq!(stores, expected, "{part:?}, {mode:?}");
            }
        }
    }
}
