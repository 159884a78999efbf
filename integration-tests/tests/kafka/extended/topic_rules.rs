//! Topics that reject records or would not keep them, with both clients, and with and without `DESCRIBE_CONFIGS`.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::UNIX_EPOCH,
};

use millstream::{
    Client, Error,
    cluster::{self, Admin, Cluster, GroupAdmin},
    internal::cluster::{
        ClassicMember, Consumer, ConsumerConfig, GroupClient, Producer, ProducerConfig, Throttling, Waker,
    },
    prelude::*,
};
use millstream_integration_tests::kafka::{Access, KafkaServer, NewRecord, Observer, Security, ServerConfig};

use super::tool_acls::{Acl, create_acls};
use crate::support::{TIMEOUT, until};

const HOUR_MS: i64 = 3_600_000;
const USE: &[&str] = &["READ", "WRITE", "CREATE", "DELETE"];
const GROUP: Acl = ("group", "t-", &["READ"]);
const TRANSACTIONS: Acl = ("transactional-id", "t-", &["WRITE"]);
const USERS: [(&str, &[Acl]); 2] = [
    (
        "blind",
        &[
            GROUP,
            TRANSACTIONS,
            ("topic", "t-", USE),
            ("topic", "visible", &["DESCRIBE"]),
        ],
    ),
    ("reader", &[("topic", "t-", &["READ"])]),
];
const STRICT: [(&str, &str); 4] = [
    ("cleanup.policy", "compact"),
    ("max.message.bytes", "10000"),
    ("message.timestamp.before.max.ms", "3600000"),
    ("message.timestamp.after.max.ms", "3600000"),
];

fn now_ms() -> i64 {
    UNIX_EPOCH.elapsed().unwrap().as_millis() as i64
}

/// The tests' librdkafka has no TLS, so it cannot log in. Only the settings are therefore read as the restricted user.
struct SplitCluster {
    records: KafkaCluster,
    admin: KafkaCluster,
}

impl Cluster for SplitCluster {
    fn consumer(&self, config: &ConsumerConfig, waker: Arc<dyn Waker>) -> cluster::Result<Box<dyn Consumer>> {
        self.records.consumer(config, waker)
    }
    fn producer(&self, config: &ProducerConfig, waker: Arc<dyn Waker>) -> cluster::Result<Box<dyn Producer>> {
        self.records.producer(config, waker)
    }
    fn group(&self, client: &str, group: &str, waker: Arc<dyn Waker>) -> cluster::Result<Box<dyn GroupClient>> {
        self.records.group(client, group, waker)
    }
    fn classic_member(
        &self,
        client: &str,
        group: &str,
        waker: Arc<dyn Waker>,
    ) -> cluster::Result<Box<dyn ClassicMember>> {
        self.records.classic_member(client, group, waker)
    }
    fn admin(&self, client: &str) -> cluster::Result<Box<dyn Admin>> {
        self.admin.admin(client)
    }
    fn group_admin(&self, client: &str) -> cluster::Result<Box<dyn GroupAdmin>> {
        self.records.group_admin(client)
    }
    fn throttling(&self) -> Throttling {
        self.records.throttling()
    }
}

struct Site {
    security: Security,
    observer: Observer,
    dir: tempfile::TempDir,
    runtime: tokio::runtime::Runtime,
    server: KafkaServer,
}

impl Site {
    fn start() -> Self {
        let security = Security::new(1).unwrap();
        let users = String::from_iter(USERS.map(|(user, _)| format!(" user_{user}=\"{user}\"")));
        let login = format!("org.apache.kafka.common.security.plain.PlainLoginModule required{users};");
        let config = security.secure(ServerConfig::new(1));
        let config = config.property("listener.name.secure.plain.sasl.jaas.config", login);
        let server = KafkaServer::start_with(&config.property("auto.create.topics.enable", false)).unwrap();
        create_acls(&server, &USERS);
        Self {
            security,
            observer: server.observer().unwrap(),
            dir: tempfile::tempdir().unwrap(),
            runtime: tokio::runtime::Runtime::new().unwrap(),
            server,
        }
    }

    fn as_user(&self, user: &str) -> KafkaCluster {
        let authority = self.security.authority().display().to_string();
        let login = [
            ("security.protocol", "SASL_SSL"),
            ("ssl.ca.location", &authority),
            ("sasl.mechanism", "PLAIN"),
            ("sasl.username", user),
            ("sasl.password", user),
        ];
        let secure = Access::plain(self.security.bootstrap());
        secure.connect_with(Client::Native, &login).unwrap()
    }

    fn cluster(&self, client: Client, is_readable: bool) -> SplitCluster {
        let plain = Access::plain(self.server.bootstrap());
        let records = plain.connect_with(client, &[("compression.type", "none")]).unwrap();
        let admin = if is_readable {
            records.clone()
        } else {
            self.as_user("blind")
        };
        SplitCluster { records, admin }
    }

    /// Creates `ID-in`, `ID-out` and `ID-dead`, and returns an application that skips rejected records.
    fn app(&self, id: &str, output: &[(&str, &str)]) -> KafkaStreamsBuilder {
        let any_time = [("message.timestamp.after.max.ms", "9223372036854775807")];
        for (name, settings) in [("in", &any_time[..]), ("out", output), ("dead", &[])] {
            let topic = format!("{id}-{name}");
            self.observer.create_topic_with(&topic, 1, settings).unwrap();
        }
        self.restarted(id)
    }

    fn restarted(&self, id: &str) -> KafkaStreamsBuilder {
        let handlers = Handlers {
            production: Arc::new(LogAndContinue),
            dead_letter_topic: Some(format!("{id}-dead").into()),
            ..Handlers::default()
        };
        KafkaStreams::builder(id).state_dir(self.dir.path()).handlers(handlers)
    }

    fn up(
        &self,
        app: KafkaStreamsBuilder,
        cluster: impl Cluster + 'static,
        topology: Topology,
    ) -> Result<KafkaStreams, Error> {
        let app = self.runtime.block_on(app.start_on(cluster, topology))?;
        match self.runtime.block_on(app.until_caught_up(TIMEOUT)) {
            Ok(()) => Ok(app),
            Err(error) => Err(app.error().unwrap_or(error)),
        }
    }

    fn close(&self, app: KafkaStreams) {
        self.runtime.block_on(app.close(CloseOptions::default())).unwrap();
    }

    /// Returns the first byte of each value.
    fn initials(&self, topic: &str) -> String {
        let records = self.observer.read_committed(topic).unwrap();
        String::from_iter(
            records
                .iter()
                .map(|record| char::from(record.value.as_ref().unwrap()[0])),
        )
    }
}

/// Copies `ID-in` to `ID-out`. If `differs`, each attempt writes other bytes.
fn copy(id: &str, differs: bool) -> Topology {
    let (builder, attempts) = (StreamsBuilder::like_kafka_streams(), AtomicU64::new(0));
    let marked = move |value: &String| format!("{value}{:08}", attempts.fetch_add(differs.into(), Relaxed));
    let input = builder.stream::<Option<String>, String>(format!("{id}-in").as_str());
    input.map_values(marked).to(format!("{id}-out").as_str());
    builder.build().unwrap()
}

/// Returns four records that a strict topic accepts, between four that it rejects for a key, two timestamps and a size.
fn mixed_input() -> Vec<NewRecord> {
    let valid = |value: &str| NewRecord::new(value, value);
    let mut keyless = valid("K");
    keyless.key = None;
    let (old, early) = (
        valid("O").at_ms(now_ms() - 2 * HOUR_MS),
        valid("E").at_ms(now_ms() + 2 * HOUR_MS),
    );
    let large = NewRecord::new("L", "L".repeat(20_000));
    vec![
        valid("a"),
        keyless,
        valid("b"),
        old,
        early,
        valid("c"),
        large,
        valid("d"),
    ]
}

fn rejections(site: &Site, client: Client, is_readable: bool) {
    let id = format!("t-{client:?}-{is_readable}");
    let [input, output, dead] = ["in", "out", "dead"].map(|name| format!("{id}-{name}"));
    let app = site.app(&id, &STRICT).accept_unchecked_topics(true);
    site.observer.produce(&input, &mixed_input()).unwrap();
    let app = site
        .up(app, site.cluster(client, is_readable), copy(&id, is_readable))
        .unwrap();
    let has = |kept: &str, rejected: &str| site.initials(&output) == kept && site.initials(&dead) == rejected;
    until(&format!("{id} has handled each record"), || has("abcd", "KOEL"));
    assert_eq!(app.metrics().aborts == 0, is_readable, "{id}");
    if is_readable {
        let relaxed = [("cleanup.policy", "delete"), STRICT[2], STRICT[3]];
        site.observer.configure_topic(&output, &relaxed).unwrap();
        std::thread::sleep(seconds(1));
        site.observer.produce(&input, &mixed_input()).unwrap();
        until(&format!("{id} follows relaxed settings"), || {
            has("abcdaKbcLd", "KOELOE")
        });
        assert_eq!(app.metrics().aborts, 0, "{id}");
        site.observer.configure_topic(&output, &STRICT).unwrap();
        std::thread::sleep(seconds(1));
        site.observer.produce(&input, &mixed_input()).unwrap();
        until(&format!("{id} follows stricter settings"), || {
            has("abcdaKbcLdabcd", "KOELOEKOEL")
        });
    }
    site.close(app);
}

fn timestamp_near_a_bound(site: &Site, client: Client) {
    let id = format!("t-near-{client:?}");
    let app = site.app(&id, &STRICT);
    let times = [("a", -HOUR_MS + 50_000), ("O", -HOUR_MS - 1_000), ("b", 0)];
    let records = times.map(|(value, ahead_ms)| NewRecord::new(value, value).at_ms(now_ms() + ahead_ms));
    site.observer.produce(&format!("{id}-in"), &records).unwrap();
    let app = site.up(app, site.cluster(client, true), copy(&id, false)).unwrap();
    let found = || {
        [
            site.initials(&format!("{id}-out")),
            site.initials(&format!("{id}-dead")),
        ]
    };
    until(&format!("{id} has left both to the broker"), || found() == ["ab", "O"]);
    site.close(app);
}

fn backfill(site: &Site, client: Client) {
    let id = format!("t-old-{client:?}");
    let (app, output) = (site.app(&id, &[("retention.ms", "604800000")]), format!("{id}-out"));
    let old = NewRecord::new("a", "a").at_ms(now_ms() - 30 * 24 * HOUR_MS);
    site.observer.produce(&format!("{id}-in"), &[old]).unwrap();
    let error = site.up(app, site.cluster(client, true), copy(&id, false)).unwrap_err();
    assert!(error.to_string().contains("raise retention.ms"), "{error}");
    site.observer
        .configure_topic(&output, &[("retention.ms", "-1")])
        .unwrap();
    let app = site.up(site.restarted(&id), site.cluster(client, true), copy(&id, false));
    site.close(app.unwrap());
    until("the old result is written", || site.initials(&output) == "a");
}

/// Each value is the name of a topic.
fn chosen_topics(site: &Site, id: &str, cluster: impl Cluster + 'static, unwritable: &[&str]) {
    let (app, output, builder) = (site.app(id, &[]), format!("{id}-out"), StreamsBuilder::exact());
    let input = builder.stream::<String, String>(format!("{id}-in").as_str());
    input.to_dynamic(|_, topic| topic.clone());
    let names = [&[&*output], unwritable, &[&*output]].concat();
    let records = Vec::from_iter(names.iter().map(|name| NewRecord::new("a", *name)));
    site.observer.produce(&format!("{id}-in"), &records).unwrap();
    let app = site
        .up(app.accept_unchecked_topics(true), cluster, builder.build().unwrap())
        .unwrap();
    let counts = || [site.initials(&output).len(), site.initials(&format!("{id}-dead")).len()];
    until(&format!("{id} has routed each record"), || {
        counts() == [2, unwritable.len()]
    });
    site.close(app);
}

fn missing_acls(site: &Site) {
    let counts = || {
        let builder = StreamsBuilder::exact();
        let input = builder.stream::<String, String>("t-own-in");
        input.group_by_key().count().to_stream().to("t-own-out");
        builder.build().unwrap()
    };
    let error = site
        .up(site.app("t-own", &[]), site.as_user("reader"), counts())
        .unwrap_err();
    for acl in [
        "READ on group t-own ",
        "WRITE on transactional_id t-own-",
        "DELETE, DESCRIBE_CONFIGS on topic t-own-",
    ] {
        assert!(error.to_string().contains(acl), "{acl}: {error}");
    }
    site.observer.produce("t-own-in", &[NewRecord::new("a", "a")]).unwrap();
    let blind = |app| site.up(app, site.as_user("blind"), counts());
    let error = blind(site.restarted("t-own")).unwrap_err().to_string();
    assert!(
        error.contains("DESCRIBE_CONFIGS") && error.contains("accept_unchecked_topics"),
        "{error}"
    );
    site.close(blind(site.restarted("t-own").accept_unchecked_topics(true)).unwrap());
    site.close(blind(site.restarted("t-own")).unwrap());
}

#[test]
fn each_record_is_written_or_reaches_the_handler() {
    let site = Site::start();
    for client in [Client::Native, Client::Rdkafka] {
        rejections(&site, client, true);
        rejections(&site, client, false);
        timestamp_near_a_bound(&site, client);
        backfill(&site, client);
        let id = format!("t-chosen-{client:?}");
        chosen_topics(&site, &id, site.cluster(client, true), &["two words", "t-missing"]);
    }
    site.observer.create_topics(&["hidden", "visible"], 1).unwrap();
    chosen_topics(&site, "t-forbidden", site.as_user("blind"), &["hidden", "visible"]);
    missing_acls(&site);
}
