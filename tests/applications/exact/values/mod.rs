//! What an exact topology does with the bytes of keys and values.

mod attributes;
mod equal_keys;
mod output;
mod read_back;
mod samples;

use std::sync::Arc;

use millstream::prelude::*;

use crate::support::site::DAY;

/// The driver's wall clock is a day after this time.
const START: i64 = 20_000 * DAY;

fn exact(define: &dyn Fn(&StreamsBuilder)) -> Topology {
    let builder = StreamsBuilder::exact();
    builder.event_time(EventTime::ordered().max_delay(millis(50)));
    define(&builder);
    builder.build().unwrap()
}

/// Returns handlers that continue and write to the topic `dead`.
fn continuing() -> Handlers {
    Handlers {
        processing: Arc::new(LogAndContinue),
        production: Arc::new(LogAndContinue),
        dead_letter_topic: Some("dead".into()),
        ..Handlers::default()
    }
}

fn driver_of(topology: &Topology) -> TopologyTestDriver {
    let builder = TopologyTestDriver::builder(topology).handlers(continuing());
    builder.initial_wall_clock_ms(START + DAY).build().unwrap()
}

fn driver(define: &dyn Fn(&StreamsBuilder)) -> TopologyTestDriver {
    driver_of(&exact(define))
}

fn text(builder: &StreamsBuilder, topic: &str) -> KStream<String, String> {
    builder.stream::<String, String>(topic)
}

#[track_caller]
fn pipe(driver: &TopologyTestDriver, topic: &str, key: &str, value: &str) {
    driver.pipe_at(topic, key.to_owned(), value.to_owned(), START).unwrap();
}

fn values(driver: &TopologyTestDriver) -> Vec<String> {
    let output = driver.output("out", BytesSerde, StringSerde).unwrap();
    output.read_values().unwrap()
}
