//! The options that change which records the horizons of an aggregation cover.
use std::{
    ops::{Deref, DerefMut},
    time::Duration,
};

use super::{Rolling, layout::Frame};
use crate::window::whole_millis;

/// A [`Rolling`] with changed horizons. The change applies only to the aggregations that are defined through this value.
///
/// ```
/// # use millstream_dsl::internal::millstream;
/// use millstream::prelude::*;
/// let (builder, mut features) = (StreamsBuilder::exact(), Rolling::<i64>::named("card"));
/// let [others] = features.without_current().sum("others", [seconds(2)], |cents| *cents);
/// let [earlier] = features.open_start().delayed(seconds(1)).sum("earlier", [seconds(1)], |cents| *cents);
/// let cards = builder.stream::<String, i64>("payments").group_by_key();
/// cards.rolling(features, move |_, r| format!("{} {}", r[others], r[earlier])).to("out");
/// let driver = TopologyTestDriver::new(&builder.build()?)?;
/// for (cents, time) in [(1i64, 0), (20, 1_000), (300, 2_000)] {
///     driver.pipe_at("payments", "ann".to_owned(), cents, time)?;
/// }
/// assert_eq!(driver.output("out", StringSerde, StringSerde)?.read_values()?, ["0 0", "1 1", "21 20"]);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[must_use = "it changes only the aggregations that are defined through it"]
pub struct FeatureScope<'a, V> {
    rolling: &'a mut Rolling<V>,
    outer: Frame,
}
millstream_record::opaque_debug!(FeatureScope<'a, V>);

impl<V> Rolling<V> {
    /// Leaves each record out of its own result, as SQL's `EXCLUDE CURRENT ROW`. It still counts for later records.
    /// See [`FeatureScope`] for an example.
    pub fn without_current(&mut self) -> FeatureScope<'_, V> {
        self.scope(|frame| frame.without_current = true)
    }

    /// Leaves out the records at the very start of a horizon, which then covers `(t - h, t]`, as in pandas.
    pub fn open_start(&mut self) -> FeatureScope<'_, V> {
        self.scope(|frame| frame.has_open_start = true)
    }

    /// Ends each horizon `delay` before the record, so that it covers `[t - delay - h, t - delay]`.
    pub fn delayed(&mut self, delay: Duration) -> FeatureScope<'_, V> {
        self.scope(|frame| frame.delay = frame.delay.saturating_add(whole_millis(delay)))
    }

    fn scope(&mut self, change: impl FnOnce(&mut Frame)) -> FeatureScope<'_, V> {
        let outer = self.frame;
        change(&mut self.frame);
        FeatureScope { rolling: self, outer }
    }
}

impl<V> Deref for FeatureScope<'_, V> {
    type Target = Rolling<V>;

    fn deref(&self) -> &Rolling<V> {
        self.rolling
    }
}

impl<V> DerefMut for FeatureScope<'_, V> {
    fn deref_mut(&mut self) -> &mut Rolling<V> {
        self.rolling
    }
}

impl<V> Drop for FeatureScope<'_, V> {
    fn drop(&mut self) {
        self.rolling.frame = self.outer;
    }
}
