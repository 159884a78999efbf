//! An exactly-once application keeps committing while brokers throttle its producer.

use std::{
    collections::VecDeque,
    sync::{Arc, Mutex},
    thread,
    time::{Duration, Instant},
};

use millstream::{
    cluster::memory::RequestKind,
    internal::memory::transport::{Connection, Delivery, Message, Network},
    prelude::*,
};

use crate::support::site::{TestEnv, topology};

/// Delivers Produce requests in order, at a fixed number of records per second.
struct Quota {
    records_per_second: f64,
    /// The requests with their delivery times.
    queue: Mutex<VecDeque<(Instant, Box<dyn Message>)>>,
}

impl Quota {
    fn start(records_per_second: f64) -> Arc<Self> {
        let quota = Arc::new(Self {
            records_per_second,
            queue: Mutex::default(),
        });
        let weak = Arc::downgrade(&quota);
        thread::spawn(move || {
            while let Some(quota) = weak.upgrade() {
                let due = quota
                    .queue
                    .lock()
                    .unwrap()
                    .pop_front_if(|(at, _)| *at <= Instant::now());
                due.map_or_else(|| thread::sleep(millis(1)), |(_, message)| deliver(message));
            }
        });
        quota
    }
}

fn deliver(mut message: Box<dyn Message>) {
    message.arrive().ok();
    message.answer();
}

impl Network for Quota {
    fn send(&self, _: Connection, message: Box<dyn Message>) {
        let mut queue = self.queue.lock().unwrap();
        match message.kind() {
            RequestKind::Produce => {
                let records: f64 = message.describe().split(' ').nth(1).unwrap().parse().unwrap();
                let free_at = queue.back().map_or_else(Instant::now, |(at, _)| *at);
                queue.push_back((
                    free_at + Duration::from_secs_f64(records / self.records_per_second),
                    message,
                ));
            }
            kind => {
                // A new producer starts with an empty buffer.
                queue.retain(|_| kind != RequestKind::InitProducerId);
                deliver(message);
            }
        }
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

/// Each record takes at least `cost`, and the quota allows 1,000 records per second.
async fn assert_keeps_committing(cost: Duration) {
    const RECORDS: i64 = 15_000;
    let env = TestEnv::new(&["in", "out"], 2);
    env.write("in", (0..RECORDS).map(|n| (n.to_string(), n, n)));
    let copy = topology(|builder| {
        let work = move |_: &String, _: &i64| {
            let start = Instant::now();
            while start.elapsed() < cost {}
        };
        builder.stream::<String, i64>("in").peek(work).to("out");
    });
    let app = env.app().transaction_timeout(seconds(2));
    let app = app
        .start_on(env.cluster.through(Quota::start(1000.0)), copy)
        .await
        .unwrap();
    let caught_up = app.until_caught_up(seconds(90)).await;
    let (commits, aborts) = (app.metrics().commits, app.metrics().aborts);
    assert!(
        caught_up.is_ok() && aborts * 20 < commits + aborts,
        "{commits} commits, {aborts} aborts: {caught_up:?}"
    );
    let mut values: Vec<i64> = env.read("out").into_iter().map(|(_, n)| n).collect();
    values.sort_unstable();
    assert_eq!(values, Vec::from_iter(0..RECORDS));
}

#[tokio::test]
async fn few_transactions_abort_under_a_quota_of_a_fifth_of_the_output_rate() {
    assert_keeps_committing(Duration::from_micros(200)).await;
}

#[tokio::test]
async fn few_transactions_abort_under_a_quota_far_below_the_output_rate() {
    assert_keeps_committing(Duration::ZERO).await;
}
