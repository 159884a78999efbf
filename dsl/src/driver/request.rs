//! Sends a request to the topology of a driver and returns its reply.
use super::{DriverError, Result, TopologyTestDriver, output::read_part};
use crate::{
    engine::requests::TICKET,
    operators::request_headers::{CORRELATION_ID, ERROR, NO_RESULT},
    serde::{DefaultSerde, SerdeContext},
};

impl TopologyTestDriver {
    /// Pipes a [request](crate::stream::StreamsBuilder::requests) at the time of the wall clock, and returns its reply.
    /// Calling it again with the same ID and key is a retry.
    ///
    /// # Errors
    /// `Rejected` or `NoResult` for an error reply, and `NoReply` if a caller would still be waiting.
    /// Otherwise as for [`pipe`](Self::pipe).
    pub fn request<K: DefaultSerde, V: DefaultSerde, R: DefaultSerde>(
        &self,
        topic: &str,
        id: &str,
        key: impl Into<K>,
        value: impl Into<V>,
    ) -> Result<R> {
        let mut earlier_record_count = 0;
        self.for_each_produced(|_| earlier_record_count += 1);
        let input = self.input(topic, K::default_serde(), V::default_serde())?;
        input.header(CORRELATION_ID, id).pipe(key, value)?;
        let (mut position, mut reply) = (0, None);
        self.for_each_produced(|record| {
            position += 1;
            // Repartition topics and dead letters have the headers of the reply too, plus the `TICKET` header.
            let headers = record.headers.filter(|headers| headers.last(TICKET).is_none());
            let Some(headers) = headers.filter(|_| position > earlier_record_count && reply.is_none()) else {
                return;
            };
            let header = |name| headers.last(name).and_then(|header| header.value);
            if header(CORRELATION_ID).as_deref() != Some(id.as_bytes()) {
                return;
            }
            let context = SerdeContext::value(record.topic, headers);
            let error = header(ERROR).map(|reason| String::from_utf8_lossy(&reason).into_owned());
            reply = Some(match error {
                Some(reason) if headers.last(NO_RESULT).is_some() => Err(DriverError::NoResult(reason)),
                Some(reason) => Err(DriverError::Rejected(reason)),
                None => read_part(&*R::default_serde(), record.value, &context),
            });
        });
        reply.unwrap_or(Err(DriverError::NoReply))
    }
}
