//! The workloads on Millstream, operator for operator as in `bench/compare/streams/Topologies.java`.
pub(crate) mod features;
mod model;
pub(crate) mod payments;
mod real;
mod requests;
mod shuffle;

use millstream::prelude::*;
use serde::{Serialize, de::DeserializeOwned};

use crate::engine::Job;

pub(crate) fn build(job: &Job) -> Result<Topology, BoxError> {
    let app = App {
        builder: if job.exact || job.topology == "neighbours" {
            StreamsBuilder::exact()
        } else {
            StreamsBuilder::like_kafka_streams()
        },
        job,
    };
    match job.topology.as_str() {
        "q1" => real::currency_conversion(&app),
        "q3" => real::local_items(&app),
        "q5" => real::hot_items(&app),
        "q7" => real::highest_bid(&app),
        "q8" => real::new_sellers(&app),
        "q11" => real::bids_per_session(&app),
        "q20" => real::expanded_bids(&app),
        "filter" => real::filter(&app),
        "windows" => real::windows(&app, seconds(10)),
        "minute-windows" => real::windows(&app, minutes(1)),
        "table" => real::table(&app),
        "foreign-key" => real::foreign_key(&app),
        "sessions" => real::sessions(&app),
        "async" => features::scores(&app),
        "rolling" => features::rolling(&app),
        "timers" => features::timers(&app),
        "count" => features::count(&app, Materialized::named("counts")),
        "ttl" => features::count(&app, Materialized::named("counts").ttl(minutes(10))),
        "long-ttl" => features::count(&app, Materialized::named("counts").ttl(days(1))),
        "neighbours" => features::neighbours(&app),
        "direct" => requests::sums(&app, 0),
        "one" => requests::sums(&app, 1),
        "two" => requests::sums(&app, 2),
        "slack" => requests::ordered_sums(&app, EventTime::ordered().slack(seconds(5))),
        "strict" => requests::ordered_sums(&app, EventTime::ordered()),
        "payments" => payments::sales(&app),
        "shuffle" => shuffle::events(&app),
        unknown => return Err(format!("unknown topology {unknown}").into()),
    }
    Ok(app.builder.build()?)
}

/// A builder with the topics of a job.
struct App<'a> {
    builder: StreamsBuilder,
    job: &'a Job,
}

impl App<'_> {
    fn use_json<V: Serialize + DeserializeOwned + 'static>(&self) {
        self.builder.default_serde::<V>(json());
    }

    fn input<V: Serialize + DeserializeOwned + 'static>(&self, index: usize) -> Consumed<i64, V> {
        self.use_json::<V>();
        Consumed::topic(self.job.inputs[index].as_str()).with(I64Serde, json::<V>())
    }

    fn stream<V: Serialize + DeserializeOwned + 'static>(&self, index: usize) -> KStream<i64, V> {
        self.builder.stream(self.input::<V>(index))
    }

    fn table<V: Serialize + DeserializeOwned + 'static>(&self, index: usize) -> KTable<i64, V> {
        self.builder.table(self.input::<V>(index))
    }

    fn output(&self) -> &str {
        &self.job.output
    }
}
