//! What a topology does with requests, retries and invalid requests, and which topologies `build()` rejects.
use millstream::{
    dsl::serde::{SerdeContext, SerdeError},
    prelude::*,
    testing::DriverError,
};

use super::{REPLIES, REQUESTS, totals};

const CORRELATION: &str = "kafka_correlationId";
const FIVE: &[u8] = &5_i64.to_be_bytes();

fn pay(driver: &TopologyTestDriver, id: &str, card: &str) -> Result<i64, DriverError> {
    driver.request::<String, i64, i64>(REQUESTS, id, card, 5)
}

fn pipe(driver: &TopologyTestDriver, value: &[u8], time: i64, pairs: &[(&str, &[u8])]) -> Result<(), DriverError> {
    let headers = Headers::new();
    pairs.iter().for_each(|(name, value)| headers.add(name, Some(value)));
    driver.pipe_bytes(REQUESTS, Some(b"card"), Some(value), time, &headers)
}

/// Reads the new replies in a topic. Each reply is formatted as its header values, followed by its value.
fn replies(driver: &TopologyTestDriver, topic: &str) -> Vec<String> {
    let output = driver.output(topic, Option::<String>::default_serde(), Option::<i64>::default_serde());
    let all = output.unwrap().read_all().unwrap().into_iter().map(|reply| {
        let headers = reply.headers.iter().filter_map(|header| header.value.as_deref());
        let headers: Vec<_> = headers.map(String::from_utf8_lossy).collect();
        format!("{} {:?}", headers.join(" "), reply.value)
    });
    all.collect()
}

#[test]
fn a_retry_is_counted_once_and_gets_the_first_reply() {
    for (repartitions, event_time) in (0..3).flat_map(|n| [(n, EventTime::default()), (n, EventTime::ordered())]) {
        let topology = totals(repartitions, event_time, REPLIES);
        assert_eq!(topology.warnings(), [] as [String; 0]);
        assert_eq!(
            topology.describe().contains("payments-reply-repartition"),
            repartitions > 0
        );
        let driver = TopologyTestDriver::new(&topology).unwrap();
        let totals = ["a", "b", "a", "b", "c", "a"].map(|id| pay(&driver, id, "card").unwrap());
        assert_eq!(totals, [5, 10, 5, 10, 15, 5]);
        assert_eq!(pay(&driver, "b", "other").unwrap(), 5, "an ID belongs to its key");
    }
}

#[test]
fn an_expired_id_starts_a_new_request_with_its_own_reply() {
    let builder = StreamsBuilder::like_kafka_streams();
    let as_it_is = TimestampExtractor::<String, i64>::custom(|record| record.timestamp);
    let source = Consumed::<String, i64>::topic(REQUESTS).timestamps(as_it_is);
    let payments = builder.requests(source, Replies::to(REPLIES).retention(seconds(10)));
    let cards = payments.repartition().group_by_key();
    cards.reduce(|a, b| a + b).to_stream().reply();
    let driver = TopologyTestDriver::new(&builder.build().unwrap()).unwrap();
    assert_eq!(pay(&driver, "a", "card").unwrap(), 5);
    // A timestamp from the future expires nothing.
    pipe(&driver, FIVE, i64::MAX / 2, &[(CORRELATION, b"future")]).unwrap();
    driver.advance_wall_clock(seconds(9)).unwrap();
    assert_eq!(pay(&driver, "a", "card").unwrap(), 5);
    driver.advance_wall_clock(seconds(2)).unwrap();
    assert_eq!([(); 2].map(|()| pay(&driver, "a", "card").unwrap()), [15, 15]);
    driver.advance_wall_clock(minutes(2)).unwrap();
    for store in ["payments-request-ids", "payments-replies"] {
        let rows = driver.key_value_store(store, BytesSerde, BytesSerde).unwrap();
        assert_eq!(rows.all().unwrap().len(), 0, "{store}");
    }
}

/// Forwards each record a second after its arrival, with its headers.
#[derive(Default)]
struct DelayedForwarder(Vec<(i64, Headers)>);

impl Processor<String, i64, String, i64> for DelayedForwarder {
    fn init(&mut self, ctx: &ProcessorContext<'_, String, i64>) -> Result<(), BoxError> {
        ctx.schedule(seconds(1), PunctuationType::WallClock)?;
        Ok(())
    }
    fn process(
        &mut self,
        _: &ProcessorContext<'_, String, i64>,
        record: Record<'_, String, i64>,
    ) -> Result<(), BoxError> {
        self.0.push((*record.value, record.headers.clone()));
        Ok(())
    }
    fn punctuate(&mut self, ctx: &ProcessorContext<'_, String, i64>, _: Punctuation) -> Result<(), BoxError> {
        for (value, headers) in self.0.drain(..) {
            ctx.forward(Record::new(&String::new(), &value, 0, &headers))?;
        }
        Ok(())
    }
}

#[test]
fn retries_wait_for_a_first_attempt_that_is_in_flight() {
    let builder = StreamsBuilder::like_kafka_streams();
    let payments = builder.requests::<String, i64>(REQUESTS, Replies::to(REPLIES).or_to("others"));
    payments.repartition().process(DelayedForwarder::default).reply();
    let driver = TopologyTestDriver::new(&builder.build().unwrap()).unwrap();
    let id = ("millstream.request-id", &b"a"[..]);
    for attempt in 0..20 {
        pipe(&driver, FIVE, 0, &[id, (CORRELATION, attempt.to_string().as_bytes())]).unwrap();
    }
    pipe(&driver, FIVE, 0, &[id, ("kafka_replyTopic", b"others")]).unwrap();
    assert_eq!(replies(&driver, REPLIES), [] as [String; 0]);
    driver.advance_wall_clock(seconds(1)).unwrap();
    // Only the first attempt and the last 16 retries get a reply. The last retry has its reply in the topic `others`.
    let expected: Vec<_> = [0].into_iter().chain(5..20).map(|n| format!("{n} Some(5)")).collect();
    assert_eq!(replies(&driver, REPLIES), expected);
    assert_eq!(replies(&driver, "others"), ["a Some(5)"]);
    assert_eq!(driver.dropped_records(), 4);
}

#[test]
fn an_invalid_request_gets_an_error_reply_and_changes_nothing() {
    let builder = StreamsBuilder::like_kafka_streams();
    let source = Consumed::<String, i64>::topic(REQUESTS).max_ahead(minutes(1));
    let payments = builder.requests(source, Replies::to(REPLIES).max_request_bytes(500));
    payments.group_by_key().reduce(|a, b| a + b).to_stream().reply();
    let driver = TopologyTestDriver::new(&builder.build().unwrap()).unwrap();
    let rejects = |value: &[u8], time, header: (&str, &[u8]), why: &str| {
        pipe(&driver, value, time, &[(CORRELATION, b"a"), header]).unwrap();
        let replies = replies(&driver, REPLIES);
        let is_error = |reply: &str| reply.contains(why) && reply.ends_with(" a None") && !reply.contains("secret");
        assert!(matches!(&replies[..], [reply] if is_error(reply)), "{replies:?}");
    };
    let none = ("other", &b""[..]);
    rejects(b"secret", 0, none, "the value cannot be deserialized");
    rejects(&[0; 500], 0, none, "the limit is 500");
    rejects(FIVE, 0, ("other", &[0; 500]), "the limit is 500");
    rejects(FIVE, -1, none, "no valid event time");
    rejects(FIVE, i64::MAX / 2, none, "max_ahead");
    rejects(FIVE, 0, ("kafka_replyTopic", b"secrets"), "does not allow");
    rejects(FIVE, 0, ("kafka_replyPartition", &[0, 0, 0, 1]), "1 partitions");
    rejects(FIVE, 0, ("kafka_replyPartition", b"0"), "four big-endian bytes");
    rejects(FIVE, 0, ("millstream.request-id", b""), "1 to 256 bytes");
    rejects(FIVE, 0, ("millstream.request-id", &[1; 257]), "1 to 256 bytes");
    assert!(driver.produced().iter().all(|record| &*record.topic == REPLIES));
    assert_eq!(pay(&driver, "a", "card").unwrap(), 5);
    let unreadable = driver.request::<String, String, i64>(REQUESTS, "b", "card", "text");
    assert!(matches!(unreadable, Err(DriverError::Rejected(_))));
}

#[test]
fn request_sees_all_earlier_requests_despite_client_clock_skew() {
    let builder = StreamsBuilder::like_kafka_streams();
    let mut features = Rolling::<i64>::named("recent").grace(seconds(1));
    let [spent] = features.sum("spent", [hours(1)], |cents| *cents);
    let cards = builder.requests::<String, i64>(REQUESTS, REPLIES).group_by_key();
    cards.rolling(features, move |_, recent| recent[spent]).reply();
    let driver = TopologyTestDriver::new(&builder.build().unwrap()).unwrap();
    driver.advance_wall_clock(minutes(1)).unwrap();
    for (id, time) in [("a", 60_000), ("b", 59_999), ("c", 0), ("d", 61_000)] {
        pipe(&driver, FIVE, time, &[(CORRELATION, id.as_bytes())]).unwrap();
    }
    let expected = ["a Some(5)", "b Some(10)", "c Some(15)", "d Some(20)"];
    assert_eq!(replies(&driver, REPLIES), expected);
    // If this request were accepted, all later requests would get its timestamp, and their sums would start again.
    pipe(&driver, FIVE, 9_000_000, &[(CORRELATION, b"future")]).unwrap();
    assert!(replies(&driver, REPLIES)[0].contains("max_ahead"));
    assert_eq!(pay(&driver, "e", "card").unwrap(), 25);
}

#[test]
fn record_without_request_headers_is_processed_but_gets_no_reply() {
    let driver = TopologyTestDriver::new(&totals(0, EventTime::default(), REPLIES)).unwrap();
    pipe(&driver, FIVE, 0, &[]).unwrap();
    // A producer cannot get a reply by forging the internal header that identifies a request.
    pipe(&driver, FIVE, 0, &[("millstream.request", b"\0\x02t\x02c\0\0")]).unwrap();
    assert_eq!((replies(&driver, REPLIES).len(), driver.dropped_records()), (0, 0));
    assert_eq!(pay(&driver, "a", "card").unwrap(), 15);
    assert!(pipe(&driver, b"bad", 0, &[]).is_err());
}

#[test]
fn a_request_has_at_most_one_reply() {
    let builder = StreamsBuilder::like_kafka_streams();
    let payments = builder.requests::<String, i64>(REQUESTS, REPLIES);
    payments.to("audit");
    payments.flat_map_values(|n| 0..*n).reply();
    let driver = TopologyTestDriver::new(&builder.build().unwrap()).unwrap();
    assert_eq!(pay(&driver, "a", "card").unwrap(), 0);
    assert_eq!((replies(&driver, REPLIES).len(), driver.dropped_records()), (1, 4));
    let dropped = driver.request::<String, i64, i64>(REQUESTS, "b", "card", 0);
    assert!(matches!(dropped, Err(DriverError::NoResult(_))));
}

#[test]
fn a_dropped_request_and_its_retries_get_an_error_reply() {
    for repartitions in [false, true] {
        let builder = StreamsBuilder::like_kafka_streams();
        let source = Consumed::<String, i64>::topic(REQUESTS).on_error(LogAndContinue);
        let source = source.timestamps(TimestampExtractor::<String, i64>::custom(|record| record.timestamp));
        let payments = builder.requests(source, REPLIES);
        // The `audit` branch does not lead to `reply`, so it must not prevent the error reply for a dropped request.
        payments.repartition().to("audit");
        let bytes = payments
            .filter(|_, n| *n != 0)
            .try_map_values(|n| u8::try_from(*n).map(i64::from));
        let mut features = Rolling::<i64>::named("recent").grace(seconds(1));
        let [count] = features.count("payments", [hours(1)]);
        let known = bytes.join(&builder.table::<String, i64>("cards"), |n, _| *n);
        let counts = known.group_by_key().rolling(features, move |_, recent| recent[count]);
        if repartitions { counts.repartition() } else { counts }.reply();
        let driver = TopologyTestDriver::new(&builder.build().unwrap()).unwrap();
        driver.pipe("cards", "card".to_owned(), Some(1_i64)).unwrap();
        driver.advance_wall_clock(minutes(1)).unwrap();
        assert_eq!(pay(&driver, "a", "card").unwrap(), 1);
        for (id, card, cents) in [
            ("filtered", "card", 0),
            ("failed", "card", 999),
            ("unmatched", "other", 5),
        ] {
            for cents in [cents, 5] {
                let outcome = driver.request::<String, i64, i64>(REQUESTS, id, card, cents);
                assert!(matches!(outcome, Err(DriverError::NoResult(_))), "{id}: {outcome:?}");
            }
        }
        pipe(&driver, FIVE, 0, &[(CORRELATION, b"late")]).unwrap();
        assert!(matches!(pay(&driver, "late", "card"), Err(DriverError::NoResult(_))));
        assert_eq!(pay(&driver, "b", "card").unwrap(), 2);
        assert_eq!(replies(&driver, REPLIES).len(), 10, "one for each attempt");
    }
}

#[test]
fn a_request_that_can_still_have_a_result_gets_no_error_reply() {
    let builder = StreamsBuilder::like_kafka_streams();
    let payments = builder.requests::<String, i64>(REQUESTS, REPLIES);
    let copies = payments
        .flat_map_values(|n| [0, *n])
        .repartition()
        .filter(|_, n| *n > 0);
    let held = payments.filter(|_, n| *n < 0).process(DelayedForwarder::default);
    copies.merge(&held).reply();
    let driver = TopologyTestDriver::new(&builder.build().unwrap()).unwrap();
    assert_eq!(pay(&driver, "a", "card").unwrap(), 5);
    let waiting = driver.request::<String, i64, i64>(REQUESTS, "b", "card", -1);
    assert!(matches!(waiting, Err(DriverError::NoReply)));
    driver.advance_wall_clock(seconds(1)).unwrap();
    assert_eq!(replies(&driver, REPLIES), ["a Some(5)", "b Some(-1)"]);

    let builder = StreamsBuilder::like_kafka_streams();
    builder
        .requests::<String, i64>(REQUESTS, REPLIES)
        .process(DelayedForwarder::default)
        .reply();
    let driver = TopologyTestDriver::new(&builder.build().unwrap()).unwrap();
    assert!(matches!(pay(&driver, "a", "card"), Err(DriverError::NoReply)));
}

/// A serde that adds a header when it serializes, and fails to deserialize because its registry is unavailable.
struct RegistrySerde;

impl Serde<i64> for RegistrySerde {
    fn serialize(&self, n: &i64, out: &mut Vec<u8>) -> Result<(), SerdeError> {
        I64Serde.serialize(n, out)
    }
    fn deserialize(&self, _: &[u8]) -> Result<i64, SerdeError> {
        Err(SerdeError::unavailable("the registry is unreachable"))
    }
    fn serialize_at(&self, n: &i64, at: &SerdeContext<'_>, out: &mut Vec<u8>) -> Result<(), SerdeError> {
        at.headers.add("subject", Some(at.topic.as_bytes()));
        self.serialize(n, out)
    }
}

#[test]
fn a_repeated_reply_has_the_headers_of_its_serde() {
    let builder = StreamsBuilder::like_kafka_streams();
    let payments = builder.requests::<String, i64>(REQUESTS, REPLIES);
    payments.reply_with(RegistrySerde);
    let driver = TopologyTestDriver::new(&builder.build().unwrap()).unwrap();
    for _ in 0..2 {
        pipe(&driver, FIVE, 0, &[(CORRELATION, b"a"), ("__TypeId__", b"Payment")]).unwrap();
    }
    assert_eq!(replies(&driver, REPLIES), ["totals a Some(5)"; 2]);
}

#[test]
fn an_unavailable_serde_stops_the_task_instead_of_rejecting_the_request() {
    let builder = StreamsBuilder::like_kafka_streams();
    let source = Consumed::<String, i64>::topic(REQUESTS).value_serde(RegistrySerde);
    builder.requests(source, REPLIES).reply();
    let driver = TopologyTestDriver::new(&builder.build().unwrap()).unwrap();
    assert!(matches!(pay(&driver, "a", "card"), Err(DriverError::Process(_))));
}

#[test]
fn paths_that_would_merge_or_lose_requests_are_rejected() {
    let rejects = |why: &str, define: fn(&StreamsBuilder, KStream<String, i64>)| {
        let builder = StreamsBuilder::like_kafka_streams();
        define(&builder, builder.requests(REQUESTS, REPLIES));
        let error = builder.build().expect_err(why).to_string();
        assert!(error.contains(why), "{error}");
    };
    rejects("never get a reply", |_, payments| payments.to("out"));
    rejects("no requests reach it", |builder, payments| {
        payments.reply();
        builder.stream::<String, i64>("other").reply();
    });
    rejects("already have a reply", |_, payments| {
        payments.reply();
        payments.reply();
    });
    rejects("several topics", |builder, payments| {
        payments.merge(&builder.requests("refunds", REPLIES)).reply();
    });
    rejects("already read by another source", |builder, payments| {
        payments.reply();
        builder.stream::<String, i64>(REQUESTS).to("out");
    });
    rejects("exactly one topic", |builder, payments| {
        payments.reply();
        let _ = builder.requests(Consumed::<String, i64>::topics(["a", "b"]), REPLIES);
    });
    rejects("remove caching(true)", |_, payments| {
        let counts = payments
            .group_by_key()
            .count_with(Materialized::named("n").caching(true));
        counts.to_stream().reply();
    });
    rejects("holds records", |_, payments| {
        let limit = Suppressed::until_time_limit(seconds(1), BufferConfig::unbounded());
        let counts = payments.repartition().group_by_key().count();
        counts.suppress(limit).to_stream().reply();
    });
    rejects("one result for each record", |_, payments| {
        let top = payments.to_table().top_n("top", 1, |_, _| 0_i64, |n| *n);
        top.to_stream().map_values(|_| 0_i64).reply();
    });
}

#[test]
fn only_caches_upstream_of_the_reply_are_disabled() {
    let builder = StreamsBuilder::like_kafka_streams();
    let payments = builder.requests::<String, i64>(REQUESTS, REPLIES);
    payments.group_by_key().count_with("on-the-way").to_stream().reply();
    payments.group_by_key().count_with("aside").to_stream().to("counts");
    let driver = TopologyTestDriver::new(&builder.build().unwrap()).unwrap();
    let caching = ["on-the-way", "aside"].map(|store| driver.store_spec(store).unwrap().caching);
    assert_eq!(caching, [false, true]);
}
