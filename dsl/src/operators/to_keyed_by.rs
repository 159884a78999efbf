//! The terminal `to_keyed_by` operator, which writes window results under a key of the user's choice.
use std::{cell::Cell, sync::Arc};

use crate::{
    engine::{Children, ProcessResult, Receiver, Record, TaskContext, port, repeats},
    stream::{KStream, Named, Produced, factory},
    topology::{Operator, Step, TopologyWriter},
    window::Windowed,
};

const SHARED_KEY_WARNING: &str = "to_keyed_by has given different windows or keys one output key, whose records can now \
    arrive in any order; include the key and the window in the output key, or use select_key and to";

struct FormatKey<F, K, K2, V> {
    name: Arc<str>,
    function: Arc<F>,
    /// The key and the output key of the last record. They reveal a function that ignores a part of the key.
    previous: Cell<Option<(Windowed<K>, K2)>>,
    children: Children<K2, V>,
}

impl<F, K, K2, V> Receiver<Windowed<K>, V> for FormatKey<F, K, K2, V>
where
    F: Fn(&Windowed<K>) -> K2,
    K: Clone + PartialEq,
    K2: PartialEq,
{
    fn receive(&self, cx: &TaskContext, record: Record<'_, Windowed<K>, V>) -> ProcessResult {
        let output_key = match cx.call(&self.name, || (self.function)(record.key)) {
            Ok(key) => key,
            Err(error) => return cx.processing_failed(error, record.timestamp, record.headers),
        };
        if (self.previous.take()).is_some_and(|(key, output)| output == output_key && key != *record.key) {
            repeats::warn(SHARED_KEY_WARNING, format!("operator {}", self.name));
        }
        let forwarded = self.children.forward(cx, record.with_key(&output_key));
        self.previous.set(Some((record.key.clone(), output_key)));
        forwarded
    }
}

impl<K: Clone + PartialEq + 'static, V: 'static> KStream<Windowed<K>, V> {
    /// Writes window results to a topic, each with the key that `key` returns, such as a text or a struct.
    ///
    /// Unlike [`select_key`](Self::select_key) and [`to`](Self::to), it needs no repartition in an exact topology, and the
    /// table keeps its record cache. In return, **each window of each key must get an output key of its own**, as from a serde.
    /// Otherwise the order of an output key's records is undefined, and a task warns if two of them follow each other.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let clicks = builder.stream::<String, i64>("clicks").group_by_key();
    /// let counts = clicks.windowed_by(TimeWindows::of(minutes(1)).grace(seconds(10))).count();
    /// counts.to_stream().to_keyed_by("counts", |w| format!("{}@{}", w.key, w.window.start));
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe_at("clicks", "ann".to_owned(), 1i64, 61_000)?;
    /// assert_eq!(driver.read::<String, i64>("counts")?, [("ann@60000".to_owned(), 1)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[track_caller]
    pub fn to_keyed_by<K2: PartialEq + 'static>(
        &self,
        produced: impl Into<Produced<K2, V>>,
        key: impl Fn(&Windowed<K>) -> K2 + Send + Sync + 'static,
    ) {
        // With the names of `select_key`, a change to this operator renames no store.
        let (name, function) = (self.next_name(&Named::default(), "KSTREAM-KEY-SELECT-"), Arc::new(key));
        let factory = factory(move |scope| {
            let mut port = port::<Windowed<K>, V>(FormatKey {
                name: scope.name().clone(),
                function: function.clone(),
                previous: Cell::new(None),
                children: scope.children()?,
            });
            port.only_writes = scope.children_only_write();
            Ok(port)
        });
        let write = move |name: &Arc<str>, parents: &[Arc<str>], writer: &mut TopologyWriter| {
            writer.add_processor(name, parents, Operator::format_key(), factory.clone());
        };
        let node = (self.builder.borrow_mut()).add(&[self.node], name.clone(), Step::ChangesKeys, write);
        let formatted = KStream {
            repartition_required: self.is_scattered(),
            ..self.derived(node, name, self.new_key())
        };
        formatted.to(produced);
    }
}
