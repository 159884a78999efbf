//! The error handler and the dead-letter topic of one source.
use std::{rc::Rc, sync::Arc};

use super::Consumed;
use crate::engine::{ErrorHandler, NodeScope, ProcessError, SourceErrors, SourceFactory, SourcePort};

impl<K, V> Consumed<K, V> {
    /// Sets the handler for the deserialization, processing and production errors of this source's records. It replaces
    /// the application's [`Handlers`](crate::engine::Handlers). The handler also applies downstream of a repartition
    /// topic, if no other source feeds that topic.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let clicks = Consumed::<String, i64>::topic("clicks").on_error(LogAndContinue).dead_letters("bad-clicks");
    /// builder.stream(clicks).to("good-clicks");
    /// builder.stream::<String, i64>("payments").to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.input("clicks", StringSerde, StringSerde)?.pipe("a", "no number")?;
    /// assert_eq!(driver.produced_to("bad-clicks").len(), 1);
    /// assert!(driver.input("payments", StringSerde, StringSerde)?.pipe("a", "no number").is_err());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    pub fn on_error(mut self, handler: impl ErrorHandler + 'static) -> Self {
        self.errors.stateless_handler = (size_of_val(&handler) == 0).then(|| std::any::Any::type_id(&handler));
        self.errors.handler = Some(Arc::new(handler));
        self
    }

    /// Sets the dead-letter topic for this source's failed records, instead of the application's. A failed record is
    /// written to the topic whether the handler continues or fails. To continue, set [`on_error`](Self::on_error).
    /// For a record of a global table, all instances together write only one dead letter.
    #[must_use]
    pub fn dead_letters(mut self, topic: impl Into<Arc<str>>) -> Self {
        self.errors.dead_letter_topic = Some(topic.into());
        self
    }

    /// Wraps `source` so that it applies `max_ahead`, `on_error` and `dead_letters`, if those are set.
    #[track_caller]
    pub(crate) fn configure(&self, source: Arc<dyn SourceFactory>) -> Arc<dyn SourceFactory> {
        let source = self.with_max_ahead_check(self.with_snapshot(self.with_extractor_panics_routed(source)));
        match self.errors.is_set() {
            true => Arc::new(WithErrors(source, self.errors.clone())),
            false => source,
        }
    }
}

struct WithErrors(Arc<dyn SourceFactory>, SourceErrors);

impl SourceFactory for WithErrors {
    fn instantiate(&self, scope: &mut NodeScope<'_>) -> Result<Rc<dyn SourcePort>, Box<ProcessError>> {
        self.0.instantiate(scope)
    }

    fn errors(&self) -> Option<&SourceErrors> {
        Some(&self.1)
    }
}
