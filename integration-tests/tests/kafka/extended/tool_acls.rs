//! The command-line tool with exactly the ACLs of `docs/acls.md`, and with one of them missing.

use std::{
    io::{Read, Write},
    net::TcpStream,
    path::Path,
    sync::Arc,
};

use kafka_protocol::{
    messages::{ApiKey, CreateAclsRequest, RequestHeader, create_acls_request::AclCreation},
    protocol::Encodable,
};
use millstream::{
    dsl::engine::{Handlers, LogAndContinue},
    prelude::*,
};
use millstream_cli::{Exit, Failure};
use millstream_integration_tests::kafka::{Access, KafkaServer, Security, ServerConfig};

use crate::support::{TIMEOUT, command, until};

/// Resource type, name and operations. A name that ends with `-` is a prefix.
pub(super) type Acl = (&'static str, &'static str, &'static [&'static str]);

/// The ACLs of each user. The application is `shop`, and the versions of the service are `fraud-1` and `fraud-2`.
const USERS: [(&str, &[Acl]); 12] = [
    (
        "monitor",
        &[GROUP, ("topic", "shop-", DESCRIBE), MANIFEST, ORDERS, RETURNS],
    ),
    ("no-input", &[GROUP, ("topic", "shop-", DESCRIBE), MANIFEST, ORDERS]),
    ("no-topics", &[GROUP]),
    ("reader", &[("topic", "totals", READ), ("topic", "failed", READ)]),
    ("writer", &[("topic", "orders", WRITE)]),
    (
        "replayer",
        &[
            ("topic", "failed", READ),
            ("topic", "orders", WRITE),
            ("group", "millstream-replay-failed", READ),
            ("transactional-id", "millstream-replay-failed", WRITE),
        ],
    ),
    (
        "resetter",
        &[
            ("group", "shop", READ_DELETE),
            ("group", "shop-", READ_DELETE),
            ("topic", "shop-", READ_DELETE),
            ("topic", "orders", READ),
            ("topic", "returns", READ),
        ],
    ),
    (
        "comparer",
        &[
            VERSION_GROUPS,
            ("topic", "fraud-", READ_CONFIGS),
            ("topic", "scores", READ_CONFIGS),
            ORDERS,
            RETURNS,
        ],
    ),
    (
        "no-configs",
        &[
            VERSION_GROUPS,
            ("topic", "fraud-", READ),
            ("topic", "scores", READ),
            ORDERS,
            RETURNS,
        ],
    ),
    (
        "promoter",
        &[
            VERSION_GROUPS,
            VERSIONS_1,
            VERSIONS_2,
            ("topic", "fraud-", DESCRIBE),
            ORDERS,
            RETURNS,
        ],
    ),
    (
        "no-manifest",
        &[
            ("group", "fraud-", READ),
            ("topic", "fraud-3-", READ_CONFIGS),
            ("topic", "fraud-1-millstream-journal-", READ_CONFIGS),
            ("topic", "orders", READ_CONFIGS),
            ("topic", "returns", READ_CONFIGS),
            ("topic", "scores", WRITE),
            VERSIONS_1,
        ],
    ),
    (
        "retirer",
        &[
            ("group", "fraud-", READ_DELETE),
            ("topic", "fraud-", READ_DELETE),
            VERSIONS_1,
            VERSIONS_2,
            ORDERS,
            RETURNS,
        ],
    ),
];
const LITERAL: i8 = 3;
const PREFIXED: i8 = 4;
const ALLOW: i8 = 3;
const DESCRIBE: &[&str] = &["DESCRIBE"];
const READ: &[&str] = &["READ"];
const WRITE: &[&str] = &["WRITE"];
const READ_DELETE: &[&str] = &["READ", "DELETE"];
const READ_CONFIGS: &[&str] = &["READ", "DESCRIBE_CONFIGS"];
const GROUP: Acl = ("group", "shop", DESCRIBE);
const MANIFEST: Acl = ("topic", "shop-millstream-manifest", READ);
const ORDERS: Acl = ("topic", "orders", DESCRIBE);
const RETURNS: Acl = ("topic", "returns", DESCRIBE);
const VERSION_GROUPS: Acl = ("group", "fraud-", DESCRIBE);
const VERSIONS_1: Acl = ("topic", "fraud-1-millstream-versions", &["READ", "WRITE"]);
const VERSIONS_2: Acl = ("topic", "fraud-2-millstream-versions", &["READ", "WRITE"]);

/// Grants all ACLs with one CreateAcls request. Kafka's tool would start a JVM for each resource.
pub(super) fn create_acls(server: &KafkaServer, users: &[(&str, &[Acl])]) {
    let mut creations = Vec::new();
    for (user, acls) in users {
        for (kind, name, operations) in *acls {
            let code = |names: &[&str], name| names.iter().position(|known| *known == name).unwrap() as i8;
            let kind = 2 + code(&["topic", "group", "", "transactional-id"], *kind);
            let all = [
                "READ",
                "WRITE",
                "CREATE",
                "DELETE",
                "",
                "DESCRIBE",
                "",
                "DESCRIBE_CONFIGS",
            ];
            creations.extend(operations.iter().map(|operation| {
                AclCreation::default()
                    .with_resource_type(kind)
                    .with_resource_name((*name).into())
                    .with_resource_pattern_type(if name.ends_with('-') { PREFIXED } else { LITERAL })
                    .with_principal(format!("User:{user}").into())
                    .with_host("*".into())
                    .with_operation(3 + code(&all, *operation))
                    .with_permission_type(ALLOW)
            }));
        }
    }
    let mut request = Vec::new();
    let header = RequestHeader::default().with_request_api_key(ApiKey::CreateAcls as i16);
    header.with_request_api_version(1).encode(&mut request, 1).unwrap();
    CreateAclsRequest::default()
        .with_creations(creations)
        .encode(&mut request, 1)
        .unwrap();
    let mut broker = TcpStream::connect(server.bootstrap()).unwrap();
    broker
        .write_all(&[&(request.len() as u32).to_be_bytes()[..], &request].concat())
        .unwrap();
    broker.read_exact(&mut [0; 4]).unwrap();
}

fn sums(output: &str) -> Topology {
    let builder = StreamsBuilder::exact();
    let texts = (builder.stream::<String, String>("orders")).merge(&builder.stream("returns"));
    let numbers = texts.try_map_values(|text| text.parse::<i64>());
    let grouped = numbers.group_by_with(|key, _| key.to_uppercase(), Grouped::named("keys"));
    let store = Materialized::named("sums").caching(false);
    grouped.reduce_with(|sum, n| sum + n, store).to_stream().to(output);
    builder.build().unwrap()
}

/// A broker with the users. The applications connect without restrictions.
struct Site {
    security: Security,
    cluster: KafkaCluster,
    dir: tempfile::TempDir,
    runtime: tokio::runtime::Runtime,
    _server: KafkaServer,
}

impl Site {
    fn start() -> Self {
        let security = Security::new(1).unwrap();
        let users = String::from_iter(USERS.map(|(user, _)| format!(" user_{user}=\"{user}\"")));
        let login = format!("org.apache.kafka.common.security.plain.PlainLoginModule required{users};");
        let config = security.secure(ServerConfig::new(1));
        let server = KafkaServer::start_with(&config.property("listener.name.secure.plain.sasl.jaas.config", login));
        let server = server.unwrap();
        create_acls(&server, &USERS);
        let cluster = KafkaCluster::connect(server.bootstrap(), &[]).unwrap();
        cluster
            .create_topics(&["orders", "returns", "totals", "scores", "failed"], 1)
            .unwrap();
        cluster
            .write("orders", StringSerde, StringSerde, [("a", "1"), ("a", "x")])
            .unwrap();
        cluster
            .write("returns", StringSerde, StringSerde, [("a", "2")])
            .unwrap();
        Self {
            security,
            cluster,
            dir: tempfile::tempdir().unwrap(),
            runtime: tokio::runtime::Runtime::new().unwrap(),
            _server: server,
        }
    }

    fn up(&self, app: KafkaStreamsBuilder, output: &str) -> KafkaStreams {
        let handlers = Handlers {
            processing: Arc::new(LogAndContinue),
            dead_letter_topic: (output == "totals").then(|| "failed".into()),
            ..Handlers::default()
        };
        let app = app.state_dir(self.dir.path()).handlers(handlers);
        self.runtime.block_on(async {
            let app = app.start_on(self.cluster.clone(), sums(output)).await.unwrap();
            app.until_caught_up(TIMEOUT).await.unwrap();
            app
        })
    }

    fn run(&self, user: &str, line: &str) -> (Result<Exit, Failure>, String) {
        let file = self.dir.path().join("user.properties");
        let (authority, secure) = (self.security.authority(), Access::plain(self.security.bootstrap()));
        let login = format!("sasl.mechanism=PLAIN\nsasl.username={user}\nsasl.password={user}");
        let tls = format!("security.protocol=SASL_SSL\nssl.ca.location={}", authority.display());
        std::fs::write(&file, format!("{tls}\n{login}\n")).unwrap();
        let words = ["--properties", text(&file)].into_iter().chain(line.split(' '));
        command(&secure, &Vec::from_iter(words))
    }

    #[track_caller]
    fn works(&self, user: &str, line: &str, expected: &str) {
        let (outcome, text) = self.run(user, line);
        assert!(
            outcome == Ok(Exit::Done) && text.contains(expected),
            "{line}: {outcome:?}\n{text}"
        );
    }

    #[track_caller]
    fn is_forbidden(&self, user: &str, line: &str) {
        let (outcome, text) = self.run(user, line);
        let is_forbidden = outcome.as_ref().is_err_and(|failure| failure.exit == Exit::Forbidden);
        assert!(is_forbidden, "{user}: {line}: {outcome:?}\n{text}");
    }

    fn connect_as(&self, user: &str) -> KafkaCluster {
        let authority = self.security.authority();
        let properties = [
            ("security.protocol", "SASL_SSL"),
            ("ssl.ca.location", text(&authority)),
            ("sasl.mechanism", "PLAIN"),
            ("sasl.username", user),
            ("sasl.password", user),
        ];
        KafkaCluster::connect(
            self.security.bootstrap(),
            &properties.map(|(name, value)| (name.into(), value.into())),
        )
        .unwrap()
    }

    /// Without the manifest of the live version, a follower could not tell which input that version lacks.
    fn rejects_a_follower_that_cannot_read_the_manifest(&self) {
        let app = KafkaStreams::builder("fraud-3").journal(days(1)).follow("fraud-1");
        let start = (app.state_dir(self.dir.path())).start_on(self.connect_as("no-manifest"), sums("scores"));
        let error = self.runtime.block_on(start).unwrap_err().to_string();
        assert!(
            error.contains("the manifest of fraud-1 cannot be read; grant READ"),
            "{error}"
        );
    }

    fn unwritable_topics(&self, user: &str) -> Vec<String> {
        let mut admin = millstream::cluster::Cluster::admin(&self.connect_as(user), "test").unwrap();
        let mut topics = admin
            .unwritable_topics(&["failed", "orders", "totals"].map(String::from), TIMEOUT)
            .unwrap();
        topics.sort();
        topics
    }

    fn shows_lag_only_with_all_acls(&self) {
        self.works("monitor", "lag shop", "returns");
        self.works("monitor", "describe shop", "returns");
        self.works("monitor", "list --json", "\"application\":\"shop\"");
        for user in ["no-input", "no-topics", "reader"] {
            self.is_forbidden(user, "lag shop");
        }
        self.is_forbidden("no-input", "describe shop");
        let (outcome, text) = self.run("no-input", "list --json");
        assert!(outcome.is_err() || text.contains("\"lag\":null"), "{text}");
    }
}

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

#[test]
fn each_command_works_with_its_documented_acls_and_fails_without_one() {
    let site = Site::start();
    let close = |app: KafkaStreams| site.runtime.block_on(app.close(CloseOptions::default())).unwrap();
    let rows = site.dir.path().join("rows.jsonl");
    std::fs::write(&rows, "{\"card\": \"a\"}\n").unwrap();
    let write = format!("write orders {} --key card", text(&rows));
    for protocol in [GroupProtocol::Classic, GroupProtocol::Streams] {
        let app = site.up(KafkaStreams::builder("shop").group_protocol(protocol), "totals");
        until("the ACLs are in force", || site.run("monitor", "lag shop").0.is_ok());
        site.shows_lag_only_with_all_acls();
        close(app);
        site.shows_lag_only_with_all_acls();
        site.is_forbidden("no-input", "reset shop --dry-run");
        site.is_forbidden("monitor", "reset shop --yes");
        site.works(
            "resetter",
            &format!("reset shop --yes --state-dir {}", text(site.dir.path())),
            "has been reset",
        );
        let topics = millstream::cluster::Cluster::admin(&site.cluster, "test")
            .unwrap()
            .topics(TIMEOUT);
        assert!(!topics.unwrap().iter().any(|topic| topic.starts_with("shop-")));
    }
    site.works("reader", "read totals", "A");
    site.is_forbidden("monitor", "read orders");
    site.works("reader", "dead-letters list failed", "from orders-");
    site.is_forbidden("reader", "dead-letters replay failed --yes");
    site.works("replayer", "dead-letters replay failed --yes", "written: ");
    site.is_forbidden("monitor", &write);
    site.works("writer", &write, "wrote 1 records");
    assert_eq!(site.unwritable_topics("replayer"), ["failed", "totals"]);

    let live = site.up(KafkaStreams::builder("fraud-1").journal(days(1)), "scores");
    let follower = site.up(
        KafkaStreams::builder("fraud-2").journal(days(1)).follow("fraud-1"),
        "scores",
    );
    site.rejects_a_follower_that_cannot_read_the_manifest();
    site.works("comparer", "lag fraud-2", "follows fraud-1");
    site.works("comparer", "compare fraud-1 fraud-2", "scores");
    site.is_forbidden("no-configs", "compare fraud-1 fraud-2");
    site.is_forbidden("comparer", "promote fraud-2 --yes");
    site.works("promoter", "promote fraud-2 --yes", "fraud-2 is live");
    site.works("retirer", "retire fraud-1 --yes", "fraud-1 is retired");
    drop(live);
    close(follower);
}
