//! Exactly-once applications behind a proxy that fails or delays responses. The scenarios share one broker.
use std::time::Duration;

use millstream::{GroupProtocol, prelude::*};
use millstream_integration_tests::{
    kafka::{NewRecord, Observer, ServerConfig},
    proxy::{Action, Proxy, Rule, Side, api},
};

use crate::support::{TIMEOUT, until};

const KEYS: usize = 40;
const CREATE_TOPICS: i16 = 19;

/// Counts the records of topic `<name>` by key into `<name>-out`.
struct Counting {
    name: &'static str,
    observer: Observer,
    rounds: usize,
    _app: KafkaStreams,
    _runtime: tokio::runtime::Runtime,
    _dir: tempfile::TempDir,
}

impl Counting {
    fn start(name: &'static str, protocol: GroupProtocol, observer: Observer, proxy: &Proxy) -> Self {
        let out = format!("{name}-out");
        observer.create_topic(name, 8).unwrap();
        observer.create_topic(&out, 8).unwrap();
        let builder = StreamsBuilder::like_kafka_streams();
        builder
            .stream::<String, String>(name)
            .group_by_key()
            .count()
            .to_stream()
            .to(out.as_str());
        let (runtime, dir) = (tokio::runtime::Runtime::new().unwrap(), tempfile::tempdir().unwrap());
        let app = KafkaStreams::builder(name)
            .bootstrap_servers(proxy.bootstrap())
            .group_protocol(protocol)
            .processing_guarantee(ProcessingGuarantee::ExactlyOnce)
            .record_cache_bytes(0)
            .state_dir(dir.path());
        Self {
            name,
            observer,
            rounds: 0,
            _app: runtime.block_on(app.start(builder.build().unwrap())).unwrap(),
            _runtime: runtime,
            _dir: dir,
        }
    }

    /// Writes one more record for each key, and checks all counts that have been output so far.
    fn round(&mut self, what: &str) {
        self.rounds += 1;
        let records: Vec<_> = (0..KEYS).map(|key| NewRecord::new(key.to_string(), "x")).collect();
        self.observer.produce(self.name, &records).unwrap();
        let (out, total) = (format!("{}-out", self.name), self.rounds * KEYS);
        let read = self.observer.read_until(&out, TIMEOUT, |all| all.len() >= total);
        let mut counts = vec![Vec::new(); KEYS];
        for record in read.unwrap_or_else(|error| panic!("{what}: {error}")) {
            let count = i64::from_be_bytes(record.value.as_deref().unwrap().try_into().unwrap());
            counts[record.key_text().parse::<usize>().unwrap()].push(count);
        }
        assert_eq!(counts, vec![Vec::from_iter(1..=self.rounds as i64); KEYS], "{what}");
    }
}

/// The broker applies each request, but the client receives an error.
fn unknown_server_errors(observer: Observer, proxy: &Proxy) {
    let mut app = Counting::start("errors", GroupProtocol::Streams, observer, proxy);
    app.round("before any error");
    for api in [
        api::END_TXN,
        api::PRODUCE,
        api::TXN_OFFSET_COMMIT,
        api::STREAMS_GROUP_HEARTBEAT,
    ] {
        let rule = proxy.arm(Rule::new(api, Side::Response, Action::Rewrite(-1)).client(app.name));
        app.round(&format!("with an error of API {api}"));
        assert!(rule.wait_matched(1, TIMEOUT), "API {api}");
    }
    app.round("after all errors");
}

fn slow_fetches(observer: Observer, proxy: &Proxy) {
    let mut app = Counting::start("slow", GroupProtocol::Streams, observer, proxy);
    app.round("before the delay");
    let delay = Rule::new(api::FETCH, Side::Response, Action::Delay(Duration::from_millis(10_500)));
    let _rule = proxy.arm(delay.client(app.name).times(u64::MAX));
    app.round("with slow fetches");
}

fn failing_assignment(observer: Observer, proxy: &Proxy) {
    let has_logged = crate::support::capture_warnings();
    let rule = proxy.arm(
        Rule::new(CREATE_TOPICS, Side::Request, Action::Cut)
            .client("leader")
            .times(u64::MAX),
    );
    let mut app = Counting::start("leader", GroupProtocol::Classic, observer, proxy);
    until("the failed assignment is logged", || has_logged("cannot assign tasks"));
    drop(rule);
    app.round("after topics can be created");
}

#[test]
fn counts_stay_exact_through_server_errors_slow_responses_and_failed_assignments() {
    let config = ServerConfig::new(1).property("group.streams.initial.rebalance.delay.ms", 0);
    let (server, proxy) = &Proxy::with_broker(config).unwrap();
    std::thread::scope(|scope| {
        for scenario in [unknown_server_errors, slow_fetches, failing_assignment] {
            let observer = server.observer().unwrap();
            scope.spawn(move || scenario(observer, proxy));
        }
    });
}
