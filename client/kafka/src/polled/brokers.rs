//! The brokers of a cluster as one client sees them: who leads what, who coordinates what, and a channel to each.
//!
//! Nothing happens by itself. [`Brokers::poll`] moves everything on, the client's waker tells when it is worth a call, also
//! when only time has passed.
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

use millstream_cluster::ClusterError;

pub(crate) use super::control::CoordinatorType;
use super::{
    channel::{Channel, Response},
    control::Control,
    frames::Frames,
    links::{Link, LinkEvent},
    timer::Timer,
};
use crate::connection::{
    Shared,
    metadata::{Leader, Topic},
};

/// A broker works on one request of a connection at a time: what may wait for long has a connection of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// Waits for records; several requests may wait beside each other.
    Fetch(u8),
    /// Short questions about partitions.
    Ask,
    Produce,
    /// Commits of offsets in transactions.
    Group,
    Transaction,
}

/// An answer, and from where.
pub(crate) struct Event<T> {
    pub(crate) node: i32,
    pub(crate) purpose: Purpose,
    pub(crate) answer: Response<T>,
}

/// Wakes the thread, and remembers why it was woken: that something has happened here.
struct Notifier {
    thread: Arc<dyn millstream_cluster::Waker>,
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

/// `T` tells the answers of one client apart.
pub(crate) struct Brokers<T> {
    shared: Arc<Shared>,
    client_id: String,
    notifier: Arc<Notifier>,
    waker: Waker,
    timer: Timer,
    control: Control,
    links: Vec<(i32, Purpose, Link<T>)>,
    frames: Arc<Frames>,
}

impl<T> Brokers<T> {
    /// Connects when something is asked.
    pub(crate) fn new(shared: Arc<Shared>, client_id: &str, waker: Arc<dyn millstream_cluster::Waker>) -> Self {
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
        }
    }

    /// Another timer for the same thread.
    pub(crate) fn timer(&self) -> Timer {
        Timer::new(self.shared.clone(), self.waker.clone())
    }

    /// From here on [`Self::topic`] knows about it, soon. Asking does not create it.
    pub(crate) fn follow(&mut self, topic: &str, now: Instant) {
        self.control.follow(topic, now);
    }

    pub(crate) fn unfollow(&mut self, topic: &str) {
        self.control.unfollow(topic);
    }

    /// What is known of a topic that is followed; None: no broker has answered yet.
    pub(crate) fn topic(&self, name: &str) -> Option<&Topic> {
        self.control.metadata.topic(name)
    }

    /// None: not known yet, or there is no such partition.
    pub(crate) fn leader(&self, topic: &str, partition: i32) -> Option<Leader> {
        let partition = usize::try_from(partition).ok()?;
        self.topic(topic)?.leaders.get(partition).copied()
    }

    /// Grows whenever a broker has described the cluster.
    pub(crate) fn version(&self) -> u64 {
        self.control.version
    }

    /// Somebody was not the leader any more, or is gone: asks for the picture of the cluster again.
    pub(crate) fn refresh(&mut self, now: Instant) {
        self.control.refresh(now);
    }

    /// The broker that coordinates a group or a transactional id; None: being looked up.
    pub(crate) fn coordinator(&mut self, of: CoordinatorType, key: &str) -> Option<i32> {
        self.control.coordinator(of, key)
    }

    /// The error of a coordinator lookup that retries cannot cure.
    pub(crate) fn take_rejected_lookup(&mut self) -> Option<ClusterError> {
        self.control.rejected.take()
    }

    /// It has moved, or is not ready: looked up again after a pause.
    pub(crate) fn forget_coordinator(&mut self, of: CoordinatorType, key: &str, now: Instant) {
        self.control.forget_coordinator(of, key, now);
    }

    /// An open channel to a broker; None: being opened, after a pause if it has just been lost. What is queued there leaves
    /// with the next [`Self::poll`].
    pub(crate) fn channel(&mut self, node: i32, purpose: Purpose, now: Instant) -> Option<&mut Channel<T>> {
        let address = self.control.metadata.node(node)?;
        let at = self.links.iter().position(|(n, p, _)| (*n, *p) == (node, purpose));
        let at = at.unwrap_or_else(|| {
            self.links.push((node, purpose, Link::new(self.frames.clone())));
            self.links.len() - 1
        });
        let (_, _, link) = self.links.get_mut(at)?;
        if link.opens(&self.shared, &self.client_id, address, now) {
            // Only a look at it makes it ring when it is open.
            self.waker.wake_by_ref();
        }
        link.channel()
    }

    /// The broker is asked nothing more over this connection before then: a quota is used up.
    pub(crate) fn throttle(&mut self, node: i32, purpose: Purpose, until: Instant) {
        if let Some((_, _, link)) = self.links.iter_mut().find(|(n, p, _)| (*n, *p) == (node, purpose)) {
            link.throttle(until);
        }
    }

    /// Wakes the client at a time.
    pub(crate) fn wake_at(&mut self, at: Instant, now: Instant) {
        self.timer.set(at, now);
    }

    /// Whether something has happened since [`Self::poll`] gave none. What the client itself has queued does not count.
    pub(crate) fn has_news(&self) -> bool {
        self.notifier.notified.load(Acquire)
    }

    /// Moves everything on. Call until it gives none: only then the waker is set.
    pub(crate) fn poll(&mut self, now: Instant) -> Option<Event<T>> {
        // The caller may block inside a tokio task. Its cooperative budget is then never renewed, and once that is
        // spent, every socket would report that it is not ready.
        let poll = tokio::task::unconstrained(async { self.poll_links(now) });
        futures::FutureExt::now_or_never(poll).flatten()
    }

    fn poll_links(&mut self, now: Instant) -> Option<Event<T>> {
        // Before anything is looked at: what happens from here on rings again.
        self.notifier.notified.swap(false, AcqRel);
        if self.control.rebootstrap(now) {
            self.links.iter_mut().for_each(|(_, _, link)| link.close());
        }
        let mut context = Context::from_waker(&self.waker);
        for (node, purpose, link) in &mut self.links {
            match link.poll(now, &mut context) {
                None => {}
                Some(LinkEvent::Response(answer)) => {
                    return Some(Event {
                        node: *node,
                        purpose: *purpose,
                        answer,
                    });
                }
                Some(LinkEvent::Failed(error)) => {
                    // It may have another address by now.
                    self.control.lost(*node, now);
                    self.control.last_error = Some(error);
                }
            }
        }
        self.control.poll(&self.shared, &self.client_id, now, &mut context);
        let links = self.links.iter().filter_map(|(_, _, link)| link.wake_at());
        let times = links.chain(self.control.wake_at(now));
        if let Some(at) = times.filter(|at| *at > now).min() {
            self.timer.set(at, now);
        }
        None
    }

    /// Memory of large answers that somebody still looks at. A slice of one keeps all of it.
    pub(crate) fn answer_bytes(&self) -> usize {
        self.frames.alive_bytes()
    }

    /// What needs a person, or that no broker can be reached. Single connections are made again by themselves.
    pub(crate) fn take_error(&mut self) -> Option<ClusterError> {
        self.control.take_error()
    }

    /// Told by [`Self::take_error`].
    pub(crate) fn report_error(&mut self, error: ClusterError) {
        self.control.last_error = Some(error);
    }
}
