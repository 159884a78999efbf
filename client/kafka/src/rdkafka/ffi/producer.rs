//! Safe wrappers around librdkafka's producer. The safety comments refer to the rules of the parent module.
use std::{
    ffi::c_void,
    mem::ManuallyDrop,
    ptr::{self, NonNull},
    sync::{Arc, atomic::Ordering::SeqCst},
};

use millstream_cluster::internal::{ProducerRecord, Throttling, TopicHandle, Waker};
use millstream_record::Headers;
use rdkafka_sys::{self as sys, rd_kafka_type_t as Kind};

use super::{Handle, INVALID_ARG, Message, PartitionList, RawError, Result, Shared, c_string, check, describe};
use crate::{connection::codes::is_record_error, rdkafka::deliveries::Deliveries};

pub(super) extern "C" fn on_delivery(
    _: *mut sys::rd_kafka_t,
    message: *const sys::rd_kafka_message_t,
    opaque: *mut c_void,
) {
    // SAFETY: the message is valid during the call, and its error code is read as an integer (rule "Codes"). Access to
    // `deliveries` is exclusive: this callback runs inside a call by the thread that owns the producer, and that thread
    // holds no reference to `deliveries` meanwhile (rule "Callbacks").
    unsafe {
        let code = ptr::addr_of!((*message).err).cast::<i32>().read();
        let deliveries = &mut *(*opaque.cast::<Shared>()).deliveries.get();
        // The message's opaque pointer holds the topic number plus one, so that it is never null.
        let topic = ((*message)._private as usize).wrapping_sub(1) as u32;
        let partition = (*message).partition;
        deliveries.report(topic, partition, (*message).offset, code);
        if is_record_error(code)
            && let Some(message) = NonNull::new(message.cast_mut())
        {
            // librdkafka hides the timestamp of a message that has an error. The message is mutable memory that only
            // this thread uses, and librdkafka destroys it after the call.
            let error = ptr::addr_of_mut!((*message.as_ptr()).err).cast::<i32>();
            error.write(0);
            let borrowed = ManuallyDrop::new(Message(message));
            let (record, headers) = (borrowed.record(), Headers::new());
            record.headers.read_into(&headers);
            let mut record = ProducerRecord::new(TopicHandle(topic), partition, record.key, record.value)
                .with_timestamp(record.timestamp);
            record.headers = Some(&headers);
            deliveries.refuse(&record, code);
            error.write(code);
        }
    }
}

/// A producer and its topics. Every call that runs delivery reports takes `&mut self`, so only one thread can do so at
/// a time.
pub(in crate::rdkafka) struct ProducerHandle {
    topics: Vec<Topic>,
    handle: Arc<Handle>,
}

struct Topic {
    raw: NonNull<sys::rd_kafka_topic_t>,
    _owner: Arc<Handle>,
}

// SAFETY: topic handles may be used from any thread.
unsafe impl Send for Topic {}

impl Drop for Topic {
    fn drop(&mut self) {
        // SAFETY: owned and destroyed once; the client is live (rule "Owner").
        unsafe { sys::rd_kafka_topic_destroy(self.raw.as_ptr()) }
    }
}

impl Drop for ProducerHandle {
    fn drop(&mut self) {
        self.handle.shared().is_abandoned.store(true, SeqCst);
    }
}

impl ProducerHandle {
    pub(in crate::rdkafka) fn new(
        settings: &[(String, String)],
        throttling: Throttling,
        waker: Arc<dyn Waker>,
    ) -> Result<Self> {
        let handle = Handle::new(Kind::RD_KAFKA_PRODUCER, settings, throttling, waker)?;
        Ok(Self {
            topics: Vec::new(),
            handle,
        })
    }

    /// Registers a topic and returns its number, counting from 0. With `uses_lz4`, its batches are compressed.
    pub(in crate::rdkafka) fn add_topic(&mut self, name: &str, uses_lz4: bool) -> Result<u32> {
        let name = c_string(name)?;
        // SAFETY: the client is live and the strings are copied. The topic takes over the configuration, which is a copy.
        let raw = unsafe {
            let conf = sys::rd_kafka_default_topic_conf_dup(self.handle.raw());
            if uses_lz4 {
                sys::rd_kafka_topic_conf_set(conf, c"compression.codec".as_ptr(), c"lz4".as_ptr(), ptr::null_mut(), 0);
            }
            sys::rd_kafka_topic_new(self.handle.raw(), name.as_ptr(), conf)
        };
        let raw = NonNull::new(raw).ok_or_else(|| RawError::local(INVALID_ARG, "not a legal topic name"))?;
        let number = self.topics.len() as u32;
        self.topics.push(Topic {
            raw,
            _owner: self.handle.clone(),
        });
        Ok(number)
    }

    /// Fetches the partition count of a topic, blocking for at most `timeout_ms`.
    pub(in crate::rdkafka) fn partition_count(&mut self, topic: u32, timeout_ms: i32) -> Result<i32> {
        let topic = self.topics.get(topic as usize).ok_or_else(unknown_topic)?;
        let mut metadata: *const sys::rd_kafka_metadata = ptr::null();
        // SAFETY: the client and topic are live. On success we own the metadata, which has `topic_cnt` topics. Codes
        // are read as integers.
        unsafe {
            let result =
                sys::rd_kafka_metadata(self.handle.raw(), 0, topic.raw.as_ptr(), &mut metadata, timeout_ms) as i32;
            if result != 0 || metadata.is_null() {
                return Err(RawError::local(result, describe(result)));
            }
            let mut count = Err(unknown_topic());
            if (*metadata).topic_cnt > 0 {
                let first = (*metadata).topics;
                let code = ptr::addr_of!((*first).err).cast::<i32>().read();
                count = match code {
                    0 => Ok((*first).partition_cnt),
                    code => Err(RawError::local(code, describe(code))),
                };
            }
            sys::rd_kafka_metadata_destroy(metadata);
            count
        }
    }

    /// Queues a copy of a record. If `timestamp` is 0, librdkafka uses the current time. Fails with `_QUEUE_FULL` if
    /// the producer's queue has no room.
    pub(in crate::rdkafka) fn produce(&mut self, record: &ProducerRecord<'_>, timestamp: i64) -> Result<()> {
        use sys::rd_kafka_vtype_t as tag;
        let number = record.topic.0 as usize;
        let topic = self.topics.get(number).ok_or_else(unknown_topic)?.raw.as_ptr();
        let headers = match record.headers {
            Some(headers) if !headers.is_empty() => Some(OutgoingHeaders::new(headers)?),
            _ => None,
        };
        let opaque = (number + 1) as *mut c_void;
        let flags = sys::RD_KAFKA_MSG_F_COPY;
        let (key, value) = (memory_argument(record.key), memory_argument(record.value));
        let raw_headers = headers.as_ref().map_or(ptr::null_mut(), |headers| headers.0.as_ptr());
        type Value = sys::rd_kafka_vu_s__bindgen_ty_1;
        let argument = |vtype, u| sys::rd_kafka_vu_t { vtype, u };
        let arguments = [
            argument(tag::RD_KAFKA_VTYPE_RKT, Value { rkt: topic }),
            argument(tag::RD_KAFKA_VTYPE_PARTITION, Value { i32_: record.partition }),
            argument(tag::RD_KAFKA_VTYPE_MSGFLAGS, Value { i: flags }),
            argument(tag::RD_KAFKA_VTYPE_VALUE, Value { mem: value }),
            argument(tag::RD_KAFKA_VTYPE_KEY, Value { mem: key }),
            argument(tag::RD_KAFKA_VTYPE_TIMESTAMP, Value { i64_: timestamp }),
            argument(tag::RD_KAFKA_VTYPE_OPAQUE, Value { ptr: opaque }),
            argument(tag::RD_KAFKA_VTYPE_HEADERS, Value { headers: raw_headers }),
        ];
        let count = if headers.is_some() {
            arguments.len()
        } else {
            arguments.len() - 1
        };
        // SAFETY: the client and topic are live; each of the `count` arguments sets the union member for its tag; key
        // and value are copied (F_COPY) before the call returns. librdkafka takes ownership of the headers on success.
        check(unsafe { sys::rd_kafka_produceva(self.handle.raw(), arguments.as_ptr(), count) })?;
        std::mem::forget(headers);
        Ok(())
    }

    /// Runs delivery reports and error callbacks, waiting at most `timeout_ms` for the first. Returns any client error.
    pub(in crate::rdkafka) fn poll(&mut self, timeout_ms: i32) -> Option<RawError> {
        // SAFETY: the client is live; delivery reports run here (rule "Callbacks").
        unsafe { sys::rd_kafka_poll(self.handle.raw(), timeout_ms) };
        self.handle.take_client_error()
    }

    /// Sends the queued records without lingering. Returns whether nothing is left in flight.
    pub(in crate::rdkafka) fn flush(&mut self, timeout_ms: i32) -> bool {
        // SAFETY: as in `poll`.
        unsafe {
            sys::rd_kafka_flush(self.handle.raw(), timeout_ms);
            sys::rd_kafka_outq_len(self.handle.raw()) == 0
        }
    }

    /// Returns the accumulated delivery reports.
    pub(in crate::rdkafka) fn deliveries(&mut self) -> &mut Deliveries {
        // SAFETY: rule "Callbacks": reports run only inside calls that need `&mut self`, which this borrow excludes.
        unsafe { &mut *self.handle.shared().deliveries.get() }
    }

    /// Returns the number of transaction requests that were sent without a response. Each may still take effect.
    pub(in crate::rdkafka) fn outstanding(&self) -> u64 {
        self.handle.shared().outstanding.count()
    }

    pub(in crate::rdkafka) fn init_transactions(&mut self, timeout_ms: i32) -> Result<()> {
        // SAFETY: the client is live.
        check(unsafe { sys::rd_kafka_init_transactions(self.handle.raw(), timeout_ms) })
    }

    pub(in crate::rdkafka) fn begin_transaction(&mut self) -> Result<()> {
        // SAFETY: the client is live.
        check(unsafe { sys::rd_kafka_begin_transaction(self.handle.raw()) })
    }

    pub(in crate::rdkafka) fn offsets_sender(&self) -> OffsetsSender {
        OffsetsSender(self.handle.clone())
    }

    pub(in crate::rdkafka) fn commit_transaction(&mut self, timeout_ms: i32) -> Result<()> {
        // SAFETY: the client is live; delivery reports run here.
        check(unsafe { sys::rd_kafka_commit_transaction(self.handle.raw(), timeout_ms) })
    }

    pub(in crate::rdkafka) fn abort_transaction(&mut self, timeout_ms: i32) -> Result<()> {
        // SAFETY: the client is live; delivery reports run here.
        check(unsafe { sys::rd_kafka_abort_transaction(self.handle.raw(), timeout_ms) })
    }
}

/// A handle for sending offsets to a transaction. That is the only librdkafka call that may block forever, so the
/// handle can be moved to another thread. It keeps the client alive.
pub(in crate::rdkafka) struct OffsetsSender(Arc<Handle>);

impl OffsetsSender {
    pub(in crate::rdkafka) fn send(
        &self,
        offsets: &PartitionList,
        group: &GroupMetadata,
        timeout_ms: i32,
    ) -> Result<()> {
        // SAFETY: client, list and metadata are live and only read; no delivery report runs here.
        check(unsafe {
            sys::rd_kafka_send_offsets_to_transaction(self.0.raw(), offsets.0.as_ptr(), group.0.as_ptr(), timeout_ms)
        })
    }
}

fn unknown_topic() -> RawError {
    RawError::local(-188, "unknown topic")
}

fn memory_argument(data: Option<&[u8]>) -> sys::rd_kafka_vu_s__bindgen_ty_1__bindgen_ty_1 {
    // An empty slice has a non-null pointer, so it stays distinct from null.
    let (ptr, size) = data.map_or((ptr::null(), 0), |data| (data.as_ptr(), data.len()));
    sys::rd_kafka_vu_s__bindgen_ty_1__bindgen_ty_1 {
        ptr: ptr.cast_mut().cast(),
        size,
    }
}

struct OutgoingHeaders(NonNull<sys::rd_kafka_headers_t>);

impl OutgoingHeaders {
    fn new(headers: &Headers) -> Result<Self> {
        // SAFETY: no preconditions.
        let raw = unsafe { sys::rd_kafka_headers_new(headers.len()) };
        let list = Self(NonNull::new(raw).ok_or_else(|| RawError::local(INVALID_ARG, "out of memory"))?);
        headers.for_each(|name, value| {
            let (data, size) = value.map_or((ptr::null(), 0), |value| (value.as_ptr(), value.len() as isize));
            // SAFETY: we own the list; the name (with its length) and the value are copied.
            unsafe {
                sys::rd_kafka_header_add(raw, name.as_ptr().cast(), name.len() as isize, data.cast(), size);
            }
        });
        Ok(list)
    }
}

impl Drop for OutgoingHeaders {
    fn drop(&mut self) {
        // SAFETY: owned and destroyed once. Headers that librdkafka has taken are forgotten instead of dropped.
        unsafe { sys::rd_kafka_headers_destroy(self.0.as_ptr()) }
    }
}

/// The identity under which a transaction commits offsets.
pub(in crate::rdkafka) struct GroupMetadata(NonNull<sys::rd_kafka_consumer_group_metadata_t>);

// SAFETY: it has a single owner, and may be read and freed on any thread.
unsafe impl Send for GroupMetadata {}

impl GroupMetadata {
    pub(in crate::rdkafka) fn new(group_id: &str, member_id: &str, epoch: i32) -> Result<Self> {
        let (group_id, member_id) = (c_string(group_id)?, c_string(member_id)?);
        // SAFETY: strings are terminated and copied; a null instance id is allowed.
        let raw = unsafe {
            sys::rd_kafka_consumer_group_metadata_new_with_genid(
                group_id.as_ptr(),
                epoch,
                member_id.as_ptr(),
                ptr::null(),
            )
        };
        NonNull::new(raw)
            .map(Self)
            .ok_or_else(|| RawError::local(INVALID_ARG, "no group metadata"))
    }
}

impl Drop for GroupMetadata {
    fn drop(&mut self) {
        // SAFETY: owned and destroyed once.
        unsafe { sys::rd_kafka_consumer_group_metadata_destroy(self.0.as_ptr()) }
    }
}
