//! The names of librdkafka's properties, which are those that can be set here, and which one a wrong name was meant to be.

const KNOWN: &str = "acks allow.auto.create.topics api.version.fallback.ms api.version.request api.version.request.timeout.ms \
    auto.commit.enable auto.commit.interval.ms auto.offset.reset batch.num.messages batch.size bootstrap.servers \
    broker.address.family broker.address.ttl broker.version.fallback builtin.features check.crcs client.dns.lookup \
    client.id client.rack client.software.name client.software.version compression.codec compression.level \
    compression.type connections.max.idle.ms consume.callback.max.messages coordinator.query.interval.ms debug \
    delivery.report.only.error delivery.timeout.ms enable.auto.commit enable.auto.offset.store \
    enable.gapless.guarantee enable.idempotence enable.metrics.push enable.partition.eof enable.random.seed \
    enable.sasl.oauthbearer.unsecure.jwt enable.sparse.connections enable.ssl.certificate.verification \
    enabled_events fetch.error.backoff.ms fetch.max.bytes fetch.message.max.bytes fetch.min.bytes \
    fetch.queue.backoff.ms fetch.wait.max.ms group.id group.instance.id group.protocol group.protocol.type \
    group.remote.assignor heartbeat.interval.ms https.ca.location https.ca.pem internal.termination.signal \
    isolation.level linger.ms log.connection.close log.queue log.thread.name log_level max.in.flight \
    max.in.flight.requests.per.connection max.partition.fetch.bytes max.poll.interval.ms message.copy.max.bytes \
    message.max.bytes message.send.max.retries message.timeout.ms metadata.broker.list metadata.max.age.ms \
    metadata.recovery.rebootstrap.trigger.ms metadata.recovery.strategy metadata.request.timeout.ms \
    offset.store.method offset.store.path offset.store.sync.interval.ms partition.assignment.strategy partitioner \
    plugin.library.paths produce.offset.report queue.buffering.backpressure.threshold queue.buffering.max.kbytes \
    queue.buffering.max.messages queue.buffering.max.ms queued.max.messages.kbytes queued.min.messages \
    queuing.strategy receive.message.max.bytes reconnect.backoff.jitter.ms reconnect.backoff.max.ms \
    reconnect.backoff.ms request.required.acks request.timeout.ms retries retry.backoff.max.ms retry.backoff.ms \
    sasl.kerberos.keytab sasl.kerberos.kinit.cmd sasl.kerberos.min.time.before.relogin sasl.kerberos.principal \
    sasl.kerberos.service.name sasl.mechanism sasl.mechanisms sasl.oauthbearer.assertion.algorithm \
    sasl.oauthbearer.assertion.claim.aud sasl.oauthbearer.assertion.claim.exp.seconds \
    sasl.oauthbearer.assertion.claim.iss sasl.oauthbearer.assertion.claim.jti.include \
    sasl.oauthbearer.assertion.claim.nbf.seconds sasl.oauthbearer.assertion.claim.sub \
    sasl.oauthbearer.assertion.file sasl.oauthbearer.assertion.jwt.template.file \
    sasl.oauthbearer.assertion.private.key.file sasl.oauthbearer.assertion.private.key.passphrase \
    sasl.oauthbearer.assertion.private.key.pem sasl.oauthbearer.client.credentials.client.id \
    sasl.oauthbearer.client.credentials.client.secret sasl.oauthbearer.client.id sasl.oauthbearer.client.secret \
    sasl.oauthbearer.config sasl.oauthbearer.extensions sasl.oauthbearer.grant.type \
    sasl.oauthbearer.metadata.authentication.type sasl.oauthbearer.method sasl.oauthbearer.scope \
    sasl.oauthbearer.token.endpoint.url sasl.password sasl.username security.protocol session.timeout.ms \
    socket.blocking.max.ms socket.connection.setup.timeout.ms socket.keepalive.enable socket.max.fails \
    socket.nagle.disable socket.receive.buffer.bytes socket.send.buffer.bytes socket.timeout.ms \
    ssl.ca.certificate.stores ssl.ca.location ssl.ca.pem ssl.certificate.location ssl.certificate.pem \
    ssl.cipher.suites ssl.crl.location ssl.curves.list ssl.endpoint.identification.algorithm ssl.engine.id \
    ssl.engine.location ssl.key.location ssl.key.password ssl.key.pem ssl.keystore.location ssl.keystore.password \
    ssl.providers ssl.sigalgs.list statistics.interval.ms sticky.partitioning.linger.ms test.mock.broker.rtt \
    test.mock.num.brokers topic.blacklist topic.metadata.propagation.max.ms topic.metadata.refresh.fast.cnt \
    topic.metadata.refresh.fast.interval.ms topic.metadata.refresh.interval.ms topic.metadata.refresh.sparse \
    transaction.timeout.ms transactional.id";

pub(super) fn is_known(name: &str) -> bool {
    names().any(|known| known == name)
}

pub(super) fn names() -> impl Iterator<Item = &'static str> {
    KNOWN.split(' ')
}

/// The known name that looks most like this one.
pub(super) fn closest(name: &str) -> Option<&'static str> {
    closest_of(name, names())
}

/// Which of these names looks most like this one.
pub fn closest_of<'a>(name: &str, names: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    if name.len() > LONGEST {
        return None;
    }
    let candidates = names.map(|known| (distance(name, known), known));
    let (distance, known) = candidates.min()?;
    (distance <= 1 + name.len() / 8).then_some(known)
}

/// Nobody means a known name by a longer one.
const LONGEST: usize = 100;

/// Whether the names are the same but for upper case and what separates their words: environment variables have `_`.
pub fn same(a: &str, b: &str) -> bool {
    a.len() == b.len() && a.bytes().zip(b.bytes()).all(|(x, y)| plain(x) == plain(y))
}

fn plain(letter: u8) -> u8 {
    match letter {
        b'.' | b'-' => b'_',
        letter => letter.to_ascii_lowercase(),
    }
}

/// How many letters are to be added, left out or changed.
fn distance(a: &str, b: &str) -> usize {
    let [a, b] = [a, b].map(|name| name.bytes().map(plain).collect::<Vec<_>>());
    strsim::generic_levenshtein(&a, &b)
}

#[cfg(test)]
mod tests {
    use super::{closest, distance, is_known, same};

    #[test]
    fn a_misspelt_name_is_recognised() {
        assert!(is_known("linger.ms") && !is_known("linger"));
        assert_eq!(distance("kitten", "sitting"), 3);
        assert_eq!(distance("", "ab"), 2);
        assert_eq!(closest("sasl.pasword"), Some("sasl.password"));
        assert_eq!(closest("security-protocol"), Some("security.protocol"));
        assert_eq!(closest("something.else.altogether"), None);
    }

    #[test]
    fn separators_and_upper_case_make_no_other_name() {
        assert!(same("SASL_MECHANISM", "sasl.mechanism") && same("log-level", "log_level"));
        assert!(!same("sasl.mechanism", "sasl.mechanisms") && !same("acks", "ackz"));
    }
}
