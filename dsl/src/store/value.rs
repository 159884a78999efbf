//! Values with their timestamps and headers.
use millstream_state::Headers;

/// A row of a timestamped store: [`ValueAndTimestamp`] or [`ValueTimestampHeaders`].
pub trait TimedRow<V> {
    /// Whether its store keeps headers.
    const HAS_HEADERS: bool;

    /// Builds the row from its stored parts.
    fn of_row(value: V, timestamp: i64, headers: Headers) -> Self;
}

/// A value and its timestamp. Kafka Streams: `ValueAndTimestamp`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ValueAndTimestamp<V> {
    /// The value.
    pub value: V,
    /// Milliseconds since the epoch.
    pub timestamp: i64,
}

impl<V> TimedRow<V> for ValueAndTimestamp<V> {
    const HAS_HEADERS: bool = false;

    fn of_row(value: V, timestamp: i64, _: Headers) -> Self {
        Self { value, timestamp }
    }
}

/// A value with its timestamp and headers. Kafka Streams: `ValueTimestampHeaders`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ValueTimestampHeaders<V> {
    /// The value.
    pub value: V,
    /// Milliseconds since the epoch.
    pub timestamp: i64,
    /// Its headers.
    pub headers: Headers,
}

impl<V> TimedRow<V> for ValueTimestampHeaders<V> {
    const HAS_HEADERS: bool = true;

    fn of_row(value: V, timestamp: i64, headers: Headers) -> Self {
        Self {
            value,
            timestamp,
            headers,
        }
    }
}

/// A session aggregate and its headers. Kafka Streams: `AggregationWithHeaders`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AggregationWithHeaders<V> {
    /// The aggregate.
    pub aggregation: V,
    /// Its headers.
    pub headers: Headers,
}

impl<V> AggregationWithHeaders<V> {
    pub(super) fn of_row(aggregation: V, headers: Headers) -> Self {
        Self { aggregation, headers }
    }
}
