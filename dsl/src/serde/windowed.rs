//! Windowed keys as Kafka Streams writes them to user topics.
use super::{Assurance, IntoSerde, Serde, SerdeContext, SerdeError, SharedSerde};
use crate::window::{SharedWindows, Window, Windowed};

/// A serde for keys with time windows. It writes the inner key, followed by the window start as 8 bytes. The window end
/// is not written, so the serde needs the window size to compute it. Kafka Streams: `TimeWindowedSerializer`.
#[derive(Clone)]
pub struct TimeWindowedSerde<K> {
    inner: SharedSerde<K>,
    size_ms: i64,
    /// Set for custom windows, whose lengths can vary.
    custom: Option<SharedWindows>,
}
millstream_record::opaque_debug!(TimeWindowedSerde<K> { size_ms });
impl<K> TimeWindowedSerde<K> {
    /// Creates a serde for keys with windows of `size_ms` milliseconds.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// use millstream::dsl::serde::TimeWindowedSerde;
    /// let serde = TimeWindowedSerde::new(StringSerde, 60_000);
    /// let key = Windowed { key: "a".to_owned(), window: Window { start: 120_000, end: 180_000 } };
    /// let mut bytes = Vec::new();
    /// serde.serialize(&key, &mut bytes)?;
    /// assert_eq!(bytes, b"a\x00\x00\x00\x00\x00\x01\xd4\xc0");
    /// assert_eq!(serde.deserialize(&bytes)?, key);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn new(inner: impl IntoSerde<K>, size_ms: i64) -> Self {
        Self {
            inner: inner.into_serde(),
            size_ms,
            custom: None,
        }
    }

    pub(crate) fn of_windows(inner: SharedSerde<K>, windows: &SharedWindows) -> Self {
        Self {
            inner,
            size_ms: windows.size_ms(),
            custom: windows.vary_in_length().then(|| windows.clone()),
        }
    }

    fn split_window<'a>(&self, bytes: &'a [u8]) -> Result<(&'a [u8], Window), SerdeError> {
        let (key, start) = split_time(bytes)?;
        let end = start.checked_add(self.size_ms).unwrap_or(i64::MAX);
        let custom = self.custom.as_ref().and_then(|windows| windows.starting_at(start));
        Ok((key, custom.unwrap_or(Window { start, end })))
    }
}
impl<K> Serde<Windowed<K>> for TimeWindowedSerde<K> {
    fn encoding(&self) -> Option<String> {
        self.inner.encoding()
    }
    fn assurance(&self) -> Assurance {
        self.inner.assurance()
    }
    fn has_unique_encoding(&self) -> bool {
        self.inner.has_unique_encoding()
    }
    fn serialize_key(&self, key: &Windowed<K>, out: &mut Vec<u8>) -> Result<(), SerdeError> {
        self.inner.serialize_key(&key.key, out)?;
        out.extend_from_slice(&key.window.start.to_be_bytes());
        Ok(())
    }
    fn reads_keys_of(&self, topic: &str) {
        self.inner.reads_keys_of(topic);
    }
    fn serialize(&self, value: &Windowed<K>, out: &mut Vec<u8>) -> Result<(), SerdeError> {
        self.inner.serialize(&value.key, out)?;
        out.extend_from_slice(&value.window.start.to_be_bytes());
        Ok(())
    }
    fn serialize_at(
        &self,
        value: &Windowed<K>,
        context: &SerdeContext<'_>,
        out: &mut Vec<u8>,
    ) -> Result<(), SerdeError> {
        self.inner.serialize_at(&value.key, context, out)?;
        out.extend_from_slice(&value.window.start.to_be_bytes());
        Ok(())
    }
    fn deserialize_at(
        &self,
        bytes: &[u8],
        context: &SerdeContext<'_>,
        value: &mut Option<Windowed<K>>,
    ) -> Result<(), SerdeError> {
        read_windowed(&self.inner, self.split_window(bytes)?, context, value)
    }
    fn partition_bytes<'a>(&self, bytes: &'a [u8]) -> Option<&'a [u8]> {
        Some(split_time(bytes).ok()?.0)
    }
    fn deserialize(&self, bytes: &[u8]) -> Result<Windowed<K>, SerdeError> {
        let (key, window) = self.split_window(bytes)?;
        self.inner.deserialize(key).map(|key| Windowed { key, window })
    }
}

/// A serde for keys with session windows. It writes the inner key, followed by the session end and the session start as
/// 8 bytes each. Kafka Streams: `SessionWindowedSerializer`.
#[derive(Clone)]
pub struct SessionWindowedSerde<K> {
    inner: SharedSerde<K>,
}
millstream_record::opaque_debug!(SessionWindowedSerde<K>);
impl<K> SessionWindowedSerde<K> {
    /// Creates a serde for keys with session windows.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// use millstream::dsl::serde::SessionWindowedSerde;
    /// let serde = SessionWindowedSerde::new(StringSerde);
    /// let key = Windowed { key: "a".to_owned(), window: Window { start: 1, end: 2 } };
    /// let mut bytes = Vec::new();
    /// serde.serialize(&key, &mut bytes)?;
    /// assert_eq!(bytes, b"a\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0\x01");
    /// assert_eq!(serde.deserialize(&bytes)?, key);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn new(inner: impl IntoSerde<K>) -> Self {
        Self {
            inner: inner.into_serde(),
        }
    }
}
impl<K> Serde<Windowed<K>> for SessionWindowedSerde<K> {
    fn encoding(&self) -> Option<String> {
        self.inner.encoding()
    }
    fn assurance(&self) -> Assurance {
        self.inner.assurance()
    }
    fn has_unique_encoding(&self) -> bool {
        self.inner.has_unique_encoding()
    }
    fn serialize_key(&self, key: &Windowed<K>, out: &mut Vec<u8>) -> Result<(), SerdeError> {
        self.inner.serialize_key(&key.key, out)?;
        out.extend_from_slice(&key.window.end.to_be_bytes());
        out.extend_from_slice(&key.window.start.to_be_bytes());
        Ok(())
    }
    fn reads_keys_of(&self, topic: &str) {
        self.inner.reads_keys_of(topic);
    }
    fn serialize(&self, value: &Windowed<K>, out: &mut Vec<u8>) -> Result<(), SerdeError> {
        self.inner.serialize(&value.key, out)?;
        out.extend_from_slice(&value.window.end.to_be_bytes());
        out.extend_from_slice(&value.window.start.to_be_bytes());
        Ok(())
    }
    fn serialize_at(
        &self,
        value: &Windowed<K>,
        context: &SerdeContext<'_>,
        out: &mut Vec<u8>,
    ) -> Result<(), SerdeError> {
        self.inner.serialize_at(&value.key, context, out)?;
        out.extend_from_slice(&value.window.end.to_be_bytes());
        out.extend_from_slice(&value.window.start.to_be_bytes());
        Ok(())
    }
    fn deserialize_at(
        &self,
        bytes: &[u8],
        context: &SerdeContext<'_>,
        value: &mut Option<Windowed<K>>,
    ) -> Result<(), SerdeError> {
        read_windowed(&self.inner, split_session(bytes)?, context, value)
    }
    fn partition_bytes<'a>(&self, bytes: &'a [u8]) -> Option<&'a [u8]> {
        Some(split_session(bytes).ok()?.0)
    }
    fn deserialize(&self, bytes: &[u8]) -> Result<Windowed<K>, SerdeError> {
        let (key, window) = split_session(bytes)?;
        self.inner.deserialize(key).map(|key| Windowed { key, window })
    }
}

fn read_windowed<K>(
    serde: &SharedSerde<K>,
    (bytes, window): (&[u8], Window),
    context: &SerdeContext<'_>,
    value: &mut Option<Windowed<K>>,
) -> Result<(), SerdeError> {
    let mut key = value.take().map(|last| last.key);
    serde.deserialize_at(bytes, context, &mut key)?;
    *value = key.map(|key| Windowed { key, window });
    Ok(())
}

fn split_session(bytes: &[u8]) -> Result<(&[u8], Window), SerdeError> {
    let (rest, start) = split_time(bytes)?;
    let (key, end) = split_time(rest)?;
    Ok((key, Window { start, end }))
}

fn split_time(bytes: &[u8]) -> Result<(&[u8], i64), SerdeError> {
    match bytes.split_last_chunk::<8>() {
        Some((rest, time)) => Ok((rest, i64::from_be_bytes(*time))),
        None => Err(SerdeError::new(format!(
            "{} bytes are too short for a windowed key",
            bytes.len()
        ))),
    }
}
