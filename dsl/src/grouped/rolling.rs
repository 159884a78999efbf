//! Adds the operator for rolling features to a grouped stream.
use std::sync::Arc;

use super::KGroupedStream;
use crate::{
    operators::{
        Features, Rolling,
        late::connect_late,
        rolling::{Event, Output},
    },
    ordered::IntoOrdered,
    stream::KStream,
    topology::{Step, TopologyWriter},
};

impl<K: 'static, V: 'static> KGroupedStream<K, V> {
    /// Maps each record together with aggregates of its key's recent records.
    ///
    /// A *horizon* is the length of time that an aggregate looks back. For a record at time `t`, a horizon `h` covers
    /// the record itself and all previously received records with a timestamp from `t - h` to `t` inclusive. Results
    /// are emitted immediately and never revised. A record that arrives after the [grace period](Rolling::grace) goes
    /// to [`late`](Self::late), or is counted as dropped.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let mut features = Rolling::<i64>::named("card");
    /// let [minute, hour] = features.sum("spent", [minutes(1), hours(1)], |cents| *cents);
    /// let cards = builder.stream::<String, i64>("payments").group_by_key();
    /// cards.rolling(features, move |_, r| format!("{} {}", r[minute], r[hour])).to("spent");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe_at("payments", "ann".to_owned(), 5i64, 0)?;
    /// driver.pipe_at("payments", "ann".to_owned(), 7i64, 90_000)?;
    /// assert_eq!(driver.output("spent", StringSerde, StringSerde)?.read_values()?, ["5 5", "7 12"]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn rolling<W: 'static>(
        &self,
        features: Rolling<V>,
        output: impl Fn(&V, &Features) -> W + Send + Sync + 'static,
    ) -> KStream<K, W> {
        let parent = self.partitioned_for_named(features.name());
        self.add_rolling(&parent, &[], features, plain_output(output))
    }

    /// Like [`rolling`](Self::rolling), with further streams, erasures or results that decide whether a record counts.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let (builder, mut features) = (StreamsBuilder::exact(), Rolling::<i64>::named("card"));
    /// let [spent] = features.sum("spent", [days(30)], |cents| *cents);
    /// let cards = builder.stream::<String, i64>("payments").group_by_key();
    /// cards.rolling_with(features, move |_, r| r[spent]).into_stream().to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("payments", "ann".to_owned(), 5i64)?;
    /// assert_eq!(driver.output("out", StringSerde, I64Serde)?.read_values()?, [5]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[track_caller]
    pub fn rolling_with<W: 'static>(
        &self,
        features: Rolling<V>,
        output: impl Fn(&V, &Features) -> W + Send + Sync + 'static,
    ) -> RollingKStream<K, V, W> {
        RollingKStream {
            grouped: self.clone(),
            parent: self.partitioned_for_named(features.name()),
            others: Vec::new(),
            features,
            output: plain_output(output),
        }
    }

    /// The operator reads `events`, or `parent` if there are none.
    #[track_caller]
    fn add_rolling<W: 'static>(
        &self,
        parent: &KStream<K, V>,
        events: &[KStream<K, Event<V>>],
        features: Rolling<V>,
        output: Output<V, W>,
    ) -> KStream<K, W> {
        let (name, key) = (features.name().clone(), self.key_serde());
        let mut builder = self.builder().borrow_mut();
        if let Some(problem) = features.problem() {
            builder.invalid_argument(&name, problem);
        }
        let key = builder.resolve_serde(&name, key.as_ref(), parent.key_serde.as_ref());
        builder.check_not_always_null(&name, Some(&key));
        builder.check_key_is_not_nullable(&name, &key);
        features.set_exact(builder.event_time.exact);
        let (store, (operator, factory)) = features.into_operator(key, output, !events.is_empty());
        let copartitioned = Vec::from_iter(events.iter().flat_map(|stream| stream.sources.iter().cloned()));
        let sources = parent.sources.iter().chain(&copartitioned).cloned().into_set();
        let write = move |name: &Arc<str>, parents: &[Arc<str>], writer: &mut TopologyWriter| {
            writer.add_processor(name, parents, operator.clone(), factory.clone());
            writer.add_store(store.clone(), std::slice::from_ref(name));
            writer.copartition_if_repartitioned(&copartitioned);
        };
        let parents = match events {
            [] => vec![parent.node],
            _ => events.iter().map(|stream| stream.node).collect(),
        };
        let node = builder.add(&parents, name.clone(), Step::ChangesValues, write);
        if events.is_empty() {
            self.allow_repartition(&mut builder, parent, node);
        }
        if let Some(late) = self.late.take() {
            connect_late(&mut builder, node, late, &sources);
        }
        let mut results = parent.derived(node, name, parent.new_value());
        results.sources = Arc::new(sources);
        results
    }
}

fn plain_output<V, W>(output: impl Fn(&V, &Features) -> W + Send + Sync + 'static) -> Output<V, W> {
    Output {
        map: Box::new(move |value, features, _| output(value, features)),
        tombstone: || None,
    }
}

/// The options of a rolling operator, from [`KGroupedStream::rolling_with`]. Its results have the type `W`.
#[must_use = "the operator is added by `into_stream`"]
pub struct RollingKStream<K, V, W> {
    grouped: KGroupedStream<K, V>,
    parent: KStream<K, V>,
    others: Vec<KStream<K, Event<V>>>,
    features: Rolling<V>,
    output: Output<V, W>,
}
millstream_record::opaque_debug!(RollingKStream<K, V, W>);

impl<K: 'static, V: Clone + 'static, W: 'static> RollingKStream<K, V, W> {
    /// Counts a record in the named aggregations of later records only if its result matches a predicate. Its own
    /// result and the other aggregations are unchanged. A record [without a result](Rolling::emit_if) always counts.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let (builder, mut features) = (StreamsBuilder::exact(), Rolling::<i64>::named("card"));
    /// let [spent] = features.sum("spent", [days(30)], |cents| *cents);
    /// let cards = builder.stream::<String, i64>("payments").group_by_key();
    /// let totals = cards.rolling_with(features, move |_, r| r[spent]);
    /// totals.count_only_if(["spent"], |total| *total <= 100).into_stream().to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// for cents in [60i64, 70, 30] {
    ///     driver.pipe("payments", "ann".to_owned(), cents)?;
    /// }
    /// assert_eq!(driver.output("out", StringSerde, I64Serde)?.read_values()?, [60, 130, 90]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[track_caller]
    pub fn count_only_if<'a>(
        mut self,
        aggregations: impl IntoIterator<Item = &'a str>,
        predicate: impl Fn(&W) -> bool + Send + Sync + 'static,
    ) -> Self {
        let mut inputs = Vec::new();
        for name in aggregations {
            match self.features.make_conditional(name) {
                Some(input) => inputs.push(input),
                None => self.reject(format!(
                    "count_only_if names `{name}`, which is not an aggregation of its main stream"
                )),
            }
        }
        let map = self.output.map;
        self.output.map = Box::new(move |value, features, withheld| {
            let result = map(value, features, withheld);
            if !predicate(&result) {
                withheld.extend_from_slice(&inputs);
            }
            result
        });
        self
    }

    /// Adds features of a further, co-partitioned stream, such as labels. Its records have no results, and count
    /// however late they are within the longest horizon. The grace period and the tiles are those of the operator.
    /// The name of `features` identifies the stream and its repartition topic. Columns have the operator's name.
    ///
    /// A record that is older than the longest horizon plus the grace period is counted as dropped. Aggregations need
    /// different names across all streams. One that moves here from a merged stream keeps its state under the same
    /// name.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let (builder, mut features) = (StreamsBuilder::exact(), Rolling::<i64>::named("card"));
    /// let [spent] = features.sum("spent", [days(30)], |cents| *cents);
    /// let cards = builder.stream::<String, i64>("payments").group_by_key();
    /// let mut disputes = Rolling::<String>::named("disputes");
    /// let [stolen] = disputes.count_if("stolen", [days(30)], |reason| reason == "stolen");
    /// let reasons = builder.stream::<String, String>("disputes").group_by_key();
    /// let rows = cards.rolling_with(features, move |_, r| format!("{} {}", r[spent], r[stolen]));
    /// rows.with_stream(&reasons, disputes).into_stream().to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("disputes", "ann".to_owned(), "stolen".to_owned())?;
    /// driver.pipe("payments", "ann".to_owned(), 5i64)?;
    /// assert_eq!(driver.output("out", StringSerde, StringSerde)?.read_values()?, ["5 1"]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[track_caller]
    pub fn with_stream<U: 'static>(mut self, stream: &KGroupedStream<K, U>, features: Rolling<U>) -> Self {
        if let Some(problem) = self.features.problem_of_other(&features) {
            self.reject(problem);
        }
        let name = self.part_name(features.name());
        let stream = stream.partitioned_for_named(&name);
        self.others.push(self.features.add_stream(&stream, name, features));
        self
    }

    /// Deletes all state of a key for each record of a co-partitioned stream, whatever its value and time. The result of
    /// that record is `None`, which is a tombstone in a topic or a sink. Later records of the key start from nothing.
    ///
    /// If tombstones share the topic of the records, read its values as an `Option` and filter it into two streams.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let (builder, mut features) = (StreamsBuilder::exact(), Rolling::<i64>::named("card"));
    /// let [spent] = features.sum("spent", [days(30)], |cents| *cents);
    /// let cards = builder.stream::<String, i64>("payments").group_by_key();
    /// let erasures = builder.stream::<String, Option<String>>("erasures").group_by_key();
    /// cards.rolling_with(features, move |_, r| r[spent]).erased_by(&erasures).into_stream().to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("payments", "ann".to_owned(), 5i64)?;
    /// driver.pipe("erasures", "ann".to_owned(), None::<String>)?;
    /// driver.pipe("payments", "ann".to_owned(), 7i64)?;
    /// let totals = driver.output("out", StringSerde, OptionSerde::new(I64Serde))?.read_values()?;
    /// assert_eq!(totals, [Some(5), None, Some(7)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[track_caller]
    pub fn erased_by<E: 'static>(mut self, erasures: &KGroupedStream<K, E>) -> RollingKStream<K, V, Option<W>> {
        let name = self.part_name("erasures");
        self.others
            .push(Event::erasures(&erasures.partitioned_for_named(&name), name));
        let map = self.output.map;
        RollingKStream {
            grouped: self.grouped,
            parent: self.parent,
            others: self.others,
            features: self.features,
            output: Output {
                map: Box::new(move |value, features, withheld| Some(map(value, features, withheld))),
                tombstone: || Some(None),
            },
        }
    }

    /// Adds the operator to the topology, and returns its results.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let (builder, mut features) = (StreamsBuilder::exact(), Rolling::<i64>::named("card"));
    /// let [spent] = features.sum("spent", [days(30)], |cents| *cents);
    /// let cards = builder.stream::<String, i64>("payments").group_by_key();
    /// cards.rolling_with(features, move |_, r| r[spent]).into_stream().to("out");
    /// assert!(builder.build()?.describe().contains("card"));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn into_stream(mut self) -> KStream<K, W> {
        if !self.others.is_empty() {
            let records = Event::records(&self.parent, self.part_name("records"));
            self.others.insert(0, records);
        }
        self.grouped
            .add_rolling(&self.parent, &self.others, self.features, self.output)
    }

    fn part_name(&self, suffix: &str) -> Arc<str> {
        format!("{}-{suffix}", self.features.name()).into()
    }

    #[track_caller]
    fn reject(&self, problem: String) {
        self.grouped
            .builder()
            .borrow_mut()
            .invalid_argument(self.features.name(), problem);
    }
}
