//! Imitates managed services on a real broker, with a `CreateTopicPolicy`, an `AlterConfigPolicy`, quotas, and exactly the ACLs
//! that a dry run lists.

use std::{
    io::Write,
    process::{Command, Stdio},
    time::{Duration, UNIX_EPOCH},
};

use millstream::{
    cluster::{Cluster, TopicInfo},
    prelude::*,
    replay::MemoryInput,
    versions::Promotion,
};
use millstream_integration_tests::kafka::{KafkaServer, Security, ServerConfig, kafka_libs};
use serde_json::Value;
use tempfile::TempDir;
use tokio::runtime::Runtime;

const WAIT: Duration = Duration::from_secs(120);
const SERVERLESS_SETTINGS: &str =
    "cleanup.policy|compression.type|max.message.bytes|message.timestamp.(type|difference.max.ms)|retention.(bytes|ms)";
const RECORD_BYTES: &str = "8388608";

struct Service {
    server: KafkaServer,
    /// The connections of the administrator and of the applications.
    admin: KafkaCluster,
    tenant: KafkaCluster,
    may_create: bool,
    class_path: String,
    dir: TempDir,
    _security: Security,
}

impl Service {
    fn start(rules: &[(&str, &str)], may_create: bool) -> Self {
        let (dir, security) = (tempfile::tempdir().unwrap(), Security::new(1).unwrap());
        let class_path = format!("{}:{}", dir.path().display(), kafka_libs().unwrap().join("*").display());
        let source = dir.path().join("Provider.java");
        std::fs::write(&source, include_str!("Provider.java")).unwrap();
        let mut javac = Command::new("javac");
        javac.args(["-J-XX:TieredStopAtLevel=1", "-proc:none", "-cp", &class_path]);
        assert!(javac.arg(source).status().unwrap().success());
        let config = (security.secure(ServerConfig::new(1)))
            .jvm_option(format!("--class-path={class_path}"))
            .format_argument("--add-scram".to_owned())
            .format_argument("SCRAM-SHA-256=[name=tenant,password=secret]".to_owned())
            .property("auto.create.topics.enable", false)
            .property("create.topic.policy.class.name", "Provider")
            .property("alter.config.policy.class.name", "Provider");
        let config = (rules.iter()).fold(config, |config, (name, rule)| {
            config.property(&format!("policy.{name}"), rule)
        });
        let server = KafkaServer::start_with(&config).unwrap();
        let mut login = security.admin("SCRAM-SHA-256");
        login.extend([("sasl.username", "tenant"), ("sasl.password", "secret")].map(|(k, v)| (k.into(), v.into())));
        Self {
            admin: KafkaCluster::connect(server.bootstrap(), &[]).unwrap(),
            tenant: KafkaCluster::connect(security.bootstrap(), &login).unwrap(),
            server,
            may_create,
            class_path,
            dir,
            _security: security,
        }
    }

    fn create(&self, topic: &str, partitions: i32, settings: &[(&str, &str)]) {
        let topics = [TopicInfo::new(topic, partitions, 1, settings)];
        self.admin.admin("test").unwrap().create_topics(&topics, WAIT).unwrap();
    }

    fn write(&self, topic: &str, records: &[(&str, i64)]) {
        (self
            .admin
            .write::<String, i64>(topic, StringSerde, I64Serde, records.iter().copied()))
        .unwrap();
    }

    fn values(&self, topic: &str) -> Vec<i64> {
        let records = self.admin.read::<String, i64>(topic, StringSerde, I64Serde).unwrap();
        records.into_iter().map(|(_, value)| value).collect()
    }

    /// Does what a dry run asks the administrator for, and starts the application.
    async fn deploy(
        &self,
        app: impl Fn(KafkaStreamsBuilder) -> KafkaStreamsBuilder,
        (id, define): (&str, impl Fn(&StreamsBuilder)),
    ) -> millstream::Result<KafkaStreams> {
        let builder = || {
            app(KafkaStreams::builder(id)
                .state_dir(self.dir.path())
                .startup_timeout(WAIT))
        };
        let topology = || {
            let builder = StreamsBuilder::exact();
            define(&builder);
            builder.build().unwrap()
        };
        let plan = builder().dry_run_on(self.admin.clone(), topology()).await?;
        let plan: Value = serde_json::from_str(&plan.to_json()).unwrap();
        let (all, text) = (
            |list: &Value| list.as_array().unwrap().clone(),
            |text: &Value| text.as_str().unwrap().to_owned(),
        );
        for topic in all(&plan["topics"])
            .iter()
            .filter(|topic| !self.may_create && topic["exists"] == false)
        {
            let settings = topic["required"].as_object().unwrap().iter();
            let settings = Vec::from_iter(settings.map(|(name, value)| (&**name, value.as_str().unwrap())));
            self.create(
                &text(&topic["name"]),
                topic["partitions"].as_i64().unwrap() as i32,
                &settings,
            );
        }
        let mut lines = String::new();
        for acl in all(&plan["acls"])
            .iter()
            .filter(|acl| self.may_create || acl["required"] == true)
        {
            let resource = ["resource_type", "name", "pattern_type"]
                .map(|field| text(&acl[field]))
                .join(" ");
            lines.extend(
                all(&acl["operations"])
                    .iter()
                    .map(|operation| format!("{resource} {}\n", text(operation))),
            );
        }
        self.grant(&lines);
        let app = builder().start_on(self.tenant.clone(), topology()).await?;
        app.until_caught_up(WAIT).await.map(|()| app)
    }

    fn grant(&self, acls: &str) {
        let mut java = Command::new("java");
        java.args([
            "-XX:TieredStopAtLevel=1",
            "-Dorg.slf4j.simpleLogger.defaultLogLevel=error",
            "-cp",
            &self.class_path,
        ]);
        let mut java = java
            .args(["Provider", self.server.bootstrap()])
            .stdin(Stdio::piped())
            .spawn()
            .unwrap();
        java.stdin.take().unwrap().write_all(acls.as_bytes()).unwrap();
        assert!(java.wait().unwrap().success());
    }

    fn run_all_programs(&self) {
        Runtime::new().unwrap().block_on(async {
            self.run_the_readme_program().await;
            self.respond_to_requests().await;
            self.start_warm_with_a_repartition().await;
            self.promote().await;
        });
    }

    async fn run_the_readme_program(&self) {
        self.admin.create_topics(&["payments", "alerts"], 3).unwrap();
        self.write(
            "payments",
            &[("stolen", 100), ("honest", 4_500), ("stolen", 150), ("stolen", 99)],
        );
        let card_testing = |builder: &StreamsBuilder| {
            let mut features = Rolling::<i64>::named("small-payments");
            let [recent] = features.count("count", [minutes(5)]);
            let small = builder
                .stream::<String, i64>("payments")
                .filter(|_, cents| *cents < 200);
            let counts = small
                .group_by_key()
                .rolling(features, move |_, features| features[recent]);
            counts.filter(|_, count| *count >= 3).to("alerts");
        };
        close(self.deploy(|app| app, ("readme", card_testing)).await.unwrap()).await;
        assert_eq!(self.values("alerts"), [3]);
    }

    async fn respond_to_requests(&self) {
        self.admin.create_request_topics(&["requests"], 2).unwrap();
        self.admin.create_topics(&["verdicts"], 2).unwrap();
        let limits = |builder: &StreamsBuilder| {
            let mut features = Rolling::<i64>::named("history");
            let [spent] = features.sum("spent", [hours(1)], |cents| *cents);
            let payments = builder.requests::<String, i64>("requests", "verdicts").group_by_key();
            payments
                .rolling(features, move |_, recent| recent[spent] <= 1_000)
                .reply();
        };
        let app = self.deploy(|app| app, ("limits", limits)).await.unwrap();
        let client = self
            .admin
            .requester::<String, i64, bool>("requests", "verdicts")
            .unwrap();
        for (id, is_approved) in [("first", true), ("first", true), ("second", false)] {
            assert_eq!(
                client.request("card", 600).id(id).timeout(WAIT).await.unwrap(),
                is_approved
            );
        }
        close(app).await;
    }

    async fn start_warm_with_a_repartition(&self) {
        self.admin.create_topics(&["clicks", "counts"], 3).unwrap();
        let cut_over = UNIX_EPOCH.elapsed().unwrap().as_millis() as i64 - 60_000;
        self.write("clicks", &[("ann", 7), ("bob", 7)]);
        let counts = |builder: &StreamsBuilder| {
            let clicks = builder.stream(Consumed::<String, i64>::topic("clicks").history_before(cut_over));
            clicks
                .group_by(|_, item| item.to_string())
                .count()
                .to_stream()
                .to("counts");
        };
        let history = || MemoryInput::new(vec![("cy".to_owned(), 7_i64, cut_over - 1)]);
        close(
            self.deploy(|app| app.history("clicks", history()), ("warm", counts))
                .await
                .unwrap(),
        )
        .await;
        assert_eq!(self.values("counts").pop(), Some(3));
    }

    async fn promote(&self) {
        self.create("cents", 2, &[("max.message.bytes", RECORD_BYTES)]);
        self.create("totals", 2, &[("cleanup.policy", "compact")]);
        self.write("cents", &[("a", 100)]);
        let totals = |factor: i64| {
            move |builder: &StreamsBuilder| {
                let cents = builder
                    .stream::<String, i64>("cents")
                    .map_values(move |cents| cents * factor);
                cents
                    .group_by_key()
                    .reduce(|sum, cents| sum + cents)
                    .to_stream()
                    .to("totals");
            }
        };
        let old = self
            .deploy(|app| app.journal(days(35)), ("shop-1", totals(1)))
            .await
            .unwrap();
        let follower = |app: KafkaStreamsBuilder| app.journal(days(35)).follow("shop-1");
        let new = self.deploy(follower, ("shop-2", totals(2))).await.unwrap();
        tokio::task::block_in_place(|| Promotion::of("shop-2").timeout(WAIT).run(&self.tenant)).unwrap();
        self.write("cents", &[("a", 1)]);
        close(new).await;
        close(old).await;
        assert_eq!(self.values("totals"), [100, 200, 202]);
    }
}

async fn close(app: KafkaStreams) {
    app.until_caught_up(WAIT).await.unwrap();
    app.close(CloseOptions::default()).await.unwrap();
}

#[test]
fn msk_serverless() {
    let rules = [
        ("allowed", SERVERLESS_SETTINGS),
        ("fixed", "cleanup.policy"),
        ("max.max.message.bytes", RECORD_BYTES),
    ];
    let service = Service::start(&rules, true);
    service.run_all_programs();

    let copy = |builder: &StreamsBuilder| builder.table::<String, i64>("totals").to_stream().to("alerts");
    let rejection = Runtime::new()
        .unwrap()
        .block_on(service.deploy(|app| app.journal(days(35)), ("table", copy)));
    let rejection = rejection.map(drop).unwrap_err().to_string();
    assert!(rejection.contains("min.compaction.lag.ms=3024000000"), "{rejection}");
    let topics = service.admin.admin("test").unwrap().topics(WAIT).unwrap();
    assert!(!topics.contains(&"table-millstream-manifest".to_owned()));
}

#[test]
fn msk_express() {
    Service::start(&[("allowed", "(?!segment.bytes).*")], true).run_all_programs();
}

#[test]
fn confluent_basic() {
    let rules = [
        ("max.max.message.bytes", RECORD_BYTES),
        ("min.segment.bytes", "52428800"),
        ("min.segment.ms", "14400000"),
    ];
    Service::start(&rules, true).run_all_programs();
}

#[test]
fn without_the_right_to_create_topics() {
    Service::start(&[], false).run_all_programs();
}
