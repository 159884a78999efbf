//! Safe wrappers around librdkafka. This is the only module in the project that contains `unsafe`.
//!
//! The safety comments refer to these rules:
//! - **Owner**: everything created from a client (queue, topic, message) holds an `Arc` of its [`Handle`], so the
//!   client outlives these objects. librdkafka's handles may be used from any thread.
//! - **Callbacks**: the wake-up, log, error and request callbacks may run on librdkafka's threads, and touch only
//!   `Sync` state. While a [`ProducerHandle`] exists, delivery reports run only inside `rd_kafka_poll`, `flush` and the
//!   transaction calls of the thread that owns it, and have exclusive access to [`Deliveries`] during those calls.
//! - **Codes**: error codes are read as integers, because a broker may send a code that the bindings' enum lacks.
use std::{
    cell::UnsafeCell,
    ffi::{CStr, CString, c_char, c_int, c_void},
    ptr::{self, NonNull},
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering::SeqCst},
        mpsc,
    },
    time::{Duration, Instant},
};

use millstream_cluster::internal::{Throttling, Waker};
use millstream_record::{HeaderSource, RawHeaders, RawRecord};
use rdkafka_sys::{self as sys, rd_kafka_type_t as Kind};

use super::{deliveries::Deliveries, outstanding::OutstandingRequests};
use crate::connection::quota;

mod producer;

pub(super) use producer::{GroupMetadata, ProducerHandle};

/// How long destroying a client may take before a warning is logged. It continues in the background.
const DESTROY_DEADLINE: Duration = Duration::from_secs(10);

unsafe extern "C" {
    // Redeclared because the bindings return an enum, for which an unknown code would be an invalid value.
    #[link_name = "rd_kafka_error_code"]
    fn error_code(error: *const sys::rd_kafka_error_t) -> c_int;
    // Redeclared because the bindings take that enum as the argument.
    #[link_name = "rd_kafka_err2str"]
    fn error_text(code: c_int) -> *const c_char;
}

/// An error from librdkafka.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct RawError {
    pub(super) code: i32,
    pub(super) message: String,
    pub(super) fatal: bool,
    pub(super) retriable: bool,
    pub(super) requires_abort: bool,
}

impl RawError {
    pub(super) fn local(code: i32, message: impl Into<String>) -> Self {
        Self {
            code,
            message: message.into(),
            ..Self::default()
        }
    }
}

/// Returns librdkafka's description of an error code.
pub(super) fn describe(code: i32) -> String {
    // SAFETY: takes any integer; the text is static.
    unsafe { text(error_text(code)) }
}

type Result<T> = std::result::Result<T, RawError>;

/// The API key of Metadata.
const METADATA: i16 = 3;
const INVALID_ARG: i32 = -186;
const NO_ERROR: sys::rd_kafka_resp_err_t = sys::rd_kafka_resp_err_t::RD_KAFKA_RESP_ERR_NO_ERROR;
/// The name of the request interceptors.
const NAME: &CStr = c"millstream";

/// Converts and frees an error object. Null means success.
fn check(error: *mut sys::rd_kafka_error_t) -> Result<()> {
    let Some(error) = NonNull::new(error) else {
        return Ok(());
    };
    // SAFETY: the caller owns a non-null error object from librdkafka. It is valid until it is destroyed, which happens
    // exactly once, here, after its string is copied.
    unsafe {
        let raw = error.as_ptr();
        let raw_error = RawError {
            code: error_code(raw),
            message: text(sys::rd_kafka_error_string(raw)),
            fatal: sys::rd_kafka_error_is_fatal(raw) != 0,
            retriable: sys::rd_kafka_error_is_retriable(raw) != 0,
            requires_abort: sys::rd_kafka_error_txn_requires_abort(raw) != 0,
        };
        sys::rd_kafka_error_destroy(raw);
        Err(raw_error)
    }
}

/// Copies a C string, or returns an empty string for null.
///
/// # Safety
/// `string` must be null or point to a NUL-terminated string that is valid during the call.
unsafe fn text(string: *const c_char) -> String {
    if string.is_null() {
        return String::new();
    }
    // SAFETY: guaranteed by the caller.
    unsafe { CStr::from_ptr(string) }.to_string_lossy().into_owned()
}

fn c_string(text: &str) -> Result<CString> {
    CString::new(text).map_err(|_| RawError::local(INVALID_ARG, "a name or value contains a NUL byte"))
}

/// The state that callbacks access. It is created before the client and freed after it.
struct Shared {
    waker: Arc<dyn Waker>,
    /// With the API whose throttle times librdkafka reports: Fetch or Produce.
    throttling: (Throttling, i16),
    client_error: Mutex<Option<RawError>>,
    outstanding: OutstandingRequests,
    metadata_responses: AtomicU64,
    /// Whether the [`ProducerHandle`] has been dropped. A blocked [`OffsetsSender`] may still keep the client alive.
    is_abandoned: AtomicBool,
    deliveries: UnsafeCell<Deliveries>,
}

/// A librdkafka client. It is destroyed on a separate thread once everything created from it has been dropped.
pub(super) struct Handle {
    rk: NonNull<sys::rd_kafka_t>,
    shared: NonNull<Shared>,
}

// SAFETY: librdkafka's client handle is thread-safe. In `Shared`, `deliveries` follows the rule "Callbacks", and all
// other fields are `Sync`.
unsafe impl Send for Handle {}
// SAFETY: as above.
unsafe impl Sync for Handle {}

impl Handle {
    /// Creates a client. The error for an unknown or invalid setting contains its name, but never its value.
    pub(super) fn new(
        kind: Kind,
        settings: &[(String, String)],
        throttling: Throttling,
        waker: Arc<dyn Waker>,
    ) -> Result<Arc<Self>> {
        let mut error = [0 as c_char; 512];
        // SAFETY: no preconditions; we own the configuration until `rd_kafka_new` succeeds.
        let conf = unsafe { sys::rd_kafka_conf_new() };
        for (name, value) in settings {
            if let Err(refused) = set(conf, name, value) {
                // SAFETY: we own `conf` and do not use it again.
                unsafe { sys::rd_kafka_conf_destroy(conf) };
                return Err(refused);
            }
        }
        let shared = Box::new(Shared {
            waker,
            throttling: (throttling, i16::from(kind == Kind::RD_KAFKA_CONSUMER)),
            client_error: Mutex::new(None),
            outstanding: OutstandingRequests::default(),
            metadata_responses: AtomicU64::new(0),
            is_abandoned: AtomicBool::new(false),
            deliveries: UnsafeCell::new(Deliveries::default()),
        });
        // Only shared references to it are created until it is freed.
        let shared = Box::into_non_null(shared);
        // SAFETY: `conf` is valid; the callbacks have the types librdkafka expects and `shared` outlives the client;
        // `error` is a buffer of the length given.
        let rk = unsafe {
            sys::rd_kafka_conf_set_opaque(conf, shared.as_ptr().cast());
            sys::rd_kafka_conf_set_log_cb(conf, Some(on_log));
            sys::rd_kafka_conf_set_error_cb(conf, Some(on_error));
            sys::rd_kafka_conf_set_throttle_cb(conf, Some(on_throttle));
            if kind == Kind::RD_KAFKA_PRODUCER {
                sys::rd_kafka_conf_set_dr_msg_cb(conf, Some(producer::on_delivery));
                #[cfg(unix)]
                sys::rd_kafka_conf_set_connect_cb(conf, Some(on_connect));
            }
            sys::rd_kafka_conf_interceptor_add_on_new(conf, NAME.as_ptr(), Some(on_new), shared.as_ptr().cast());
            sys::rd_kafka_new(kind, conf, error.as_mut_ptr(), error.len())
        };
        let Some(rk) = NonNull::new(rk) else {
            // SAFETY: after a failure we still own `conf`, no client exists that could use `shared`, and librdkafka has
            // written a NUL-terminated string.
            return Err(unsafe {
                sys::rd_kafka_conf_destroy(conf);
                drop(Box::from_raw(shared.as_ptr()));
                RawError::local(INVALID_ARG, text(error.as_ptr()))
            });
        };
        let handle = Arc::new(Self { rk, shared });
        if kind == Kind::RD_KAFKA_CONSUMER {
            // SAFETY: the client is a live consumer.
            unsafe { sys::rd_kafka_poll_set_consumer(rk.as_ptr()) };
        }
        Ok(handle)
    }

    fn raw(&self) -> *mut sys::rd_kafka_t {
        self.rk.as_ptr()
    }

    fn shared(&self) -> &Shared {
        // SAFETY: freed only after the client is destroyed, which is after `self` is gone; never borrowed mutably.
        unsafe { self.shared.as_ref() }
    }

    fn take_client_error(&self) -> Option<RawError> {
        self.shared()
            .client_error
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .take()
    }
}

/// Returns librdkafka's errors for these settings. They contain names, but no values.
pub(super) fn config_errors<'a>(settings: impl Iterator<Item = (&'a str, &'a str)>) -> Vec<String> {
    // SAFETY: no preconditions; we own the configuration and destroy it below.
    let conf = unsafe { sys::rd_kafka_conf_new() };
    let refused = settings.filter_map(|(name, value)| set(conf, name, value).err());
    let refused = refused.map(|error| error.message).collect();
    // SAFETY: we own `conf` and do not use it again.
    unsafe { sys::rd_kafka_conf_destroy(conf) };
    refused
}

fn set(conf: *mut sys::rd_kafka_conf_t, name: &str, value: &str) -> Result<()> {
    let (c_name, c_value) = (c_string(name)?, c_string(value)?);
    // SAFETY: `conf` is valid, because the caller created it; the strings are NUL-terminated and copied; a null error
    // buffer of size 0 is allowed. The error text is not requested, because it may contain the value.
    let result = unsafe { sys::rd_kafka_conf_set(conf, c_name.as_ptr(), c_value.as_ptr(), ptr::null_mut(), 0) };
    match result {
        sys::rd_kafka_conf_res_t::RD_KAFKA_CONF_OK => Ok(()),
        sys::rd_kafka_conf_res_t::RD_KAFKA_CONF_UNKNOWN => Err(RawError::local(
            INVALID_ARG,
            format!("unknown property {name}, or not supported by this build"),
        )),
        sys::rd_kafka_conf_res_t::RD_KAFKA_CONF_INVALID => Err(RawError::local(
            INVALID_ARG,
            format!("property {name} has an invalid value"),
        )),
    }
}

/// Moves the pointers of a client to the thread that destroys it.
struct ClosingClient(NonNull<sys::rd_kafka_t>, NonNull<Shared>);
// SAFETY: both may be used from any thread, and this is their only owner.
unsafe impl Send for ClosingClient {}

impl ClosingClient {
    fn destroy(self) {
        // SAFETY: the last owner has been dropped (rule "Owner"), so nothing created from the client exists. Each
        // pointer is freed once, and `Shared` only after the client, whose callbacks may use it until then.
        unsafe {
            sys::rd_kafka_destroy(self.0.as_ptr());
            drop(Box::from_raw(self.1.as_ptr()));
        }
    }
}

impl Drop for Handle {
    /// Destroys the client on another thread, because that may block on broker threads or unreachable brokers. Logs a
    /// warning if it exceeds the deadline.
    fn drop(&mut self) {
        let client = ClosingClient(self.rk, self.shared);
        let (done, finished) = mpsc::channel();
        let worker = move || {
            client.destroy();
            let _ = done.send(());
        };
        let spawned = std::thread::Builder::new()
            .name("millstream-close".into())
            .spawn(worker);
        let watcher = move || {
            if finished.recv_timeout(DESTROY_DEADLINE) == Err(mpsc::RecvTimeoutError::Timeout) {
                tracing::warn!(
                    "a Kafka client is still closing after {DESTROY_DEADLINE:?}; it continues in the background"
                );
            }
        };
        let watched = spawned.and_then(|_| {
            std::thread::Builder::new()
                .name("millstream-close".into())
                .spawn(watcher)
        });
        if let Err(error) = watched {
            tracing::warn!(%error, "could not start a thread to close a Kafka client");
        }
    }
}

extern "C" fn on_log(_: *const sys::rd_kafka_t, level: c_int, facility: *const c_char, message: *const c_char) {
    // SAFETY: librdkafka passes terminated strings that live during the call.
    let (facility, message) = unsafe { (text(facility), text(message)) };
    super::log::forward(level, &facility, &message);
}

extern "C" fn on_error(_: *mut sys::rd_kafka_t, code: c_int, reason: *const c_char, opaque: *mut c_void) {
    // SAFETY: `opaque` is the `Shared` given at creation, which outlives the client; `reason` is a terminated string.
    let (shared, message) = unsafe { (&*opaque.cast::<Shared>(), text(reason)) };
    let error = RawError::local(code, message);
    *shared.client_error.lock().unwrap_or_else(PoisonError::into_inner) = Some(error);
    shared.waker.wake();
}

extern "C" fn on_throttle(_: *mut sys::rd_kafka_t, _: *const c_char, _: i32, throttle_ms: c_int, opaque: *mut c_void) {
    // SAFETY: as in `on_error`; only `Sync` state is touched.
    let (throttling, api) = &unsafe { &*opaque.cast::<Shared>() }.throttling;
    quota::record(throttling, *api, throttle_ms, Instant::now());
}

extern "C" fn on_wake(_: *mut sys::rd_kafka_t, opaque: *mut c_void) {
    // SAFETY: as in `on_error`; only `Sync` state is touched.
    unsafe { &*opaque.cast::<Shared>() }.waker.wake();
}

/// Connects a socket, unless the producer was abandoned. Its lost TxnOffsetCommit request may be waiting for this
/// connection. A broker before Kafka 4.0 would reject that request for its epoch, but would also forget the pending
/// offsets of the next producer, which has the same producer ID.
#[cfg(unix)]
extern "C" fn on_connect(
    socket: c_int,
    address: *const libc::sockaddr,
    length: c_int,
    _: *const c_char,
    opaque: *mut c_void,
) -> c_int {
    // SAFETY: as in `on_error`; only `Sync` state is touched.
    if unsafe { &*opaque.cast::<Shared>() }.is_abandoned.load(SeqCst) {
        return libc::ECONNREFUSED;
    }
    // SAFETY: librdkafka passes an open socket, and an address of this length that lives during the call.
    if unsafe { libc::connect(socket, address, length.cast_unsigned()) } == 0 {
        return 0;
    }
    let error = std::io::Error::last_os_error().raw_os_error();
    error.filter(|code| *code != libc::EINPROGRESS).unwrap_or(0)
}

/// Installs the interceptors that count requests and responses. Runs while the client is created.
extern "C" fn on_new(
    rk: *mut sys::rd_kafka_t,
    _: *const sys::rd_kafka_conf_t,
    opaque: *mut c_void,
    _: *mut c_char,
    _: usize,
) -> sys::rd_kafka_resp_err_t {
    // SAFETY: the client is valid during its creation; the name and callbacks are static, and `opaque` outlives the
    // client.
    unsafe {
        let sent = sys::rd_kafka_interceptor_add_on_request_sent(rk, NAME.as_ptr(), Some(on_request_sent), opaque);
        let received =
            sys::rd_kafka_interceptor_add_on_response_received(rk, NAME.as_ptr(), Some(on_response_received), opaque);
        if sent != NO_ERROR { sent } else { received }
    }
}

/// Called once the whole request has been written to the socket. It may reach the broker at any later time.
extern "C" fn on_request_sent(
    _: *mut sys::rd_kafka_t,
    _: c_int,
    _: *const c_char,
    _: i32,
    api_key: i16,
    _: i16,
    _: i32,
    _: usize,
    opaque: *mut c_void,
) -> sys::rd_kafka_resp_err_t {
    // SAFETY: as in `on_error`; only `Sync` state is touched.
    unsafe { &*opaque.cast::<Shared>() }.outstanding.record_request(api_key);
    NO_ERROR
}

/// Called for each response, and with `size` 0 for a request that was abandoned without one.
extern "C" fn on_response_received(
    _: *mut sys::rd_kafka_t,
    _: c_int,
    _: *const c_char,
    _: i32,
    api_key: i16,
    _: i16,
    _: i32,
    size: usize,
    _: i64,
    _: sys::rd_kafka_resp_err_t,
    opaque: *mut c_void,
) -> sys::rd_kafka_resp_err_t {
    if size > 0 {
        // SAFETY: as in `on_error`; only `Sync` state is touched.
        let shared = unsafe { &*opaque.cast::<Shared>() };
        shared.outstanding.record_response(api_key);
        if api_key == METADATA {
            shared.metadata_responses.fetch_add(1, SeqCst);
        }
    }
    NO_ERROR
}

// ---- lists

/// A list of partitions with offsets.
pub(super) struct PartitionList(NonNull<sys::rd_kafka_topic_partition_list_t>);

// SAFETY: the list has a single owner, and may be read and freed on any thread.
unsafe impl Send for PartitionList {}

impl PartitionList {
    /// Builds a list. Each item is a topic, a partition, an offset (possibly a logical one) and metadata.
    pub(super) fn new<'a>(items: impl IntoIterator<Item = (&'a str, i32, i64, &'a str)>) -> Result<Self> {
        // SAFETY: no preconditions.
        let list = unsafe { sys::rd_kafka_topic_partition_list_new(1) };
        let list = Self(NonNull::new(list).ok_or_else(|| RawError::local(INVALID_ARG, "out of memory"))?);
        for (topic, partition, offset, metadata) in items {
            let topic = c_string(topic)?;
            // SAFETY: we own the list, the name is copied, and the returned element is valid until the next addition.
            // The element takes ownership of the metadata and releases it with `free`, so `strdup` allocates it with
            // `malloc`. The stored length excludes the NUL.
            unsafe {
                let element = sys::rd_kafka_topic_partition_list_add(list.0.as_ptr(), topic.as_ptr(), partition);
                (*element).offset = offset;
                if !metadata.is_empty() {
                    let copy = c_string(metadata)?;
                    (*element).metadata = strdup(copy.as_ptr()).cast();
                    (*element).metadata_size = metadata.len();
                }
            }
        }
        Ok(list)
    }
}

unsafe extern "C" {
    fn strdup(string: *const c_char) -> *mut c_char;
}

impl Drop for PartitionList {
    fn drop(&mut self) {
        // SAFETY: owned and destroyed once; librdkafka copies the lists that it keeps.
        unsafe { sys::rd_kafka_topic_partition_list_destroy(self.0.as_ptr()) }
    }
}

// ---- consumer

/// A consumer that is assigned partitions and never subscribes.
pub(super) struct ConsumerHandle(Arc<Handle>);

impl ConsumerHandle {
    pub(super) fn new(settings: &[(String, String)], throttling: Throttling, waker: Arc<dyn Waker>) -> Result<Self> {
        Handle::new(Kind::RD_KAFKA_CONSUMER, settings, throttling, waker).map(Self)
    }

    /// Detaches a partition's queue from the main queue. Call it before assigning the partition, so that no record
    /// reaches the main queue. The waker is called whenever the queue becomes non-empty.
    pub(super) fn detach_queue(&self, topic: &str, partition: i32) -> Result<PartitionQueue> {
        let topic = c_string(topic)?;
        // SAFETY: the client is live, and we own the returned queue. `Shared` outlives the client, and the callback is
        // disabled before the queue is destroyed.
        unsafe {
            let queue = sys::rd_kafka_queue_get_partition(self.0.raw(), topic.as_ptr(), partition);
            let queue = NonNull::new(queue).ok_or_else(|| RawError::local(INVALID_ARG, "no such partition queue"))?;
            sys::rd_kafka_queue_forward(queue.as_ptr(), ptr::null_mut());
            sys::rd_kafka_queue_cb_event_enable(queue.as_ptr(), Some(on_wake), self.0.shared.as_ptr().cast());
            Ok(PartitionQueue {
                queue,
                owner: self.0.clone(),
            })
        }
    }

    pub(super) fn assign(&self, list: &PartitionList) -> Result<()> {
        // SAFETY: client and list are live; the list is only read.
        check(unsafe { sys::rd_kafka_incremental_assign(self.0.raw(), list.0.as_ptr()) })
    }

    pub(super) fn unassign(&self, list: &PartitionList) -> Result<()> {
        // SAFETY: as above.
        check(unsafe { sys::rd_kafka_incremental_unassign(self.0.raw(), list.0.as_ptr()) })
    }

    /// Returns the number of Metadata responses. Each is counted before librdkafka acts on it.
    pub(super) fn metadata_responses(&self) -> u64 {
        self.0.shared().metadata_responses.load(SeqCst)
    }

    /// Queries the leader for the start and end offsets.
    pub(super) fn bounds(&self, topic: &str, partition: i32, timeout_ms: i32) -> Result<(i64, i64)> {
        let topic = c_string(topic)?;
        let (mut first, mut end) = (0, 0);
        // SAFETY: the client is live, the name terminated; both numbers are written before the call returns.
        let result = unsafe {
            let (first, end) = (&raw mut first, &raw mut end);
            sys::rd_kafka_query_watermark_offsets(self.0.raw(), topic.as_ptr(), partition, first, end, timeout_ms)
                as i32
        };
        if result != 0 {
            return Err(RawError::local(result, describe(result)));
        }
        Ok((first, end))
    }

    /// Returns the high watermark from the last fetch response, without sending a request.
    pub(super) fn known_end(&self, topic: &str, partition: i32) -> Option<i64> {
        let topic = c_string(topic).ok()?;
        let (mut first, mut end) = (0, 0);
        // SAFETY: the client is live, the name terminated; both numbers are written before the call returns.
        let result = unsafe {
            let (first, end) = (&raw mut first, &raw mut end);
            sys::rd_kafka_get_watermark_offsets(self.0.raw(), topic.as_ptr(), partition, first, end) as i32
        };
        // The end is negative until a response has arrived.
        (result == 0 && end >= 0).then_some(end)
    }

    /// Runs callbacks and drains the main queue without blocking. The main queue holds no records, because every
    /// partition has its own detached queue.
    pub(super) fn serve(&self) -> Option<RawError> {
        // SAFETY: the client is live, and we own any returned message.
        while let Some(message) = NonNull::new(unsafe { sys::rd_kafka_consumer_poll(self.0.raw(), 0) }) {
            let message = Message(message);
            if message.code() != 0 {
                return Some(message.error());
            }
        }
        self.0.take_client_error()
    }
}

/// The detached queue of one partition.
pub(super) struct PartitionQueue {
    queue: NonNull<sys::rd_kafka_queue_t>,
    owner: Arc<Handle>,
}

// SAFETY: queues may be used from any thread.
unsafe impl Send for PartitionQueue {}

impl PartitionQueue {
    /// Appends at most `max` messages (records and events) that have arrived. Never blocks.
    pub(super) fn take(&self, max: usize, messages: &mut Vec<Message>) -> Result<()> {
        messages.reserve(max);
        // SAFETY: the queue is live; the spare capacity holds `max` pointers, and `Message` is a transparent non-null
        // pointer. librdkafka returns the number of valid messages that it wrote, and we own them.
        unsafe {
            let spare_capacity = messages
                .as_mut_ptr()
                .add(messages.len())
                .cast::<*mut sys::rd_kafka_message_t>();
            let taken = sys::rd_kafka_consume_batch_queue(self.queue.as_ptr(), 0, spare_capacity, max);
            match usize::try_from(taken) {
                Ok(taken) => messages.set_len(messages.len() + taken),
                Err(_) => return Err(RawError::local(INVALID_ARG, "the partition's queue could not be read")),
            }
        }
        Ok(())
    }

    /// Wraps messages in a batch that keeps their client alive.
    pub(super) fn batch(&self, messages: Vec<Message>) -> Batch {
        Batch {
            messages,
            _owner: self.owner.clone(),
        }
    }
}

impl Drop for PartitionQueue {
    fn drop(&mut self) {
        // SAFETY: owned and destroyed once, after its callback is disabled.
        unsafe {
            sys::rd_kafka_queue_cb_event_enable(self.queue.as_ptr(), None, ptr::null_mut());
            sys::rd_kafka_queue_destroy(self.queue.as_ptr());
        }
    }
}

/// A record, or an event such as the end of the partition.
#[repr(transparent)]
pub(super) struct Message(NonNull<sys::rd_kafka_message_t>);

// SAFETY: a message has a single owner, and may be freed on any thread.
unsafe impl Send for Message {}

impl Message {
    /// Returns the error code, which is 0 for a record.
    pub(super) fn code(&self) -> i32 {
        // SAFETY: the message is live until dropped; rule "Codes".
        unsafe { ptr::addr_of!((*self.0.as_ptr()).err).cast::<i32>().read() }
    }

    pub(super) fn offset(&self) -> i64 {
        // SAFETY: the message is live until dropped.
        unsafe { (*self.0.as_ptr()).offset }
    }

    /// Returns the record's leader epoch, which is negative if it is unknown.
    pub(super) fn leader_epoch(&self) -> i32 {
        // SAFETY: the message is live until dropped, and so is its client (rule "Owner").
        unsafe { sys::rd_kafka_message_leader_epoch(self.0.as_ptr()) }
    }

    fn has_append_time(&self) -> bool {
        let mut kind = sys::rd_kafka_timestamp_type_t::RD_KAFKA_TIMESTAMP_NOT_AVAILABLE;
        // SAFETY: the message is live until dropped, and librdkafka writes one of the three types that the enum has.
        unsafe { sys::rd_kafka_message_timestamp(self.0.as_ptr(), &mut kind) };
        kind == sys::rd_kafka_timestamp_type_t::RD_KAFKA_TIMESTAMP_LOG_APPEND_TIME
    }

    pub(super) fn error(&self) -> RawError {
        // SAFETY: the message is live; the text belongs to it or is static.
        let message = unsafe { text(sys::rd_kafka_message_errstr(self.0.as_ptr())) };
        RawError::local(self.code(), message)
    }

    fn record(&self) -> RawRecord<'_> {
        let raw = self.0.as_ptr();
        // SAFETY: the message, its key and its payload are live and unchanged while `self` is borrowed. Key and payload
        // are null or point to as many bytes as their length. The timestamp type is not requested.
        unsafe {
            RawRecord {
                topic: None,
                key: bytes((*raw).key, (*raw).key_len),
                value: bytes((*raw).payload, (*raw).len),
                timestamp: sys::rd_kafka_message_timestamp(raw, ptr::null_mut()),
                offset: (*raw).offset,
                headers: RawHeaders::Lazy(self),
            }
        }
    }

    fn headers(&self) -> Option<NonNull<sys::rd_kafka_headers_t>> {
        let mut headers = ptr::null_mut();
        // SAFETY: the message is live and owns its headers, if any. The first call parses them, which cannot race,
        // because `Message` is not `Sync`.
        unsafe { sys::rd_kafka_message_headers(self.0.as_ptr(), &mut headers) };
        NonNull::new(headers)
    }
}

/// # Safety
/// `data` must be null or point to `len` bytes that stay valid and unchanged for `'a`.
unsafe fn bytes<'a>(data: *const c_void, len: usize) -> Option<&'a [u8]> {
    // SAFETY: guaranteed by the caller.
    (!data.is_null()).then(|| unsafe { std::slice::from_raw_parts(data.cast(), len) })
}

impl HeaderSource for Message {
    fn len(&self) -> usize {
        // SAFETY: the headers belong to the live message.
        self.headers()
            .map_or(0, |headers| unsafe { sys::rd_kafka_header_cnt(headers.as_ptr()) })
    }

    fn visit(&self, f: &mut dyn FnMut(&str, Option<&[u8]>)) {
        let Some(headers) = self.headers() else { return };
        for index in 0.. {
            let (mut name, mut value, mut size) = (ptr::null(), ptr::null(), 0);
            // SAFETY: the headers belong to the live message; name and value live as long as they do. An index
            // past the end gives an error.
            unsafe {
                let found = sys::rd_kafka_header_get_all(headers.as_ptr(), index, &mut name, &mut value, &mut size);
                if found as i32 != 0 {
                    return;
                }
                f(&text(name), bytes(value, size));
            }
        }
    }
}

impl Drop for Message {
    fn drop(&mut self) {
        // SAFETY: owned and destroyed once. A leaked message would make destroying the client hang.
        unsafe { sys::rd_kafka_message_destroy(self.0.as_ptr()) }
    }
}

/// Records of one partition, borrowed from librdkafka's receive buffers.
pub(super) struct Batch {
    // Declared before the owner, so that the messages are dropped first.
    messages: Vec<Message>,
    _owner: Arc<Handle>,
}

impl millstream_cluster::internal::RecordBatch for Batch {
    fn has_append_time(&self) -> bool {
        self.messages.iter().any(Message::has_append_time)
    }

    fn len(&self) -> usize {
        self.messages.len()
    }

    fn get(&self, index: usize) -> RawRecord<'_> {
        match self.messages.get(index) {
            Some(message) => message.record(),
            // Only an out-of-range index gets here, and the trait cannot return an error.
            None => RawRecord {
                topic: None,
                key: None,
                value: None,
                timestamp: -1,
                offset: -1,
                headers: RawHeaders::None,
            },
        }
    }
}

#[cfg(all(test, unix))]
mod tests;
