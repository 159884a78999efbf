//! Every client property and its effect. The table in `docs/configuration.md` is generated from this one.
use Effect::{JavaOnly, Librdkafka, Native, NeedsLibrdkafka, Reserved, Security, Tuning, Unsupported};

/// The effect of setting a property.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Both the native client and librdkafka apply the property. The fields are the prefixes that the native client
    /// accepts (`consumer.`, `producer.`), the default value, and a description.
    Native(&'static [&'static str], &'static str, &'static str),
    /// Applies to every connection, or is rejected.
    Security,
    /// Passed to librdkafka. The native client logs a warning.
    Librdkafka,
    /// Selects librdkafka. The native client rejects it.
    NeedsLibrdkafka,
    /// Dropped with a warning.
    JavaOnly,
    /// Rejected if it is set in code. Ignored with a warning if it comes from a file. The field names the alternative.
    Tuning(&'static str),
    /// Rejected. Holds the alternative.
    Unsupported(&'static str),
    /// Rejected because the library sets it. Holds the reason.
    Reserved(&'static str),
}

/// Properties with the same effect. Names are separated by spaces.
pub struct ClientProperty {
    pub(super) names: &'static str,
    /// Java's names, which are translated. A row with aliases has one name.
    pub(super) aliases: &'static str,
    /// The effect of each name.
    pub effect: Effect,
}

impl ClientProperty {
    /// Returns the names and aliases.
    pub fn names(&self) -> impl Iterator<Item = &'static str> + use<> {
        self.aliases.split_whitespace().chain(self.names.split_whitespace())
    }
}

/// Returns all known names.
pub fn names() -> impl Iterator<Item = &'static str> {
    PROPERTIES.iter().flat_map(ClientProperty::names)
}

pub(super) fn find(name: &str) -> Option<&'static ClientProperty> {
    PROPERTIES.iter().find(|row| row.names().any(|known| known == name))
}

pub(crate) fn effect(name: &str) -> Option<Effect> {
    find(name).map(|row| row.effect)
}

const fn row(names: &'static str, aliases: &'static str, effect: Effect) -> ClientProperty {
    ClientProperty { names, aliases, effect }
}

const COMMON: &[&str] = &[];
const CONSUMER: &[&str] = &["consumer."];
const PRODUCER: &[&str] = &["producer."];
const EITHER: &[&str] = &["consumer.", "producer."];
pub(super) const TOKENS: &str =
    "sasl.oauthbearer.token.endpoint.url with a client secret or a token file, or `StreamsConfig::sasl_tokens`";

/// All client properties.
#[rustfmt::skip]
pub const PROPERTIES: &[ClientProperty] = &[
    row("compression.type compression.codec", "", Native(PRODUCER, "`none`", "Or `gzip`, `snappy`, `lz4`, `zstd`.")),
    row("compression.level", "compression.gzip.level compression.zstd.level",
        Native(PRODUCER, "the codec's", "For gzip and zstd.")),
    row("linger.ms queue.buffering.max.ms", "", Native(PRODUCER, "5; 50 under exactly-once", "Wait to fill a batch.")),
    row("batch.size", "", Native(PRODUCER, "`262144`", "Bytes per batch.")),
    row("message.max.bytes", "max.request.size",
        Native(PRODUCER, "`1048576`", "Bytes per produce request, which also limits a record.")),
    row("buffer.memory", "", Native(PRODUCER, "`8388608`", "Unacknowledged bytes per producer.")),
    row("queue.buffering.max.kbytes", "", Native(PRODUCER, "`8192`", "The same in KiB.")),
    row("delivery.timeout.ms message.timeout.ms", "",
        Native(PRODUCER, "`120000`", "Time to deliver a record; at most `transaction_timeout` under exactly-once.")),
    row("fetch.min.bytes", "", Native(CONSUMER, "`1`", "Bytes that the broker waits for.")),
    row("fetch.wait.max.ms", "fetch.max.wait.ms", Native(CONSUMER, "`500`", "How long it waits; at most 5000.")),
    row("max.partition.fetch.bytes fetch.message.max.bytes", "",
        Native(CONSUMER, "`1048576`", "Bytes per partition in a fetch response.")),
    row("fetch.max.bytes", "", Native(CONSUMER, "`4194304`", "Bytes per fetch response.")),
    row("queued.max.messages.kbytes", "", Native(CONSUMER, "`65536`", "KiB of fetched input per consumer.")),
    row("client.rack", "", Native(CONSUMER, "none", "Enables fetching from a follower in this rack.")),
    row("socket.connection.setup.timeout.ms", "", Native(COMMON, "`5000`", "Connection timeout for each IP address.")),
    row("connections.max.idle.ms", "",
        Native(COMMON, "`540000`", "A connection idle for longer is not reused. Can only be lowered.")),
    row("request.timeout.ms", "",
        Native(EITHER, "30000; 10000 for group, transaction and admin requests",
        "Excludes throttling and a response that is still arriving. A heartbeat waits at most a third of the session at first.")),
    row("metadata.recovery.strategy", "",
        Native(COMMON, "`rebootstrap`", "`none` ignores a broker's `REBOOTSTRAP_REQUIRED`.")),
    row("ssl.ca.location", "ssl.truststore.location", Security),
    row("ssl.ca.pem", "ssl.truststore.certificates", Security),
    row("ssl.certificate.pem", "ssl.keystore.certificate.chain", Security),
    row("ssl.key.pem", "ssl.keystore.key", Security),
    row("security.protocol enable.ssl.certificate.verification ssl.certificate.location ssl.cipher.suites \
        ssl.crl.location ssl.curves.list ssl.enabled.protocols ssl.endpoint.identification.algorithm \
        ssl.key.location ssl.key.password ssl.keystore.location ssl.protocol ssl.sigalgs.list sasl.jaas.config \
        sasl.kerberos.keytab sasl.kerberos.principal sasl.kerberos.service.name sasl.mechanism sasl.mechanisms \
        sasl.password sasl.username ssl.truststore.password ssl.keystore.password", "", Security),
    row("sasl.oauthbearer.client.id", "sasl.oauthbearer.client.credentials.client.id", Security),
    row("sasl.oauthbearer.client.secret", "sasl.oauthbearer.client.credentials.client.secret", Security),
    row("sasl.oauthbearer.audience sasl.oauthbearer.extensions sasl.oauthbearer.grant.type \
        sasl.oauthbearer.header.urlencode sasl.oauthbearer.jwt.retriever.class sasl.oauthbearer.method \
        sasl.oauthbearer.scope sasl.oauthbearer.token.endpoint.url sasl.login.callback.handler.class \
        sasl.client.callback.handler.class https.ca.location https.ca.password https.ca.pem", "", Security),
    row("sasl.aws.access.key.id sasl.aws.profile sasl.aws.region sasl.aws.role.arn sasl.aws.role.external.id \
        sasl.aws.role.session.name sasl.aws.secret.access.key sasl.aws.session.token sasl.aws.sts.region", "",
        Security),
    row("sasl.oauthbearer.assertion.algorithm sasl.oauthbearer.assertion.claim.aud \
        sasl.oauthbearer.assertion.claim.exp.seconds sasl.oauthbearer.assertion.claim.iss \
        sasl.oauthbearer.assertion.claim.jti.include sasl.oauthbearer.assertion.claim.nbf.seconds \
        sasl.oauthbearer.assertion.claim.sub sasl.oauthbearer.assertion.file \
        sasl.oauthbearer.assertion.jwt.template.file sasl.oauthbearer.assertion.private.key.file \
        sasl.oauthbearer.assertion.private.key.passphrase sasl.oauthbearer.assertion.private.key.pem \
        sasl.oauthbearer.config sasl.oauthbearer.metadata.authentication.type sasl.login.class", "",
        Unsupported(TOKENS)),
    row("ssl.ca.certificate.stores ssl.engine.id ssl.engine.location ssl.providers", "", NeedsLibrdkafka),
    row("ssl.truststore.type ssl.keystore.type sasl.oauthbearer.scope.claim.name ssl.provider \
        ssl.keymanager.algorithm ssl.trustmanager.algorithm ssl.secure.random.implementation security.providers \
        socket.connection.setup.timeout.max.ms metric.reporters auto.include.jmx.reporter metrics.recording.level \
        metrics.num.samples metrics.sample.window.ms metadata.max.idle.ms compression.lz4.level \
        exclude.internal.topics partitioner.adaptive.partitioning.enable partitioner.availability.timeout.ms \
        sasl.kerberos.ticket.renew.jitter sasl.kerberos.ticket.renew.window.factor sasl.login.connect.timeout.ms \
        sasl.login.read.timeout.ms sasl.login.refresh.buffer.seconds sasl.login.refresh.min.period.seconds \
        sasl.login.refresh.window.factor sasl.login.refresh.window.jitter sasl.login.retry.backoff.max.ms \
        sasl.login.retry.backoff.ms sasl.oauthbearer.clock.skew.seconds sasl.oauthbearer.sub.claim.name", "",
        JavaOnly),
    row("interceptor.classes ssl.engine.factory.class", "", Unsupported("nothing: Java classes cannot be loaded")),
    row("partitioner.class", "", Unsupported("a partitioner in Produced")),
    row("max.poll.records", "", Tuning("buffered_records_per_partition(..)")),
    row("max.block.ms", "", Tuning("nothing: sending never blocks")),
    row("default.api.timeout.ms", "", Tuning("startup_timeout(..)")),
    row("replication.factor", "", Unsupported("a default of the brokers: default.replication.factor")),
    row("poll.ms", "", Unsupported("poll_interval(..)")),
    row("num.standby.replicas", "", Unsupported("the group setting streams.num.standby.replicas on the broker")),
    row("bootstrap.servers", "", Reserved("is given to the builder")),
    row("metadata.broker.list", "", Reserved("is given to the builder as bootstrap servers")),
    row("client.id", "", Reserved("is derived from the application id and the thread")),
    row("group.id", "", Reserved("is the application id")),
    row("group.protocol", "", Reserved("Millstream manages group membership itself")),
    row("group.instance.id", "", Reserved("static membership does not exist in streams groups")),
    row("partition.assignment.strategy", "", Reserved("the broker assigns tasks")),
    row("enable.auto.commit enable.auto.offset.store", "",
        Reserved("offsets are committed together with state and output")),
    row("auto.offset.reset", "", Reserved("the reset policy belongs to the source of the topology")),
    row("isolation.level", "", Reserved("follows from the processing guarantee")),
    row("enable.partition.eof", "", Reserved("restoring ends at the end of a partition")),
    row("transactional.id", "", Reserved("is derived from the application, process and thread")),
    row("transaction.timeout.ms", "", Reserved("is set with transaction_timeout")),
    row("enable.idempotence", "", Reserved("records would be lost or duplicated without it")),
    row("acks request.required.acks", "", Reserved("records could be lost with anything but all")),
    row("delivery.report.only.error", "", Reserved("changelog positions come from delivery reports")),
    row("enable.gapless.guarantee", "", Reserved("the library replays after a failed record")),
    row("plugin.library.paths", "", Reserved("foreign code inside the clients is not supported")),
    row("socket.receive.buffer.bytes", "receive.buffer.bytes", Librdkafka),
    row("socket.send.buffer.bytes", "send.buffer.bytes", Librdkafka),
    row("allow.auto.create.topics api.version.fallback.ms api.version.request api.version.request.timeout.ms \
        auto.commit.enable auto.commit.interval.ms batch.num.messages broker.address.family broker.address.ttl \
        broker.version.fallback builtin.features check.crcs client.dns.lookup client.software.name \
        client.software.version consume.callback.max.messages coordinator.query.interval.ms debug \
        enable.metrics.push enable.random.seed enable.sasl.oauthbearer.unsecure.jwt enable.sparse.connections \
        enabled_events fetch.error.backoff.ms fetch.queue.backoff.ms group.protocol.type group.remote.assignor \
        heartbeat.interval.ms internal.termination.signal log.connection.close \
        log.queue log.thread.name log_level max.in.flight max.in.flight.requests.per.connection \
        max.poll.interval.ms message.copy.max.bytes message.send.max.retries metadata.max.age.ms \
        metadata.recovery.rebootstrap.trigger.ms metadata.request.timeout.ms offset.store.method offset.store.path \
        offset.store.sync.interval.ms partitioner produce.offset.report queue.buffering.backpressure.threshold \
        queue.buffering.max.messages queued.min.messages queuing.strategy receive.message.max.bytes \
        reconnect.backoff.jitter.ms reconnect.backoff.max.ms reconnect.backoff.ms retries retry.backoff.max.ms \
        retry.backoff.ms sasl.kerberos.kinit.cmd sasl.kerberos.min.time.before.relogin session.timeout.ms \
        socket.blocking.max.ms socket.keepalive.enable socket.max.fails socket.nagle.disable socket.timeout.ms \
        statistics.interval.ms sticky.partitioning.linger.ms test.mock.broker.rtt test.mock.num.brokers \
        topic.blacklist topic.metadata.propagation.max.ms topic.metadata.refresh.fast.cnt \
        topic.metadata.refresh.fast.interval.ms topic.metadata.refresh.interval.ms topic.metadata.refresh.sparse", "",
        Librdkafka),
];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connection::{Properties, Settings};

    /// Returns the native client's settings, except security, as text after setting one property.
    fn settings_with(name: &str, value: &str) -> millstream_cluster::Result<String> {
        let codec = if name.ends_with("level") { "gzip" } else { "none" };
        let set = [("compression.codec", codec), (name, value)];
        let properties = Properties::read(&set.map(|(name, value)| (name.into(), value.into())))?;
        let common = Settings::new("127.0.0.1:1", &properties, None)?;
        let common = (common.connect_timeout, common.max_idle, common.directory.rebootstraps);
        let timeout = Settings::request_timeout_of(&properties, "consumer.")?;
        let consumer = crate::consumer::Settings::from_properties(&properties)?;
        let producer = crate::producer::Settings::from_properties(&properties)?;
        Ok(format!("{common:?} {timeout:?} {consumer:?} {producer:?}").replace("Gzip", "None"))
    }

    #[test]
    fn native_client_settings_match_the_property_table() {
        let unset = settings_with("retries", "1").ok();
        for name in names() {
            assert_eq!(names().filter(|other| *other == name).count(), 1, "{name}");
            let is_read = |prefix: &str| {
                ["none", "x"]
                    .iter()
                    .any(|value| settings_with(&format!("{prefix}{name}"), value).ok() != unset)
            };
            match effect(name).unwrap() {
                Native(prefixes, default, _) => {
                    assert!(is_read("") && prefixes.iter().all(|prefix| is_read(prefix)), "{name}");
                    if default.starts_with('`') {
                        // Even their defaults tell the consumer not to hold its fetches.
                        let waits = ["fetch.max.wait.ms", "fetch.wait.max.ms", "fetch.min.bytes"].contains(&name);
                        let flag = format!("has_own_waiting: {waits}");
                        let expected = unset.as_ref().map(|text| text.replace("has_own_waiting: false", &flag));
                        assert_eq!(settings_with(name, default.trim_matches('`')).ok(), expected, "{name}");
                    }
                }
                // A prefixed security setting would not apply to every connection.
                Security => assert!(settings_with(&format!("consumer.{name}"), "x").is_err(), "{name}"),
                Librdkafka | JavaOnly => assert!(!is_read(""), "{name}"),
                _ => {}
            }
        }
    }
}
