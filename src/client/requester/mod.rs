//! Sends requests to an application and awaits their replies.
mod error;
mod io;
mod metadata;
mod pending;

use std::{
    borrow::Borrow,
    fmt,
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use futures::future::BoxFuture;

pub use self::error::RequestError;
use self::pending::{Limits, Message, Pending};
use super::{decode, writer::encode};
use crate::{
    cluster::{Cluster, Headers},
    dsl::{
        internal::request_headers::{DEADLINE, REPLY_TOPIC, REQUEST_ID},
        serde::{SerdeContext, SharedSerde},
    },
    error::{Error, Result},
    task::partition_of,
};

/// A client that sends [requests](crate::prelude::StreamsBuilder::requests) with keys `K` and values `V` to an
/// application, and receives replies `R`. Created by [`ClusterExt::requester`](super::ClusterExt::requester).
///
/// It has a thread, a producer and a consumer, so create one per process and clone it. It joins no group.
///
/// ```
/// use millstream::prelude::*;
///
/// # #[tokio::main]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let builder = StreamsBuilder::exact();
/// builder.requests::<String, i64>("payments", "counts").group_by_key().count().to_stream().reply();
/// let cluster = MemoryCluster::new();
/// cluster.create_request_topics(&["payments"], 3)?;
/// cluster.create_topics(&["counts"], 3)?;
/// let app = KafkaStreams::builder("cards").start_on(cluster.clone(), builder.build()?).await?;
///
/// let client = cluster.requester::<String, i64, i64>("payments", "counts")?;
/// assert_eq!(client.request("card", 500).id("payment-1").await?, 1);
/// assert_eq!(client.request("card", 500).id("payment-1").await?, 1, "a retry is not counted");
/// # app.close(CloseOptions::default()).await?;
/// # Ok(())
/// # }
/// ```
pub struct Requester<K, V, R> {
    inner: Arc<Inner<K, V, R>>,
    limits: Limits,
}

/// The serdes of the keys, the values and the replies.
pub(crate) type Serdes<K, V, R> = (SharedSerde<K>, SharedSerde<V>, SharedSerde<R>);

struct Inner<K, V, R> {
    pending: Arc<Pending>,
    requests: Arc<str>,
    replies: Arc<str>,
    serdes: Serdes<K, V, R>,
}

impl<K, V, R> Drop for Inner<K, V, R> {
    fn drop(&mut self) {
        self.pending.close();
    }
}

impl<K, V, R> Clone for Requester<K, V, R> {
    fn clone(&self) -> Self {
        Self {
            inner: self.inner.clone(),
            limits: self.limits,
        }
    }
}

impl<K, V, R> fmt::Debug for Requester<K, V, R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut fields = f.debug_struct("Requester");
        fields.field("topic", &self.inner.requests).finish_non_exhaustive()
    }
}

impl<K, V, R> Requester<K, V, R> {
    pub(super) fn open(
        cluster: Box<dyn Cluster>,
        requests: &str,
        replies: &str,
        serdes: Serdes<K, V, R>,
    ) -> Result<Self> {
        let (pending, requests, replies) = (Arc::new(Pending::new()), Arc::from(requests), Arc::from(replies));
        io::start(cluster, (Arc::clone(&requests), Arc::clone(&replies)), pending.clone())?;
        let inner = Arc::new(Inner {
            pending,
            requests,
            replies,
            serdes,
        });
        let limits = Limits {
            requests: 10_000,
            bytes: 16 << 20,
            timeout: Duration::from_secs(5),
        };
        Ok(Self { inner, limits })
    }

    /// Sets how many requests may await their replies, counted over all clones of this requester. A request beyond the
    /// limit fails with [`Overloaded`](RequestError::Overloaded). Default: 10,000.
    #[must_use]
    pub fn max_pending(mut self, requests: usize) -> Self {
        self.limits.requests = requests;
        self
    }

    /// Like [`max_pending`](Self::max_pending), but limits the total size of keys, values and headers. Default: 16 MiB.
    #[must_use]
    pub fn max_pending_bytes(mut self, bytes: usize) -> Self {
        self.limits.bytes = bytes;
        self
    }

    /// Sets the default timeout of requests. A request can [override it](Request::timeout). Default: 5 s.
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.limits.timeout = timeout;
        self
    }

    /// Prepares a request. Await it in a Tokio runtime to send it and to receive the reply or a [`RequestError`].
    pub fn request(&self, key: impl Into<K>, value: impl Borrow<V>) -> Request<K, V, R> {
        Request {
            message: self.serialize(&key.into(), value.borrow()),
            id: None,
            client: self.clone(),
        }
    }

    fn serialize(&self, key: &K, value: &V) -> Result<Message> {
        let (topic, (keys, values, _)) = (&*self.inner.requests, &self.inner.serdes);
        let (headers, mut key_bytes, mut value_bytes) = (Headers::new(), Vec::new(), Vec::new());
        let key = encode(&**keys, key, &SerdeContext::key(topic, &headers), &mut key_bytes)?;
        let at = SerdeContext::value(topic, &headers);
        let value = encode(&**values, value, &at, &mut value_bytes)?;
        headers.add(REPLY_TOPIC, Some(self.inner.replies.as_bytes()));
        Ok(Message::new(key, value, &headers))
    }

    #[cfg(feature = "http")]
    pub(crate) fn parts(&self) -> (&str, &Serdes<K, V, R>) {
        (&self.inner.requests, &self.inner.serdes)
    }
}

/// A request that is sent when it is awaited. Dropping its future removes it from the pending requests.
#[must_use = "nothing is sent before the request is awaited"]
pub struct Request<K, V, R> {
    client: Requester<K, V, R>,
    message: Result<Message>,
    id: Option<Vec<u8>>,
}
millstream_dsl::internal::opaque_debug!(Request<K, V, R>);

impl<K, V, R> Request<K, V, R> {
    /// Sets an idempotency ID of 1 to 256 bytes. Any process can then repeat the request with the same key and ID: it
    /// is processed once, and every attempt gets the same reply. Default: no ID, so each attempt is a new request.
    ///
    /// An exact topology rejects a retry with another value. Values are compared by a hash of their bytes. With a JSON
    /// serde, white space, the order of fields and null fields do not count.
    ///
    /// Up to 16 retries of one request can wait for its result. A further one replaces the oldest, which times out.
    /// With `commit_when_idle`, a waiting retry can get the result 50 ms later than the first attempt.
    pub fn id(mut self, id: impl AsRef<[u8]>) -> Self {
        self.id = Some(id.as_ref().to_vec());
        self
    }

    /// Sets how long to wait for the reply. Default: [that of the requester](Requester::timeout).
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.client.limits.timeout = timeout;
        self
    }

    /// Sets the time after which the application [rejects](RequestError::Rejected) the request instead of counting it,
    /// as after an outage. A retry of a counted request still gets its reply. Default: none.
    ///
    /// A request from before the application's first start or last reset is judged only by its arrival, with a warning.
    /// Otherwise a reset would count none.
    pub fn deadline(self, deadline: SystemTime) -> Self {
        let ms = deadline.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
        self.header(DEADLINE, i64::try_from(ms).unwrap_or(i64::MAX).to_string())
    }

    /// Adds a record header, such as `traceparent`.
    ///
    /// `traceparent`, `tracestate`, `baggage`, `b3`, `X-B3-*` and `uber-trace-id` are copied to the reply, up to 8 KiB
    /// each. A retry that waits for the result gets those of the first attempt.
    pub fn header(mut self, name: &str, value: impl AsRef<[u8]>) -> Self {
        if let Ok(message) = &mut self.message {
            message.headers.push((name.to_owned(), Some(value.as_ref().to_vec())));
        }
        self
    }

    async fn call(self) -> std::result::Result<R, RequestError> {
        let text = |error: Error| error.message().to_owned();
        let (inner, mut message) = (
            &self.client.inner,
            self.message.map_err(text).map_err(RequestError::Rejected)?,
        );
        let (keys, _, replies) = &inner.serdes;
        let count = inner.pending.request_partitions.get();
        let partition = match (&message.key, &self.id) {
            (Some(key), _) => partition_of(keys.partition_bytes(key).unwrap_or(key), count),
            (None, Some(id)) => partition_of(id, count),
            (None, None) => partition_of(uuid::Uuid::new_v4().as_bytes(), count),
        };
        (message.headers).extend(self.id.map(|id| (REQUEST_ID.to_owned(), Some(id))));
        let reply = inner.pending.call(partition, message, self.client.limits).await?;
        let headers = reply.headers();
        let at = SerdeContext::value(&inner.replies, &headers);
        decode(&**replies, reply.value.as_deref(), &at).map_err(|error| RequestError::UnreadableReply(text(error)))
    }
}

impl<K: 'static, V: 'static, R: 'static> IntoFuture for Request<K, V, R> {
    type Output = std::result::Result<R, RequestError>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.call())
    }
}
