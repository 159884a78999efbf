//! What a sink sends to a queue that accepts or refuses each message by itself, and on how many connections.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Mutex, MutexGuard},
};

use super::*;

#[derive(Default)]
struct State {
    received: Vec<SinkRecord>,
    /// The offsets that are refused once, with the error of their write.
    rejections: BTreeMap<i64, ConnectError>,
    can_reopen: bool,
    opened: usize,
    connections: usize,
    peak_connections: usize,
}

#[derive(Clone, Default)]
struct Queue(Arc<Mutex<State>>);

impl Queue {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap()
    }
}

#[async_trait]
impl Sink for Queue {
    fn describe(&self) -> String {
        "a test queue".into()
    }

    fn is_control_header(&self, name: &str) -> bool {
        name == "delay"
    }

    async fn check(&self) -> Result<(), ConnectError> {
        Ok(())
    }

    async fn open(&self, _: &SinkPartition) -> Result<Box<dyn SinkWriter>, ConnectError> {
        let mut state = self.lock();
        (state.opened, state.connections) = (state.opened + 1, state.connections + 1);
        state.peak_connections = state.peak_connections.max(state.connections);
        Ok(Box::new(Connection(self.clone(), Vec::new())))
    }
}

/// Holds the offsets that the last write has delivered.
struct Connection(Queue, Vec<i64>);

#[async_trait]
impl SinkWriter for Connection {
    async fn write(&mut self, records: &[SinkRecord]) -> Result<(), ConnectError> {
        self.1.clear();
        tokio::time::sleep(millis(1)).await;
        let (mut state, mut result) = (self.0.lock(), Ok(()));
        for record in records {
            if let Some(error) = state.rejections.remove(&record.offset) {
                result = Err(error);
            } else {
                state.received.push(record.clone());
                self.1.push(record.offset);
            }
        }
        result
    }

    fn partly_written(&self) -> Vec<i64> {
        self.1.clone()
    }

    async fn reopen(&mut self, _: &SinkPartition) -> Result<bool, ConnectError> {
        Ok(self.0.lock().can_reopen)
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.0.lock().connections -= 1;
    }
}

fn env_with_backlog(partitions: i32, keys: impl Iterator<Item = impl ToString>) -> TestEnv {
    let env = TestEnv::new();
    env.cluster.create_topic("backlog", partitions, &[]).unwrap();
    let records = keys.enumerate().map(|(n, key)| (key.to_string(), n.to_string()));
    env.cluster.write("backlog", StringSerde, StringSerde, records).unwrap();
    env
}

#[tokio::test(flavor = "multi_thread")]
async fn partial_write_repeats_only_a_record_that_overtook_its_key() {
    for (error, opened) in [
        (ConnectError::full("full"), 1),
        (ConnectError::unavailable("closed"), 2),
    ] {
        let (env, queue) = (env_with_backlog(1, "abcbde".chars()), Queue::default());
        queue.lock().rejections = [(1, error.clone()), (4, error)].into();
        env.run(env.app("a").sink("backlog", queue.clone())).await;
        assert_eq!(queue.lock().opened, opened);
        env.run(env.app("a").sink("backlog", queue.clone())).await;
        let offsets = Vec::from_iter(queue.lock().received.iter().map(|record| record.offset));
        assert_eq!(offsets, [0, 2, 3, 5, 1, 3, 4]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn partitions_share_connections_with_or_without_the_help_of_the_adapter() {
    for can_reopen in [true, false] {
        let (env, queue, table) = (env_with_backlog(24, 0..1_000), Queue::default(), Target::with_offsets());
        queue.lock().can_reopen = can_reopen;
        let app = env
            .app("a")
            .sink("backlog", SinkOptions::new(queue.clone()).max_connections(4));
        env.run(app.sink(
            "backlog",
            SinkOptions::new(table.clone()).named("table").max_connections(1),
        ))
        .await;
        assert_eq!(table.numbers(), up_to(1_000));
        until("the connections are closed", || queue.lock().connections == 0).await;
        let state = queue.lock();
        let distinct = BTreeSet::from_iter(state.received.iter().map(|record| &record.value));
        assert_eq!((distinct.len(), state.received.len()), (1_000, 1_000));
        assert!(
            state.peak_connections <= 4 && (state.opened <= 4) == can_reopen,
            "{}",
            state.opened
        );
    }
    let (env, none) = (TestEnv::new(), SinkOptions::new(Queue::default()).max_connections(0));
    let error = env.run_until_failure(env.app("a").sink("out", none)).await;
    assert_error(&error, ErrorKind::Configuration, "no connection");
}

fn broker_with(change: impl FnOnce(&mut Message)) -> Broker {
    let (broker, mut message) = (Broker::queue(), message(7));
    message.headers = ["delay", "pan", "trace"]
        .map(|name| (name.to_owned(), Some("1".into())))
        .into();
    change(&mut message);
    broker.publish([message]);
    broker
}

#[tokio::test(flavor = "multi_thread")]
async fn control_headers_are_published_only_if_selected_and_a_dead_letter_keeps_all() {
    let (env, [plain, selected, rejecting]) = (TestEnv::new(), <[Queue; 3]>::default());
    rejecting.lock().rejections.insert(0, ConnectError::rejected("no"));
    let app = (env.app("a").handlers(support::skip_rejected(Some("dead"))))
        .source("in", broker_with(|_| {}))
        .sink("out", plain.clone())
        .sink(
            "out",
            SinkOptions::new(selected.clone())
                .named("b")
                .headers(&["delay", "trace"]),
        )
        .sink("out", SinkOptions::new(rejecting).named("c").headers(&[]));
    env.run(app).await;
    let names = |queue: Queue| Vec::from_iter(queue.lock().received[0].headers.iter().map(|(name, _)| name.clone()));
    assert_eq!([names(plain), names(selected)], [["pan", "trace"], ["delay", "trace"]]);
    let letter = env.records("dead").remove(0);
    assert_eq!(["delay", "pan", "trace"].map(|name| letter.header(name)), ["1"; 3]);
    assert_eq!(
        letter.header("millstream.message.timestamp"),
        env.records("out")[0].timestamp.to_string()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_letter_of_a_source_keeps_the_whole_message() {
    let (env, time) = (
        TestEnv::with_input(&[("max.message.bytes", "1000")]),
        fakes::now_ms() - 5_000,
    );
    let broker = broker_with(|message| (message.value, message.timestamp) = (Some(vec![1; 2_000]), Some(time)));
    let source = SourceOptions::new(broker).key_header("pan").arrival_time();
    env.run(env.app("a").source("in", source.dead_letter_topic("dead")))
        .await;
    let letter = env.records("dead").remove(0);
    let parts = ["id", "key", "timestamp"].map(|part| letter.header(&format!("millstream.message.{part}")));
    assert_eq!(parts, ["7", "card-0", &time.to_string()]);
    assert_eq!(
        (letter.header("trace"), letter.value),
        ("1".to_owned(), Some(vec![1; 2_000]))
    );
}
