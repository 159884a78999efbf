//! A source while Kafka fails. Queues limit the deliveries of a message, so retries must not use them up.

use std::sync::Mutex;

use millstream::{
    cluster::{ClusterError, ErrorClass, memory::RequestKind},
    internal::{
        cluster::codes,
        memory::transport::{self, Connection, Delivery, Network},
    },
};

use super::{fakes::now_ms, *};

#[derive(Clone, Copy, Debug, Default)]
enum Fault {
    #[default]
    None,
    WritesRejected,
    /// Commits succeed, but the client gets an error.
    CommitsInDoubt,
    /// Heartbeats fail too, so the group may give the split to another instance.
    Isolated,
    CoordinatorMoves,
}

#[derive(Default)]
struct Outage(Mutex<Fault>);

impl Outage {
    fn set(&self, fault: Fault) {
        *self.0.lock().unwrap() = fault;
    }
}

impl Network for Outage {
    fn send(&self, _: Connection, mut message: Box<dyn transport::Message>) {
        let error = ClusterError::new(ErrorClass::AbortTransaction, codes::NOT_ENOUGH_REPLICAS, "an outage");
        let fault = *self.0.lock().unwrap();
        match (fault, message.kind()) {
            (Fault::WritesRejected | Fault::Isolated, RequestKind::Produce) => message.refuse(error),
            (Fault::Isolated, RequestKind::Heartbeat) => return message.lose(transport::NetworkError::NotSent),
            (Fault::CommitsInDoubt, RequestKind::EndTransaction) => {
                message.arrive().ok();
                message.refuse(error);
            }
            (Fault::CoordinatorMoves, RequestKind::FetchOffsets) => {
                message.refuse(ClusterError::new(ErrorClass::Retry, codes::NOT_COORDINATOR, "moved"));
            }
            _ => drop(message.arrive()),
        }
        message.answer();
    }
    fn fate(&self, _: RequestKind) -> Delivery {
        Delivery::Answered
    }
    fn clients_ask_again(&self, _: RequestKind) -> bool {
        false
    }
    fn fetch_limit(&self, max_records: usize) -> usize {
        max_records
    }
    fn fetches_former_end(&self) -> bool {
        false
    }
}

/// Starts an instance whose source writes `in`. Only the source uses transactions.
async fn start(env: &TestEnv, broker: &Broker) -> (KafkaStreams, Arc<Outage>) {
    let outage = Arc::new(Outage::default());
    let app = env.app("a").processing_guarantee(ProcessingGuarantee::AtLeastOnce);
    let app = app.transaction_timeout(seconds(2)).source("in", broker.clone());
    let app = start_app(app, &env.cluster.through(outage.clone()), copy_topology()).await;
    app.until_caught_up(TIMEOUT).await.unwrap();
    (app, outage)
}

async fn wait_for_retries(app: &KafkaStreams, count: u64) {
    let errors = || {
        app.metrics_handle()
            .report()
            .connectors
            .first()
            .map_or(0, |part| part.errors)
    };
    let target = errors() + count;
    until("the source has retried", || errors() >= target).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_message_is_delivered_once_through_failed_writes_and_commits() {
    for fault in [Fault::WritesRejected, Fault::CommitsInDoubt] {
        for broker in [Broker::queue(), Broker::new(Recovery::Position, 1)] {
            let env = TestEnv::new();
            let (app, outage) = start(&env, &broker).await;
            outage.set(fault);
            broker.publish((0..300).map(message));
            wait_for_retries(&app, 4).await;
            outage.set(Fault::None);
            app.finish(TIMEOUT).await.unwrap();
            assert_eq!(env.numbers("in"), up_to(300), "{fault:?}");
            let system = broker.lock();
            assert_eq!((system.delivered, system.acknowledged), (300, 300), "{fault:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn isolated_instance_releases_its_messages_and_takes_none_until_kafka_accepts_writes() {
    let (env, broker) = (TestEnv::new(), Broker::queue());
    let (app, outage) = start(&env, &broker).await;
    outage.set(Fault::Isolated);
    broker.publish((0..80).map(message));
    until("the messages are released", || broker.lock().readers == 0).await;
    outage.set(Fault::WritesRejected);
    wait_for_retries(&app, 2).await;
    assert_eq!(broker.lock().opened, 1);
    outage.set(Fault::None);
    app.finish(TIMEOUT).await.unwrap();
    assert_eq!((env.numbers("in"), broker.lock().acknowledged), (up_to(80), 80));
}

#[tokio::test(flavor = "multi_thread")]
async fn message_that_outlives_the_retention_during_an_outage_is_invalid() {
    let (env, broker) = (TestEnv::with_input(&[("retention.ms", "3600000")]), Broker::queue());
    let (app, outage) = start(&env, &broker).await;
    outage.set(Fault::WritesRejected);
    let mut old = message(0);
    old.timestamp = Some(now_ms() - 3_599_000);
    broker.publish([old]);
    assert_error(&error_of(&app).await, ErrorKind::Processing, "retention.ms");
    assert_eq!(broker.lock().acknowledged, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wait_outlasts_a_move_of_the_coordinator() {
    let (env, outage) = (TestEnv::new(), Arc::new(Outage::default()));
    let app = start_app(env.app("a"), &env.cluster.through(outage.clone()), copy_topology()).await;
    app.until_caught_up(TIMEOUT).await.unwrap();
    outage.set(Fault::CoordinatorMoves);
    let mut finished = std::pin::pin!(app.finish(TIMEOUT));
    assert!(tokio::time::timeout(millis(300), &mut finished).await.is_err());
    outage.set(Fault::None);
    finished.await.unwrap();
}
