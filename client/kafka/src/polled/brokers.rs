//! One client's view of the cluster: leaders, coordinators, and channels to the brokers.
//!
//! All I/O happens in [`Brokers::poll`]. The client's waker signals when to call it, including when a timer expires.
//!
//! A `Channel` is one open connection. A `Link` holds the channel for one broker and purpose, and reconnects after a
//! failure. `Control` sends the Metadata and FindCoordinator requests on its own link.
use std::{
    sync::{
        Arc,
        atomic::{
            AtomicBool,
            Ordering::{AcqRel, Acquire, Release},
        },
    },
    task::{Context, Wake, Waker},
    time::Instant,
};

use millstream_cluster::{ClusterError, internal::Throttling};

pub(crate) use super::control::CoordinatorType;
use super::{
    channel::{Channel, Response},
    control::Control,
    frames::FramePool,
    links::{Link, LinkEvent},
    timer::Timer,
};
use crate::connection::{
    Connection, Request, Shared,
    metadata::{Leader, Topic},
};

/// The purpose of a connection. A broker serves one request per connection at a time, so requests that may wait get a
/// separate connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// Fetch requests. The number selects one of several connections, so that several fetches can wait concurrently.
    Fetch(u8),
    /// ListOffsets requests.
    ListOffsets,
    Produce,
    /// TxnOffsetCommit requests.
    Group,
    Transaction,
}

/// A response and the broker that it came from.
pub(crate) struct BrokerResponse<T> {
    pub(crate) node: i32,
    pub(crate) response: Response<T>,
}

/// Wakes the owning thread, and records that this client caused the wake-up.
struct Notifier {
    thread: Arc<dyn millstream_cluster::internal::Waker>,
    notified: AtomicBool,
}

impl Wake for Notifier {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }
    fn wake_by_ref(self: &Arc<Self>) {
        self.notified.store(true, Release);
        self.thread.wake();
    }
}

/// The broker connections of one client. `T` is the tag that matches a response to its request.
pub(crate) struct Brokers<T> {
    shared: Arc<Shared>,
    client_id: String,
    notifier: Arc<Notifier>,
    waker: Waker,
    timer: Timer,
    control: Control,
    links: Vec<(i32, Purpose, Link<T>)>,
    frames: Arc<FramePool>,
    is_disrupted: bool,
}

impl<T> Brokers<T> {
    /// Creates the client's view. Connections are opened on demand.
    pub(crate) fn new(
        shared: Arc<Shared>,
        client_id: &str,
        waker: Arc<dyn millstream_cluster::internal::Waker>,
    ) -> Self {
        let notifier = Arc::new(Notifier {
            thread: waker,
            notified: AtomicBool::new(true),
        });
        let waker = Waker::from(notifier.clone());
        Self {
            notifier,
            timer: Timer::new(shared.clone(), waker.clone()),
            control: Control::new(shared.settings.directory.clone(), Instant::now()),
            shared,
            client_id: client_id.into(),
            waker,
            links: Vec::new(),
            frames: Arc::default(),
            is_disrupted: false,
        }
    }

    /// Returns another timer that wakes the same thread.
    pub(crate) fn timer(&self) -> Timer {
        Timer::new(self.shared.clone(), self.waker.clone())
    }

    /// Starts tracking the metadata of a topic for [`Self::topic`]. This never creates the topic.
    pub(crate) fn track_topic(&mut self, topic: &str, now: Instant) {
        self.control.track_topic(topic, now);
    }

    pub(crate) fn untrack_topic(&mut self, topic: &str) {
        self.control.untrack_topic(topic);
    }

    /// Returns the metadata of a tracked topic, or `None` before the first response.
    pub(crate) fn topic(&self, name: &str) -> Option<&Topic> {
        self.control.metadata.topic(name)
    }

    /// Returns the leader of a partition, or `None` if the partition does not exist or is not known yet.
    pub(crate) fn leader(&self, topic: &str, partition: i32) -> Option<Leader> {
        let partition = usize::try_from(partition).ok()?;
        self.topic(topic)?.leaders.get(partition).copied()
    }

    /// Returns a counter that increases with each Metadata response.
    pub(crate) fn metadata_version(&self) -> u64 {
        self.control.metadata_version
    }

    /// Schedules a metadata refresh, after a leader has changed or a broker has failed.
    pub(crate) fn refresh(&mut self, now: Instant) {
        self.is_disrupted = true;
        self.control.refresh(now);
    }

    /// Returns whether a connection has failed, or a leader or coordinator has moved, since the last call.
    pub(crate) fn take_disruption(&mut self) -> bool {
        std::mem::take(&mut self.is_disrupted)
    }

    /// Returns the coordinator of a group or transactional ID, or `None` while it is being looked up.
    pub(crate) fn coordinator(&mut self, key_type: CoordinatorType, key: &str) -> Option<i32> {
        self.control.coordinator(key_type, key)
    }

    /// Takes the error of a coordinator lookup that failed permanently.
    pub(crate) fn take_rejected_lookup(&mut self) -> Option<ClusterError> {
        self.control.rejected_lookup.take()
    }

    /// Discards a coordinator that has moved or is not ready. It is looked up again after a backoff.
    pub(crate) fn forget_coordinator(&mut self, key_type: CoordinatorType, key: &str, now: Instant) {
        self.is_disrupted = true;
        self.control.forget_coordinator(key_type, key, now);
    }

    /// Returns an open channel to a broker, or `None` while it is connecting or backing off. Requests queued on it are
    /// sent by the next [`Self::poll`].
    pub(crate) fn channel(&mut self, node: i32, purpose: Purpose, now: Instant) -> Option<&mut Channel<T>> {
        let address = self.control.metadata.node(node)?;
        let at = self.links.iter().position(|(n, p, _)| (*n, *p) == (node, purpose));
        let at = at.unwrap_or_else(|| {
            self.links.push((node, purpose, Link::new(self.frames.clone())));
            self.links.len() - 1
        });
        let (_, _, link) = self.links.get_mut(at)?;
        if link.connect_if_due(&self.shared, &self.client_id, address, now) {
            // The link registers its waker only when it is polled.
            self.waker.wake_by_ref();
        }
        link.channel()
    }

    /// Sends a request on a connection of its own, and ignores the outcome. It continues if this client is dropped.
    pub(crate) fn send_detached(&self, node: i32, request: impl Request + Send + Sync + 'static, versions: (i16, i16)) {
        let Some((host, port)) = self.control.metadata.node(node).cloned() else {
            return;
        };
        // The task keeps the I/O thread alive.
        let (shared, client_id) = (self.shared.clone(), self.client_id.clone());
        self.shared.spawn(async move {
            if let Ok(mut connection) = Connection::open(&shared.settings, &client_id, &host, port).await {
                let _ = connection.request(&request, versions).await;
            }
        });
    }

    /// Returns the delays of all clients of the cluster.
    pub(crate) fn throttling(&self) -> &Throttling {
        &self.shared.settings.throttling
    }

    pub(crate) fn wake_at(&mut self, at: Instant) {
        self.timer.set(at);
    }

    /// Returns whether the waker has fired since [`Self::poll`] last returned `None`. Queuing a request does not count.
    pub(crate) fn is_notified(&self) -> bool {
        self.notifier.notified.load(Acquire)
    }

    /// Performs pending I/O and returns the next response. Call it until it returns `None`; only then is the waker
    /// registered.
    pub(crate) fn poll(&mut self, now: Instant) -> Option<BrokerResponse<T>> {
        // tokio limits the socket operations of a task between two yields. The caller may be a tokio task that never
        // yields. Every socket would then soon appear not ready, so `unconstrained` removes the limit.
        let poll = tokio::task::unconstrained(async { self.poll_links(now) });
        futures::FutureExt::now_or_never(poll).flatten()
    }

    fn poll_links(&mut self, now: Instant) -> Option<BrokerResponse<T>> {
        // Clear the flag before polling, so that any later event sets it again.
        self.notifier.notified.swap(false, AcqRel);
        if self.control.rebootstrap(now) {
            self.links.iter_mut().for_each(|(_, _, link)| link.close());
        }
        if self.control.follow_departures(now) {
            self.is_disrupted = true;
            let directory = &self.shared.settings.directory;
            (self.links.iter_mut()).for_each(|(_, _, link)| link.leave_if_departed(directory));
        }
        let mut context = Context::from_waker(&self.waker);
        for (node, _, link) in &mut self.links {
            match link.poll(now, &mut context) {
                None => {}
                Some(LinkEvent::Response(response)) => {
                    return Some(BrokerResponse { node: *node, response });
                }
                Some(LinkEvent::Failed(error)) => {
                    // The broker's address may have changed.
                    self.control.handle_unreachable(*node, now);
                    self.is_disrupted = true;
                    self.control.last_error = Some(error);
                }
            }
        }
        self.control.poll(&self.shared, &self.client_id, now, &mut context);
        let links = self.links.iter().filter_map(|(_, _, link)| link.wake_at());
        let times = links.chain(self.control.wake_at(now));
        if let Some(at) = times.filter(|at| *at > now).min() {
            self.timer.set(at);
        }
        None
    }

    /// Returns the memory of the large responses that are still referenced. One slice keeps a whole response alive.
    pub(crate) fn response_bytes(&self) -> usize {
        self.frames.referenced_bytes()
    }

    /// Returns and clears the latest error, if it is fatal or no broker is reachable. The failure of a single
    /// connection is not reported, because the connection is reopened automatically.
    pub(crate) fn take_error(&mut self) -> Option<ClusterError> {
        self.control.take_error()
    }

    /// Stores an error for [`Self::take_error`].
    pub(crate) fn report_error(&mut self, error: ClusterError) {
        self.control.last_error = Some(error);
    }
}
