//! While an external source has a backlog, event time must not advance past the messages that it has yet to deliver.
//! A *split* is a part of a source that one reader reads, like a partition.

use millstream::{metrics::DropReason, replay::MemoryInput};
use tokio::time::sleep;

use super::{fakes::now_ms, support::site::unwindowed, *};

const PAYMENTS: usize = 360;
/// Longer than `max_delay` and `close_when_idle`, so event time would advance in this pause if it ignored the source.
const PAUSE: std::time::Duration = millis(700);

/// A cluster with the topics `payments`, `logins` and `counts`. There are three cards, so most partitions are quiet.
pub(crate) fn test_env() -> TestEnv {
    let env = TestEnv::new();
    let topics = ["payments", "logins", "counts"];
    env.cluster.create_topics(&topics, 12).unwrap();
    env
}

/// One payment every ten seconds of an hour that ended at least two minutes ago.
fn backlog() -> Vec<Message> {
    let start_ms = (now_ms() / 60_000 - 62) * 60_000;
    let payment = |n: usize| {
        let mut payment = message(n);
        payment.key = Some(format!("card-{}", n % 3).into());
        payment.timestamp = Some(start_ms + n as i64 * 10_000);
        payment
    };
    (0..PAYMENTS).map(payment).collect()
}

fn source(broker: &Broker) -> SourceOptions {
    SourceOptions::new(broker.clone()).max_disorder(millis(100))
}

pub(crate) fn ordered() -> EventTime {
    EventTime::ordered().max_delay(millis(100))
}

/// Counts the records of each key in one-minute windows, and writes the final counts to `counts`.
pub(crate) fn count_windows(records: &KStream<String, String>) {
    let windows = records.group_by_key().windowed_by(TimeWindows::of(minutes(1)));
    unwindowed(&windows.emit(EmitStrategy::OnWindowClose).count()).to("counts");
}

fn total_count(env: &TestEnv) -> usize {
    let counts = env.cluster.read("counts", StringSerde, I64Serde).unwrap();
    counts.iter().map(|(_, count)| *count as usize).sum()
}

fn late_count(app: &KafkaStreams) -> u64 {
    app.metrics_handle().report().dropped.of(DropReason::Late)
}

async fn join_a_backlog_with_a_live_topic(guarantee: ProcessingGuarantee, protocol: GroupProtocol) {
    let builder = StreamsBuilder::like_kafka_streams();
    builder.event_time(ordered());
    let [payments, logins] = ["payments", "logins"].map(|topic| builder.stream::<String, String>(topic));
    let pairs = payments.join_stream(&logins, |payment, _| payment.clone(), JoinWindows::of(seconds(1)));
    count_windows(&pairs.select_key(|_, _| "all".to_owned()));
    let topology = builder.build().unwrap();

    let (env, queue, backlog) = (test_env(), Broker::queue(), backlog());
    let mut logins = env.cluster.writer("logins", StringSerde, StringSerde).unwrap();
    for (n, payment) in backlog.iter().enumerate() {
        let card = format!("card-{}", n % 3);
        logins.send_at(card, "login", payment.timestamp.unwrap()).unwrap();
    }
    logins.flush().unwrap();
    queue.publish(backlog);
    queue.withhold("0", PAYMENTS);
    let mut apps = Vec::new();
    for name in ["a", "b"] {
        let app = env.app(name).processing_guarantee(guarantee).group_protocol(protocol);
        let app = app.source("payments", source(&queue));
        apps.push(app.start_on(env.cluster.clone(), topology.clone()).await.unwrap());
    }
    let mut stay_live = async || {
        for n in 0..12 {
            logins.send(format!("card-{}", n % 3), "login").unwrap();
            logins.flush().unwrap();
            sleep(PAUSE / 12).await;
        }
    };
    // No record may become late: before the source has a position, in the middle of its backlog, or during a failover.
    stay_live().await;
    queue.withhold("0", PAYMENTS - 120);
    let has_closed = || total_count(&env) >= 100 || apps.iter().any(|app| late_count(app) > 0);
    until("the windows of the first third close", has_closed).await;
    stay_live().await;
    queue.lock().error = Some(ConnectError::unavailable("connection refused"));
    let is_owner = |app: &KafkaStreams| !app.metrics_handle().report().connectors.is_empty();
    let owner = apps.remove(apps.iter().position(is_owner).unwrap());
    assert_eq!((late_count(&owner), late_count(&apps[0])), (0, 0));
    close(owner).await;
    stay_live().await;
    queue.withhold("0", 0);
    queue.lock().error = None;

    apps[0].finish(TIMEOUT).await.unwrap();
    assert_eq!((total_count(&env), late_count(&apps[0])), (PAYMENTS, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_hour_of_backlog_joined_with_a_live_topic_makes_no_record_late() {
    tokio::join!(
        join_a_backlog_with_a_live_topic(ProcessingGuarantee::ExactlyOnce, GroupProtocol::Streams),
        join_a_backlog_with_a_live_topic(ProcessingGuarantee::AtLeastOnce, GroupProtocol::Classic),
    );
}

/// Starts while the broker withholds 100 messages of split 0, releases them, and waits until every window has closed.
async fn count_backlog(time: EventTime, broker: Broker, per_split: bool) {
    let builder = StreamsBuilder::like_kafka_streams();
    builder.event_time(time.close_when_idle(millis(200)));
    let payments = builder.stream::<String, String>("payments");
    count_windows(&if per_split { payments.repartition() } else { payments });
    let logins = builder.stream::<String, String>("logins").group_by_key();
    let windows = logins.windowed_by(TimeWindows::of(millis(100)));
    let closed = windows.emit(EmitStrategy::OnWindowClose).count().to_stream();
    closed.map(|window, _| (window.key.clone(), "0".to_owned())).to("out");
    broker.publish(backlog());
    broker.withhold("0", 100);
    let (env, source) = (test_env(), source(&broker));
    let source = if per_split {
        source.partition_per_split()
    } else {
        source
    };
    let app = env.app("a").source("payments", source);
    let app = start_app(app, &env.cluster, builder.build().unwrap()).await;
    until("the first part is copied", || broker.lock().acknowledged == 260).await;
    // `logins` has no external source. When its window closes, idle time has advanced, however slow the machine is.
    let mut logins = env.cluster.writer("logins", StringSerde, StringSerde).unwrap();
    logins.send_at("card", "login", now_ms() + 1_000).unwrap();
    logins.flush().unwrap();
    until("idle time advances elsewhere", || env.numbers("out").len() == 1).await;
    sleep(PAUSE).await;
    broker.withhold("0", 0);
    until("every window closes", || {
        total_count(&env) == PAYMENTS || late_count(&app) > 0
    })
    .await;
    assert_eq!(late_count(&app), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_time_waits_for_a_backlog_and_advances_once_the_source_has_caught_up() {
    tokio::join!(
        count_backlog(EventTime::default(), Broker::queue(), false),
        count_backlog(ordered(), Broker::queue(), false),
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_split_makes_no_record_late_with_a_partition_per_split() {
    count_backlog(ordered(), Broker::new(Recovery::Position, 2), true).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn source_does_not_hold_back_the_event_time_of_unrelated_topics() {
    let builder = StreamsBuilder::like_kafka_streams();
    builder.event_time(ordered().close_when_idle(millis(200)));
    builder.stream::<String, String>("payments").repartition().to("out");
    count_windows(&builder.stream("logins"));
    let (env, queue) = (test_env(), Broker::queue());
    queue.publish(backlog());
    queue.withhold("0", PAYMENTS);
    let mut logins = env.cluster.writer("logins", StringSerde, StringSerde).unwrap();
    logins.send_at("card", "login", now_ms() - 120_000).unwrap();
    logins.flush().unwrap();
    let app = env.app("a").source("payments", queue);
    let _app = start_app(app, &env.cluster, builder.build().unwrap()).await;
    until("the window closes", || total_count(&env) == 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn source_continues_the_history_of_a_warm_start_also_after_a_restart() {
    let (env, queue, all) = (test_env(), Broker::queue(), backlog());
    let builder = StreamsBuilder::like_kafka_streams();
    builder.event_time(ordered());
    let input = Consumed::<String, String>::topic("payments").history_before(all[150].timestamp.unwrap());
    let windows = builder.stream(input).group_by(|_, _| "all".to_owned());
    let counts = windows.windowed_by(TimeWindows::of(minutes(1)));
    let counts = unwindowed(&counts.emit(EmitStrategy::OnWindowClose).count());
    counts.to(Produced::topic("counts").with_history());
    let topology = builder.build().unwrap();
    let text = |bytes: Option<Vec<u8>>| String::from_utf8(bytes.unwrap()).unwrap();
    let row = |m: Message| (text(m.key), text(m.value), m.timestamp.unwrap());
    let start = async || {
        let history = MemoryInput::<_, String, String>::new(Vec::from_iter(all[..200].iter().cloned().map(row)));
        let app = env.app("a").history("payments", history);
        let app = app.source("payments", source(&queue));
        start_app(app, &env.cluster, topology.clone()).await
    };
    // Payments 100 to 199 are both in the history and in the queue.
    queue.publish(all[100..].to_vec());
    queue.withhold("0", 60);
    let app = start().await;
    until("the windows pass the overlap", || total_count(&env) >= 280).await;
    close(app).await;
    queue.withhold("0", 0);
    let app = start().await;
    app.finish(TIMEOUT).await.unwrap();
    assert_eq!(total_count(&env), PAYMENTS);
}
