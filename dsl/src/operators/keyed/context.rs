//! The arguments of the closure of `process_keyed`.
use std::{ops::Range, time::Duration};

use crate::{processor::At, window::whole_millis};

/// The reason for a call of the closure of [`process_keyed`](crate::stream::KStream::process_keyed).
#[derive(Debug)]
pub enum KeyedEvent<'a, V> {
    /// A record with this value has arrived.
    Record(&'a V),
    /// The timer with this name has fired.
    Timer(&'a str),
}

/// The outputs and timer changes of one call. They are applied only if the call succeeds. The buffers are reused.
pub(super) struct PendingEffects<O> {
    pub(super) outputs: Vec<O>,
    names: String,
    /// For each change, the range of the timer's name in `names`, and its new time.
    timers: Vec<(Range<usize>, Option<At>)>,
}

impl<O> PendingEffects<O> {
    pub(super) fn new() -> Self {
        Self {
            outputs: Vec::new(),
            names: String::new(),
            timers: Vec::new(),
        }
    }

    pub(super) fn clear(&mut self) {
        self.outputs.clear();
        self.names.clear();
        self.timers.clear();
    }

    /// Returns the timer changes in order. A time of `None` cancels the timer.
    pub(super) fn timers(&self) -> impl Iterator<Item = (&str, Option<At>)> {
        self.timers.iter().map(|(name, at)| (&self.names[name.clone()], *at))
    }

    fn add_timer(&mut self, name: &str, at: Option<At>) {
        let start = self.names.len();
        self.names.push_str(name);
        self.timers.push((start..self.names.len(), at));
    }
}

/// The output and the timers of the current key in [`process_keyed`](crate::stream::KStream::process_keyed).
pub struct KeyedContext<'a, K, O> {
    pub(super) key: &'a K,
    pub(super) timestamp: i64,
    pub(super) stream_time: i64,
    pub(super) wall_clock_ms: i64,
    pub(super) effects: &'a mut PendingEffects<O>,
}
millstream_record::opaque_debug!(KeyedContext<'a, K, O> { timestamp });

impl<'a, K, O> KeyedContext<'a, K, O> {
    /// Returns the key.
    ///
    /// ```
    /// # use millstream_dsl::prelude::*;
    /// # let builder = StreamsBuilder::exact();
    /// # let stream = builder.stream::<String, i64>("in");
    /// stream.process_keyed("k", |_: &mut i64, _, out| out.emit(out.key().len() as i64)).to("out");
    /// # let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe_at("in", "ann".to_owned(), 5i64, 100)?;
    /// assert_eq!(driver.read::<String, i64>("out")?, [("ann".to_owned(), 3)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn key(&self) -> &'a K {
        self.key
    }

    /// Returns the event time of the record or [timer](crate::processor::Timer::timestamp), in milliseconds since the epoch.
    ///
    /// ```
    /// # use millstream_dsl::prelude::*;
    /// # let builder = StreamsBuilder::exact();
    /// # let stream = builder.stream::<String, i64>("in");
    /// stream.process_keyed("k", |_: &mut i64, _, out| out.emit(out.timestamp())).to("out");
    /// # let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe_at("in", "ann".to_owned(), 5i64, 100)?;
    /// assert_eq!(driver.read::<String, i64>("out")?, [("ann".to_owned(), 100)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn timestamp(&self) -> i64 {
        self.timestamp
    }

    /// Returns the event time that the operator has reached, in milliseconds since the epoch. A timer up to this time is due.
    ///
    /// It is later than [`timestamp`](Self::timestamp) for a record that is out of order, and for a timer in the past.
    /// Count the next period of a timer from here, or one old record makes it fire for every period since. In an ordered
    /// topology, this is the clock of the whole input, so it does not depend on the partition count.
    ///
    /// ```
    /// # use millstream_dsl::prelude::*;
    /// # let builder = StreamsBuilder::exact();
    /// # let stream = builder.stream::<String, i64>("in");
    /// stream.process_keyed("k", |_: &mut i64, _, out| out.emit(out.stream_time())).to("out");
    /// # let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe_at("in", "ann".to_owned(), 5i64, 900)?;
    /// driver.pipe_at("in", "bob".to_owned(), 5i64, 100)?;
    /// assert_eq!(driver.read::<String, i64>("out")?, [("ann".to_owned(), 900), ("bob".to_owned(), 900)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn stream_time(&self) -> i64 {
        self.stream_time
    }

    /// Returns the wall-clock time in milliseconds since the epoch.
    ///
    /// ```
    /// # use millstream_dsl::prelude::*;
    /// # let builder = StreamsBuilder::exact();
    /// # let stream = builder.stream::<String, i64>("in");
    /// stream.process_keyed("k", |_: &mut i64, _, out| out.emit(out.wall_clock_ms())).to("out");
    /// # let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe_at("in", "ann".to_owned(), 5i64, 100)?;
    /// assert_eq!(driver.read::<String, i64>("out")?, [("ann".to_owned(), driver.wall_clock_ms())]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn wall_clock_ms(&self) -> i64 {
        self.wall_clock_ms
    }

    /// Emits a value with the current key, timestamp and headers.
    ///
    /// ```
    /// # use millstream_dsl::prelude::*;
    /// # let builder = StreamsBuilder::exact();
    /// # let stream = builder.stream::<String, i64>("in");
    /// stream.process_keyed("k", |_: &mut i64, _, out| out.emit(1i64)).to("out");
    /// # let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe_at("in", "ann".to_owned(), 5i64, 100)?;
    /// assert_eq!(driver.read::<String, i64>("out")?, [("ann".to_owned(), 1)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn emit(&mut self, value: O) {
        self.effects.outputs.push(value);
    }

    /// Sets an event-time timer for `delay` after [`timestamp`](Self::timestamp).
    ///
    /// ```
    /// # use millstream_dsl::prelude::*;
    /// # let builder = StreamsBuilder::exact();
    /// # let stream = builder.stream::<String, i64>("in");
    /// let fired = stream.process_keyed("k", |_: &mut i64, event, out| match event {
    ///     KeyedEvent::Record(_) => out.timer_in("later", seconds(1)),
    ///     KeyedEvent::Timer(_) => out.emit(out.timestamp()),
    /// });
    /// fired.to("out");
    /// # let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe_at("in", "ann".to_owned(), 5i64, 100)?;
    /// driver.advance_stream_time(5_000)?;
    /// assert_eq!(driver.read::<String, i64>("out")?, [("ann".to_owned(), 1_100)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn timer_in(&mut self, name: &str, delay: Duration) {
        self.set_timer(name, At::StreamTime(self.timestamp.saturating_add(whole_millis(delay))));
    }

    /// Sets the key's timer with this name, replacing an earlier one. An
    /// [invalid time](crate::processor::ProcessorContext::set_timer) fails the call.
    ///
    /// ```
    /// # use millstream_dsl::prelude::*;
    /// # let builder = StreamsBuilder::exact();
    /// # let stream = builder.stream::<String, i64>("in");
    /// let fired = stream.process_keyed("k", |_: &mut i64, event, out| match event {
    ///     KeyedEvent::Record(_) => out.set_timer("later", At::StreamTime(700)),
    ///     KeyedEvent::Timer(_) => out.emit(out.timestamp()),
    /// });
    /// fired.to("out");
    /// # let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe_at("in", "ann".to_owned(), 5i64, 100)?;
    /// driver.advance_stream_time(5_000)?;
    /// assert_eq!(driver.read::<String, i64>("out")?, [("ann".to_owned(), 700)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn set_timer(&mut self, name: &str, at: At) {
        self.effects.add_timer(name, Some(at));
    }

    /// Cancels the key's timer with this name, if there is one.
    ///
    /// ```
    /// # use millstream_dsl::prelude::*;
    /// # let builder = StreamsBuilder::exact();
    /// # let stream = builder.stream::<String, i64>("in");
    /// let fired = stream.process_keyed("k", |_: &mut i64, event, out| match event {
    ///     KeyedEvent::Record(0) => out.cancel_timer("later"),
    ///     KeyedEvent::Record(_) => out.timer_in("later", seconds(1)),
    ///     KeyedEvent::Timer(_) => out.emit(out.timestamp()),
    /// });
    /// fired.to("out");
    /// # let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe_at("in", "ann".to_owned(), 5i64, 100)?;
    /// driver.pipe_at("in", "ann".to_owned(), 0i64, 100)?;
    /// driver.advance_stream_time(5_000)?;
    /// assert!(driver.read::<String, i64>("out")?.is_empty());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn cancel_timer(&mut self, name: &str) {
        self.effects.add_timer(name, None);
    }
}
