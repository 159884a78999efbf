//! Operators that run user code with state: timers, async calls, rolling features and collections.

use std::time::Duration;

use millstream::prelude::*;

use super::super::functions::{Algebra, Event, LIST_LENGTH, Timers, map_field};
use super::super::plan::{Calls, RollingOp};
use super::{NodeBuilder, Stream, ms};

struct Fold(Algebra);

#[async_trait]
impl AsyncProcessor<i64, i64> for Fold {
    type State = i64;
    type Out = i64;

    async fn process(&self, call: Call<i64, i64>, state: &mut Option<i64>) -> Result<Vec<i64>, BoxError> {
        Ok(vec![*state.insert(self.0.add(state.unwrap_or(0), call.value))])
    }
}

#[derive(Clone)]
struct Collections {
    algebra: Algebra,
    list: String,
    map: String,
}

impl Collections {
    fn digest(
        &self,
        list: &ListStore<i64, i64>,
        map: &MapStore<i64, i64, i64>,
        key: i64,
        value: i64,
    ) -> Result<i64, BoxError> {
        list.push(&key, &value)?;
        list.keep_last(&key, LIST_LENGTH as u64)?;
        map.put(&key, &map_field(value), &value)?;
        let entries = map.entries(&key)?.map(|entry| entry.map(|(_, value)| value));
        let mut elements = list.values(&key)?.chain(entries);
        elements.try_fold(value, |all, element| Ok(self.algebra.tag(all, element?)))
    }
}

impl FixedKeyProcessor<i64, i64, i64> for Collections {
    fn process(
        &mut self,
        ctx: &FixedKeyContext<'_, '_, i64, i64>,
        record: FixedKeyRecord<'_, i64, i64>,
    ) -> Result<(), BoxError> {
        let digest = self.digest(
            &ctx.store(&self.list)?,
            &ctx.store(&self.map)?,
            *record.key(),
            *record.value(),
        )?;
        Ok(ctx.forward(record.with_value(&digest))?)
    }
}

impl Processor<i64, i64, i64, i64> for Collections {
    fn process(&mut self, ctx: &ProcessorContext<'_, i64, i64>, record: Record<'_, i64, i64>) -> Result<(), BoxError> {
        let digest = self.digest(
            &ctx.store(&self.list)?,
            &ctx.store(&self.map)?,
            *record.key,
            *record.value,
        )?;
        Ok(ctx.forward(record.with_value(&digest))?)
    }
}

struct Punctuated(PunctuationType);

impl FixedKeyProcessor<i64, i64, i64> for Punctuated {
    fn init(&mut self, ctx: &FixedKeyContext<'_, '_, i64, i64>) -> Result<(), BoxError> {
        ctx.schedule(millis(200), self.0)?;
        Ok(())
    }

    fn process(
        &mut self,
        ctx: &FixedKeyContext<'_, '_, i64, i64>,
        record: FixedKeyRecord<'_, i64, i64>,
    ) -> Result<(), BoxError> {
        Ok(ctx.forward(record)?)
    }
}

impl NodeBuilder<'_> {
    pub(super) fn punctuation(&self, wall_clock: bool) -> Option<Stream> {
        let kind = match wall_clock {
            true => PunctuationType::WallClock,
            false => PunctuationType::StreamTime,
        };
        let processing = Processing::new().hold(Duration::ZERO);
        Some(
            self.stream(0)?
                .process_values_with(move || Punctuated(kind), processing),
        )
    }

    pub(super) fn timers(&self, timers: Timers) -> Option<Stream> {
        let (algebra, mut keyed) = (self.algebra, Keyed::named(self.name()));
        if let Some(ttl) = timers.ttl {
            keyed = keyed.ttl(ms(ttl));
        }
        Some(
            self.stream(0)?
                .process_keyed(keyed, move |state: &mut i64, event, out| {
                    let event = match event {
                        KeyedEvent::Record(value) => Event::Record(*value),
                        KeyedEvent::Timer(name) => Event::Timer(name.parse().unwrap_or(-1)),
                    };
                    let (output, changes) = timers.call(algebra, *out.key(), state, event);
                    output.into_iter().for_each(|output| out.emit(output));
                    for (name, delay) in changes {
                        // Names must sort like their numbers.
                        let name = format!("{name:03}");
                        match delay {
                            Some(delay) => out.set_timer(&name, At::StreamTime(out.timestamp() + delay)),
                            None => out.cancel_timer(&name),
                        }
                    }
                }),
        )
    }

    /// Returns the options of async calls. The simulator delays and loses responses, but no call fails permanently.
    pub(super) fn call_options<W: 'static>(&self, capacity: usize) -> Async<i64, i64, W> {
        let options = Async::named(self.name())
            .order(CallOrder::Input)
            .with_history()
            .hold(capacity, 1 << 20);
        options.timeout(millis(200)).retries(100).backoff(millis(1))
    }

    pub(super) fn calls(&self, calls: Calls, capacity: usize) -> Option<Stream> {
        let (stream, algebra) = (self.stream(0)?, self.algebra);
        let result = move |call: &Call<i64, i64>| Ok::<_, BoxError>(algebra.tag(call.value, 1));
        Some(match calls {
            Calls::Values => {
                stream.map_values_async(move |call| async move { result(&call) }, self.call_options(capacity))
            }
            Calls::Records => stream.map_async(
                move |call| async move { result(&call).map(|value| (call.key, value)) },
                self.call_options(capacity),
            ),
            Calls::Batched => stream.map_values_batched(
                move |calls| async move { Ok(calls.iter().map(result).collect()) },
                self.call_options(capacity).batch(4, millis(5)),
            ),
            Calls::Stateful => stream.process_async(Fold(algebra), self.call_options(capacity)),
        })
    }

    pub(super) fn rolling(&self, op: RollingOp) -> Option<Stream> {
        let RollingOp { horizon, grace, .. } = op;
        let (algebra, mut features) = (self.algebra, Rolling::<i64>::named(self.name()).grace(ms(grace)));
        let [count] = features.count("count", [ms(horizon)]);
        let [xor] = features.fold("xor", [ms(horizon)], |value| *value, |a, b| a ^ b);
        let (horizons, small) = ([ms(horizon)], |value: &i64| value.rem_euclid(100));
        let [last] = features.last("last", 2, horizons, |value| *value);
        let [gap] = features.since_previous("gap", horizons, |_| true);
        let [median] = features.quantile("median", 0.5, horizons, small);
        let [variance] = features.variance("variance", horizons, small);
        let [decayed] = features.decayed_sum("decayed", ms(horizon / 4 + 1), horizons, small);
        let output = move |value: &i64, r: &Features| {
            let exact = [Some(r[count]), r[xor], r[last].get(1).copied(), r[gap]];
            algebra.tag_features(*value, exact, [r[median], r[variance], Some(r[decayed])])
        };
        if op.filters {
            features = features.emit_if(move |value| algebra.keeps(0, *value, 3));
        }
        let Some(delay) = op.delay else {
            return Some(self.grouped(0)?.rolling(features, output));
        };
        let [approved] = features.open_start().without_current().sum("approved", horizons, small);
        let [earlier] = features
            .delayed(ms(delay))
            .distinct("earlier", horizons, |value| value % 5);
        let name = format!("{}-1", self.name());
        let other = self
            .stream(1)
            .map(|stream| stream.group_by_key_with(Grouped::named(name.as_str())));
        let mut labels = Rolling::<i64>::named("labels");
        let labelled = (other.is_some() && !op.erases).then(|| labels.sum("labelled", horizons, small)[0]);
        let results = self.grouped(0)?.rolling_with(features, move |value, r| {
            let details = [r[approved], r[earlier], labelled.map_or(0, |labelled| r[labelled])];
            details
                .into_iter()
                .fold(output(value, r), |all, detail| algebra.tag(all, detail))
        });
        let results = results.count_only_if(["approved"], |result| result % 3 != 0);
        Some(match other {
            Some(other) if op.erases => results
                .erased_by(&other)
                .into_stream()
                .map_values(|result| result.unwrap_or(0)),
            Some(other) => results.with_stream(&other, labels).into_stream(),
            None => results.into_stream(),
        })
    }

    pub(super) fn collections(&self, ttl: i64, fixed_key: bool) -> Option<Stream> {
        let (list, map) = (format!("{}-list", self.name()), format!("{}-map", self.name()));
        let processing = Processing::new()
            .hold(Duration::ZERO)
            .with_store(Store::<i64, Vec<i64>>::list(list.as_str()).ttl(ms(ttl)))
            .with_store(
                Store::<i64, Vec<(i64, i64)>>::map(map.as_str())
                    .ttl(ms(ttl))
                    .caching(true),
            );
        let collections = Collections {
            algebra: self.algebra,
            list,
            map,
        };
        Some(match fixed_key {
            true => self
                .stream(0)?
                .process_values_with(move || collections.clone(), processing),
            false => self.stream(0)?.process_with(move || collections.clone(), processing),
        })
    }
}
