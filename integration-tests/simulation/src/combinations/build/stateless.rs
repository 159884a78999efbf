//! Operators without state: selections, key changes, side effects and further sinks.

use std::time::Duration;

use millstream::dsl::operators::Printed;
use millstream::prelude::*;

use super::super::exact::Stray;
use super::super::functions::Algebra;
use super::super::plan::{Rekeying, Selection, Tap};
use super::{NodeBuilder, Stream};

/// Forwards the records that a filter with this modulus keeps.
struct Select(Algebra, i64);

impl FixedKeyProcessor<i64, i64, i64> for Select {
    fn process(
        &mut self,
        ctx: &FixedKeyContext<'_, '_, i64, i64>,
        record: FixedKeyRecord<'_, i64, i64>,
    ) -> Result<(), BoxError> {
        if self.0.keeps(*record.key(), *record.value(), self.1) {
            ctx.forward(record)?;
        }
        Ok(())
    }
}

/// Forwards copies of a record to this many keys.
struct Scatter(Algebra, i64);

impl Processor<i64, i64, i64, i64> for Scatter {
    fn process(&mut self, ctx: &ProcessorContext<'_, i64, i64>, record: Record<'_, i64, i64>) -> Result<(), BoxError> {
        for (key, value) in self.0.rekeyed(Rekeying::Process, *record.key, *record.value, self.1) {
            ctx.forward(record.with_key(&key).with_value(&value))?;
        }
        Ok(())
    }
}

impl NodeBuilder<'_> {
    pub(super) fn select(&self, modulus: i64, by: Selection) -> Option<Stream> {
        let (stream, algebra) = (self.stream(0)?, self.algebra);
        let keeps = move |key: &i64, value: &i64| algebra.keeps(*key, *value, modulus);
        Some(match by {
            Selection::Filter => stream.filter(keeps),
            Selection::FilterNot => stream.filter_not(move |k, v| !keeps(k, v)),
            Selection::FilterMapValues => stream
                .map_values_with_key(move |k, v| keeps(k, v).then_some(*v))
                .filter_map_values(|kept| *kept),
            Selection::Branch => stream.split().branch(keeps),
            Selection::DefaultBranch => {
                let mut branches = stream.split();
                drop(branches.branch(move |k, v| !keeps(k, v)));
                branches.default_branch()
            }
            Selection::MergedBranches => {
                let mut branches = stream.split();
                let even = branches.branch(move |k, v| keeps(k, v) && v % 2 == 0);
                even.merge(&branches.branch(keeps))
            }
            Selection::Processor { declares_hold: false } => stream.process_values(move || Select(algebra, modulus)),
            Selection::Processor { declares_hold: true } => {
                stream.process_values_with(move || Select(algebra, modulus), Processing::new().hold(Duration::ZERO))
            }
        })
    }

    pub(super) fn rekey(&self, keys: i64, by: Rekeying) -> Option<Stream> {
        let (stream, algebra) = (self.stream(0)?, self.algebra);
        let all = move |key: &i64, value: &i64| algebra.rekeyed(by, *key, *value, keys);
        Some(match by {
            Rekeying::SelectKey => stream.select_key(move |k, v| all(k, v)[0].0),
            Rekeying::Map => stream.map(move |k, v| all(k, v)[0]),
            Rekeying::FilterMap => stream.filter_map(move |k, v| all(k, v).pop()),
            Rekeying::DropNullKeys => {
                let nullable = stream.select_key(move |k, v| all(k, v).pop().map(|(key, _)| key));
                if self.plan.omissions().null_filter {
                    drop(nullable.group_by_key().count());
                }
                nullable.drop_null_keys()
            }
            Rekeying::FlatMap => stream.flat_map(all),
            Rekeying::Process => {
                stream.process_with(move || Scatter(algebra, keys), Processing::new().hold(Duration::ZERO))
            }
        })
    }

    pub(super) fn with_stray(&self, source: Stream) -> Stream {
        match self.plan.omissions().stray {
            None => {}
            Some(Stray::SecondExtractor) => {
                let topic = self.plan.consumed(self.built.len(), self.origin);
                drop(self.builder.stream(topic.timestamps(TimestampExtractor::PartitionTime)));
            }
            Some(Stray::CountWithoutSerde) => drop(source.map_values(|n| Some([*n])).group_by_key().count()),
            Some(Stray::OptionInAnotherFormat) => {
                self.builder.default_serde::<i32>(json());
                source.map_values(|_| Some(0_i32)).to("stray");
            }
        }
        source
    }

    pub(super) fn tap(&self, tap: Tap) -> Option<Stream> {
        let (stream, n, effects) = (self.stream(0)?, self.built.len(), self.plan.effects.clone());
        let record = move |key: &i64, value: &i64| effects.record((n, *key, *value));
        match tap {
            Tap::Peek => return Some(stream.peek(record)),
            Tap::ForEach => stream.for_each(record),
            Tap::Print => {
                let line = move |key: &i64, value: &i64| {
                    record(key, value);
                    String::new()
                };
                stream.print_with(Printed::by(line).to(std::io::sink()));
            }
            Tap::ForEachAsync => {
                let call = move |call: Call<i64, i64>| {
                    record(&call.key, &call.value);
                    std::future::ready(Ok::<_, BoxError>(()))
                };
                stream.for_each_async(call, self.call_options(8));
            }
            Tap::To => stream.to(tap.topic(n, 0)?.as_str()),
            Tap::BranchesTo => {
                let (mut branches, topic) = (stream.split(), tap.topic(n, 0)?);
                branches.branch(|_, value| value % 2 == 0).to(topic.as_str());
                branches.default_branch().to(topic.as_str());
            }
            Tap::ToDynamic => stream.to_dynamic(move |_, value| tap.topic(n, *value).unwrap_or_default()),
        }
        Some(stream.clone())
    }
}
