//! Typed output of a driver.
use std::rc::Rc;

use millstream_state::{Header, Headers};

use super::{
    core::Core,
    error::{DriverError, Result},
    log::ProducedRef,
};
use crate::serde::{self, Serde, SerdeContext, SerdeError, SharedSerde};

/// Deserializes the key or the value of an output record.
pub(super) fn read_part<T>(serde: &dyn Serde<T>, bytes: Option<&[u8]>, context: &SerdeContext<'_>) -> Result<T> {
    let failed = |error| DriverError::deserialize(context.topic, if context.is_key { "key" } else { "value" }, error);
    let mut read = None;
    serde::read_at(serde, bytes, context, &mut read).map_err(failed)?;
    read.ok_or_else(|| failed(SerdeError::new("the serde returned no value")))
}

/// A record the topology wrote to a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OutputRecord<K, V> {
    /// The key.
    pub key: K,
    /// The value.
    pub value: V,
    /// Milliseconds since the epoch.
    pub timestamp_ms: i64,
    /// The headers, in insertion order.
    pub headers: Vec<Header>,
}

/// A typed handle that reads each record of a topic once, in order. Handles for the same topic share a position.
///
/// ```
/// # use millstream_dsl::internal::millstream;
/// use millstream::prelude::*;
/// let builder = StreamsBuilder::exact();
/// builder.stream::<String, i64>("in").to("out");
/// let driver = TopologyTestDriver::new(&builder.build()?)?;
/// let (input, output) = (driver.input("in", StringSerde, I64Serde)?, driver.output("out", StringSerde, I64Serde)?);
/// for n in [1, 2, 3, 4] {
///     input.at_ms(n).pipe("a", n)?;
/// }
/// assert_eq!(output.len(), 4);
/// let first = output.read_record()?.ok_or("nothing there")?;
/// assert_eq!((first.key.as_str(), first.value, first.timestamp_ms), ("a", 1, 1));
/// assert_eq!(output.read_values()?, [2, 3, 4]);
/// assert!(output.is_empty());
/// input.pipe("b", 5)?;
/// assert_eq!(output.read_key_values()?, [("b".to_owned(), 5)]);
/// assert!(output.read_all()?.is_empty());
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[doc(alias = "TestOutputTopic")]
pub struct TestOutput<K, V> {
    core: Rc<Core>,
    topic: usize,
    key: SharedSerde<K>,
    value: SharedSerde<V>,
}
millstream_record::opaque_debug!(TestOutput<K, V>);

impl<K, V> TestOutput<K, V> {
    pub(super) fn new(core: Rc<Core>, topic: &str, key: SharedSerde<K>, value: SharedSerde<V>) -> Result<Self> {
        let topic = core.output_index(topic)?;
        Ok(Self {
            core,
            topic,
            key,
            value,
        })
    }

    /// Returns whether everything has been read.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.stream::<String, i64>("in").filter(|_, n| *n > 0).to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// let input = driver.input("in", StringSerde, I64Serde)?;
    /// let out = driver.output("out", StringSerde, I64Serde)?;
    /// input.pipe("a", -1)?;
    /// assert!(out.is_empty());
    /// input.pipe("a", 1)?;
    /// assert!(!out.is_empty());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the number of unread records.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.stream::<String, i64>("in").to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// let input = driver.input("in", StringSerde, I64Serde)?;
    /// let out = driver.output("out", StringSerde, I64Serde)?;
    /// input.pipe("a", 1)?;
    /// input.pipe("a", 2)?;
    /// assert_eq!(out.len(), 2);
    /// out.read_record()?;
    /// assert_eq!(out.len(), 1);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias = "getQueueSize")]
    pub fn len(&self) -> usize {
        self.core.capture.unread_count(self.topic)
    }

    /// Returns the next record with its timestamp and headers, or `None` if all have been read.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.stream::<String, i64>("in").to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// let input = driver.input("in", StringSerde, I64Serde)?;
    /// input.at_ms(1_000).pipe("a", 1)?;
    /// let out = driver.output("out", StringSerde, I64Serde)?;
    /// let record = out.read_record()?.ok_or("nothing there")?;
    /// assert_eq!((record.key.as_str(), record.value, record.timestamp_ms), ("a", 1, 1_000));
    /// assert_eq!(out.read_record()?, None);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// Fails if the key or value cannot be deserialized.
    #[doc(alias = "readRecord")]
    pub fn read_record(&self) -> Result<Option<OutputRecord<K, V>>> {
        self.core
            .capture
            .read(self.topic, |record| self.decode(record))
            .transpose()
    }

    fn decode(&self, record: ProducedRef<'_>) -> Result<OutputRecord<K, V>> {
        let no_headers = Headers::new();
        let headers = record.headers.unwrap_or(&no_headers);
        Ok(OutputRecord {
            key: read_part(&*self.key, record.key, &SerdeContext::key(record.topic, headers))?,
            value: read_part(&*self.value, record.value, &SerdeContext::value(record.topic, headers))?,
            timestamp_ms: record.timestamp.unwrap_or(-1),
            headers: headers.to_vec(),
        })
    }

    /// Returns all records that have not been read.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.stream::<String, i64>("in").to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// let input = driver.input("in", StringSerde, I64Serde)?;
    /// for time in [1_000, 2_000] {
    ///     input.at_ms(time).pipe("a", 1)?;
    /// }
    /// let out = driver.output("out", StringSerde, I64Serde)?;
    /// assert_eq!(out.read_all()?.iter().map(|r| r.timestamp_ms).collect::<Vec<_>>(), [1_000, 2_000]);
    /// assert_eq!(out.read_all()?, [], "each is read once");
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// Same as [`read_record`](Self::read_record).
    #[doc(alias = "readRecordsToList")]
    pub fn read_all(&self) -> Result<Vec<OutputRecord<K, V>>> {
        std::iter::from_fn(|| self.read_record().transpose()).collect()
    }

    /// Returns keys and values of all records that have not been read.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.stream::<String, i64>("in").to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// let input = driver.input("in", StringSerde, I64Serde)?;
    /// input.pipe("a", 1)?;
    /// input.pipe("b", 2)?;
    /// let out = driver.output("out", StringSerde, I64Serde)?.read_key_values()?;
    /// assert_eq!(out, [("a".to_owned(), 1), ("b".to_owned(), 2)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// Same as [`read_record`](Self::read_record).
    #[doc(alias = "readKeyValuesToList")]
    pub fn read_key_values(&self) -> Result<Vec<(K, V)>> {
        Ok(self.read_all()?.into_iter().map(|r| (r.key, r.value)).collect())
    }

    /// Returns values of all records that have not been read.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.stream::<String, i64>("in").to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// let input = driver.input("in", StringSerde, I64Serde)?;
    /// let out = driver.output("out", StringSerde, I64Serde)?;
    /// input.pipe("a", 1)?;
    /// assert_eq!(out.read_values()?, [1]);
    /// input.pipe("a", 2)?;
    /// assert_eq!(out.read_values()?, [2], "what came since");
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// Same as [`read_record`](Self::read_record).
    #[doc(alias = "readValuesToList")]
    pub fn read_values(&self) -> Result<Vec<V>> {
        Ok(self.read_all()?.into_iter().map(|r| r.value).collect())
    }
}
