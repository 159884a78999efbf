//! The secured broker that the provider tests share, and a counting application that connects to it.
use std::{
    collections::BTreeMap,
    fs,
    path::PathBuf,
    sync::{Arc, Mutex, Weak},
};

use clap::Parser;
use millstream::prelude::*;
use millstream_cli::{Arguments, Exit, Terminal};
use millstream_integration_tests::kafka::{KafkaServer, NewRecord, ServerConfig, free_ports};
use millstream_test_broker::Listener;
use tempfile::TempDir;

use super::servers::{Gateway, jwks, jwt, listen, tls, token_endpoint};
use crate::support::{TIMEOUT, unique, until};

const KEYS: usize = 20;

/// Returns the path of a certificate or store that OpenSSL or keytool wrote.
pub(super) fn file(name: &str) -> String {
    fs::canonicalize("../client/kafka/testdata")
        .unwrap()
        .join(name)
        .display()
        .to_string()
}

pub(super) struct Broker {
    pub(super) server: KafkaServer,
    pub(super) gateway: Arc<Gateway>,
    pub(super) dir: TempDir,
    /// Pairs of a placeholder name and a port. `settings` replaces `{SASL}`, for example, with `localhost:<port>`.
    ports: Vec<(&'static str, u16)>,
}

impl Broker {
    pub(super) fn shared() -> Arc<Self> {
        static SHARED: Mutex<Weak<Broker>> = Mutex::new(Weak::new());
        let mut shared = SHARED.lock().unwrap();
        let broker = shared.upgrade().unwrap_or_else(|| Arc::new(Self::start()));
        *shared = Arc::downgrade(&broker);
        broker
    }

    fn start() -> Self {
        let (dir, gateway) = (tempfile::tempdir().unwrap(), Arc::<Gateway>::default());
        fs::write(dir.path().join("jwks"), jwks()).unwrap();
        fs::write(dir.path().join("token"), jwt("kafka", 3_600)).unwrap();
        let keys = format!("file:{}/jwks", dir.path().display());
        let pem = |name| fs::read_to_string(file(name)).unwrap().replace('\n', "\\n");
        let mut config = ServerConfig::new(1)
            .jvm_option(format!("-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={keys}"))
            .format_argument("--add-scram".into())
            .format_argument("SCRAM-SHA-512=[name=shop,password=made-up]".into())
            .property("ssl.keystore.type", "PEM")
            .property("ssl.keystore.key", pem("broker.key"))
            .property("ssl.keystore.certificate.chain", pem("broker.pem"))
            .property("ssl.truststore.location", file("trust.jks"))
            .property("listener.name.mtls.ssl.client.auth", "required")
            .property("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-512,OAUTHBEARER")
            .property("sasl.oauthbearer.jwks.endpoint.url", keys)
            .property("sasl.oauthbearer.expected.audience", "kafka")
            .property("sasl.oauthbearer.expected.issuer", "test")
            .property("sasl.oauthbearer.clock.skew.seconds", 0)
            // With this setting, the broker ends a session when its token expires.
            .property("connections.max.reauth.ms", 3_600_000);
        let hubs = Gateway {
            is_event_hubs: true,
            ..Gateway::default()
        };
        let listeners = [
            ("MTLS", "SSL", None),
            ("SASL", "SASL_SSL", None),
            ("GATEWAY", "SASL_PLAINTEXT", Some(gateway.clone())),
            ("HUBS", "SASL_PLAINTEXT", Some(Arc::new(hubs))),
        ];
        let mut ports = vec![
            ("HTTP", listen(token_endpoint)),
            ("HTTPS", listen(|stream| token_endpoint(tls(stream)))),
        ];
        for ((name, protocol, gateway), port) in listeners.into_iter().zip(free_ports(4).unwrap()) {
            let advertised = gateway.map_or(port, |gateway| listen(move |client| gateway.serve(client, port)));
            ports.push((name, advertised));
            let advertised = format!("localhost:{advertised}");
            config = with_logins(config, name).listener(Listener {
                broker: 0,
                name: name.into(),
                protocol,
                port,
                advertised,
            });
        }
        Self {
            server: KafkaServer::start_with(&config).unwrap(),
            gateway,
            dir,
            ports,
        }
    }

    /// Writes `text` to a properties file, with its placeholders replaced. The test CA stands in for the public CAs,
    /// unless `text` names its own CA.
    pub(super) fn settings(&self, text: &str) -> PathBuf {
        let mut text = format!("ssl.ca.location={{FILES}}/ca.pem\n{text}")
            .replace("{FILES}/", &file(""))
            .replace("{DIR}", self.dir.path().to_str().unwrap());
        for (name, port) in &self.ports {
            text = text.replace(&format!("{{{name}}}"), &format!("localhost:{port}"));
        }
        let path = self.dir.path().join(unique("settings"));
        fs::write(&path, text).unwrap();
        path
    }

    pub(super) fn cluster(&self, text: &str) -> KafkaCluster {
        StreamsConfig::from_file(self.settings(text))
            .unwrap()
            .cluster()
            .unwrap()
    }

    /// Counts a backlog, calls `meanwhile` with the input topic, counts live input, and runs the command-line tool.
    pub(super) fn count(&self, text: &str, meanwhile: impl FnOnce(&str)) {
        let (id, input, output) = (unique("app"), unique("in"), unique("out"));
        let (settings, observer) = (self.settings(text), self.server.observer().unwrap());
        observer.create_topic(&input, 4).unwrap();
        observer.create_topic(&output, 1).unwrap();
        observer.produce(&input, &records()).unwrap();
        let builder = StreamsBuilder::like_kafka_streams();
        let counts = builder
            .stream::<String, String>(&*input)
            .group_by(|key, _| key.to_uppercase())
            .count();
        counts
            .to_stream()
            .map_values(|count| count.unwrap().to_string())
            .to(&*output);
        let config = StreamsConfig::from_file(&settings).unwrap().application_id(&id);
        let config = match text.contains("processing.guarantee") {
            true => config,
            false => config.processing_guarantee(millstream::ProcessingGuarantee::AtLeastOnce),
        };
        let config = config
            .state_dir(self.dir.path())
            .commit_interval(millis(100))
            .startup_timeout(TIMEOUT);
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let app = runtime
            .block_on(KafkaStreams::with_config(config).start(builder.build().unwrap()))
            .unwrap();
        let assert_counts = |expected: &str| {
            until("all keys are counted", || {
                runtime.block_on(app.until_caught_up(TIMEOUT)).unwrap();
                let read = observer.read_committed(&output).unwrap();
                let latest: BTreeMap<_, _> = read
                    .iter()
                    .map(|record| (record.key_text(), record.value_text()))
                    .collect();
                assert!(latest.values().all(|count| *count <= expected), "{latest:?}");
                latest.into_values().eq([expected; KEYS])
            });
        };
        assert_counts("1");
        meanwhile(&input);
        observer.produce(&input, &records()).unwrap();
        assert_counts("2");
        let arguments = Arguments::parse_from(["millstream", "--properties", settings.to_str().unwrap(), "lag", &id]);
        let mut out = Vec::new();
        assert_eq!(
            arguments.run(&mut Terminal::unattended(&mut out, false)),
            Ok(Exit::Done)
        );
        assert!(String::from_utf8(out).unwrap().contains(&input));
        runtime.block_on(app.close(CloseOptions::default())).unwrap();
    }
}

pub(super) fn records() -> Vec<NewRecord> {
    (0..KEYS)
        .map(|key| NewRecord::new(format!("key-{key}"), "value"))
        .collect()
}

fn with_logins(config: ServerConfig, listener: &str) -> ServerConfig {
    let users =
        r#"user_shop="made-up" "user_$ConnectionString"="Endpoint=sb://shop.invalid/;SharedAccessKey=made+up=""#;
    let plain = format!("plain.PlainLoginModule required {users};");
    let classes = [
        ("plain.sasl.jaas.config", plain.as_str()),
        ("scram-sha-512.sasl.jaas.config", "scram.ScramLoginModule required;"),
        (
            "oauthbearer.sasl.jaas.config",
            "oauthbearer.OAuthBearerLoginModule required;",
        ),
        (
            "oauthbearer.sasl.server.callback.handler.class",
            "oauthbearer.OAuthBearerValidatorCallbackHandler",
        ),
    ];
    classes.into_iter().fold(config, |config, (name, class)| {
        let name = format!("listener.name.{}.{name}", listener.to_lowercase());
        config.property(&name, format!("org.apache.kafka.common.security.{class}"))
    })
}
