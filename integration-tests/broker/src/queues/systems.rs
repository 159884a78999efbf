//! The Maven artifacts, generated files and Java arguments of each message queue server that the tests run.
use std::path::PathBuf;

use crate::error::Result;
use crate::jars::{download_pinned, libs, once};

const ACTIVEMQ: &str = "6.3.3";
const AWS_SDK: &str = "2.35.0";
const ELASTICMQ: &str = "1.7.1";
const PULSAR: &str = "4.2.4";

/// A token that the test server of Pulsar accepts. It is signed with the key in the server's settings.
pub const PULSAR_TOKEN: &str = "eyJhbGciOiJIUzI1NiJ9.eyJzdWIiOiJhcHAifQ.Te3zX0Ghz2J_V0y71yQOjWbbQAm8cbs5zfEEArVkws8";

/// The JVM options that Pulsar's server and client need for reflective access.
pub(super) const OPENED_PACKAGES: [&str; 5] = [
    "--add-opens=java.base/java.io=ALL-UNNAMED",
    "--add-opens=java.base/java.nio=ALL-UNNAMED",
    "--add-opens=java.base/sun.nio.ch=ALL-UNNAMED",
    "--add-opens=java.base/sun.net=ALL-UNNAMED",
    "--add-opens=java.base/jdk.internal.misc=ALL-UNNAMED",
];

macro_rules! java {
    ($name:literal) => {
        ($name, include_str!(concat!("../../java/", $name)).to_owned())
    };
}

/// A system that [`QueueServer`](super::QueueServer) runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QueueSystem {
    /// ActiveMQ Classic with AMQP 1.0. It denies access to the queue `forbidden`, and limits messages to 4 MiB.
    ActiveMq,
    /// An implementation of Amazon SQS. It does not check signatures.
    ElasticMq,
    /// Pulsar standalone, with deduplication enabled.
    Pulsar,
}

impl QueueSystem {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::ActiveMq => "ActiveMq",
            Self::ElasticMq => "ElasticMq",
            Self::Pulsar => "Pulsar",
        }
    }

    pub(super) fn server_libs(self) -> Result<PathBuf> {
        match self {
            Self::ActiveMq => {
                let names = ["activemq-broker", "activemq-amqp", "activemq-kahadb-store"];
                let mut artifacts = names.map(|name| ("org.apache.activemq", name, ACTIVEMQ)).to_vec();
                artifacts.push(("org.slf4j", "slf4j-simple", "2.0.17"));
                libs(&format!("activemq-{ACTIVEMQ}"), &artifacts)
            }
            Self::ElasticMq => {
                let artifacts = [("org.elasticmq", "elasticmq-server_2.13", ELASTICMQ)];
                libs(&format!("elasticmq-{ELASTICMQ}"), &artifacts)
            }
            // Without the parent POM, Maven mixes versions of Log4j and Jackson.
            Self::Pulsar => once(&format!("pulsar-{PULSAR}"), |dir| {
                let parent = ("org.apache.pulsar", "pulsar", PULSAR);
                download_pinned(&[("org.apache.pulsar", "pulsar-broker", PULSAR)], &[parent], dir)
            }),
        }
    }

    pub(super) fn client_libs(self) -> Result<PathBuf> {
        if self != Self::ElasticMq {
            return self.server_libs();
        }
        let [sqs, http] = ["sqs", "url-connection-client"].map(|name| ("software.amazon.awssdk", name, AWS_SDK));
        libs(
            &format!("aws-sdk-sqs-{AWS_SDK}"),
            &[sqs, http, ("org.slf4j", "slf4j-simple", "1.7.36")],
        )
    }

    pub(super) fn server_arguments(self) -> Vec<&'static str> {
        match self {
            Self::ActiveMq => vec!["ActiveMqServer"],
            Self::ElasticMq => vec!["ElasticMqServer"],
            Self::Pulsar => [
                &OPENED_PACKAGES[..],
                &["-Dpulsar.auth.basic.conf=users", "PulsarServer"],
            ]
            .concat(),
        }
    }

    pub(super) fn files(self, ports: &[u16]) -> Vec<(&'static str, String)> {
        let mut files = match self {
            Self::ActiveMq => vec![java!("ActiveMqServer.java"), java!("ActiveMqClient.java")],
            Self::ElasticMq => vec![java!("ElasticMqServer.java"), java!("ElasticMqClient.java")],
            Self::Pulsar => vec![
                java!("PulsarServer.java"),
                java!("PulsarClient.java"),
                ("standalone.conf", pulsar_settings(ports)),
                ("users", "app:$apr1$loopback$nYHcldJVMCzI1Nond/iN6.".into()),
            ],
        };
        files.extend([java!("Client.java"), java!("Keys.java")]);
        files
    }
}

fn pulsar_settings(ports: &[u16]) -> String {
    const AUTHENTICATION: &str = "org.apache.pulsar.broker.authentication.AuthenticationProvider";
    let settings = format!(
        "clusterName=standalone bindAddress=127.0.0.1 advertisedAddress=127.0.0.1 allowLoopback=true listeningInterface=lo
         brokerServicePort={} brokerServicePortTls={} webServicePort={}
         tlsCertificateFilePath=server.pem tlsKeyFilePath=server.key tlsTrustCertsFilePath=server.pem
         managedLedgerDefaultEnsembleSize=1 managedLedgerDefaultWriteQuorum=1 managedLedgerDefaultAckQuorum=1
         journalSyncData=false diskUsageThreshold=0.99 diskUsageWarnThreshold=0.99 brokerDeduplicationEnabled=true
         backlogQuotaCheckIntervalInSeconds=1
         authenticationEnabled=true authenticationProviders={AUTHENTICATION}Token,{AUTHENTICATION}Basic
         tokenSecretKey=data:;base64,bWlsbHN0cmVhbS10ZXN0LWtleS1mb3ItbG9vcGJhY2s=
         brokerClientAuthenticationPlugin=org.apache.pulsar.client.impl.auth.AuthenticationToken
         brokerClientAuthenticationParameters=token:{PULSAR_TOKEN}",
        ports[0], ports[1], ports[2],
    );
    settings.split_whitespace().collect::<Vec<_>>().join("\n")
}
