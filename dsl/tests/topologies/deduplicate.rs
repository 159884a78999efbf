//! Tests `deduplicate` with records that have no deduplication ID, and after a key change.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use millstream_dsl::prelude::*;

use crate::support::topology;

/// A value of zero represents a record without an ID.
#[test]
fn records_without_an_id_pass_deduplication() {
    let topology = topology(|builder| {
        let clicks = builder.stream::<String, i64>("in");
        clicks.deduplicate(|_, id| (*id > 0).then_some(*id), hours(1)).to("out");
    });
    let driver = TopologyTestDriver::new(&topology).unwrap();
    for id in [7_i64, 0, 7, 0] {
        driver.pipe_at("in", "ann".to_owned(), id, 5).unwrap();
    }
    let ids = driver.output("out", StringSerde, I64Serde).unwrap().read_values();
    assert_eq!(ids.unwrap(), [7, 0, 0]);
}

/// After a key change, `deduplicate` adds a repartition topic. With one partition, that topic must not change the
/// output, even if a key is null or if duplicates have different keys.
#[test]
fn added_repartition_does_not_change_the_output_of_a_single_partition() {
    for event_time in [EventTime::default(), EventTime::ordered()] {
        let topology = topology(|builder| {
            builder.event_time(event_time);
            let input = builder.stream::<String, i64>("in");
            let rekeyed = input.select_key(|key, _| Some(key.clone()).filter(|key| !key.is_empty()));
            rekeyed.deduplicate(|_, id| *id, millis(10)).to("out");
        });
        assert_eq!(topology.subtopologies().len(), 2);
        let driver = TopologyTestDriver::new(&topology).unwrap();
        for (key, id, time) in [
            ("a", 1_i64, 0),
            ("a", 1, 10),
            ("b", 1, 15),
            ("c", 1, 16),
            ("", 2, 17),
            ("", 2, 18),
        ] {
            driver.pipe_at("in", key.to_owned(), id, time).unwrap();
        }
        let times: Vec<i64> = driver
            .produced_to("out")
            .iter()
            .filter_map(|record| record.timestamp)
            .collect();
        assert_eq!(times, [0, 15, 17]);
    }
}

struct PassThrough;

impl FixedKeyProcessor<String, i64, i64> for PassThrough {
    fn process(
        &mut self,
        ctx: &FixedKeyContext<'_, '_, String, i64>,
        record: FixedKeyRecord<'_, String, i64>,
    ) -> Result<(), BoxError> {
        Ok(ctx.forward(record)?)
    }
}

fn assert_warning_instead_of_repartition(topology: &Topology) {
    assert_eq!(topology.subtopologies().len(), 1);
    let is_advice = |warning: &String| warning.starts_with("once") && warning.contains("repartition()");
    assert!(topology.warnings().iter().any(is_advice), "{:?}", topology.warnings());
}

#[test]
fn no_repartition_is_added_upstream_of_a_user_store() {
    assert_warning_instead_of_repartition(&topology(|builder| {
        let rekeyed = builder.stream::<String, i64>("in").select_key(|_, id| id.to_string());
        let store = Processing::new().with_store(Store::<String, i64>::key_value("rows"));
        let once = rekeyed.deduplicate_with(|_, id| *id, hours(1), "once");
        once.process_values_with(|| PassThrough, store).to("out");
    }));
}

#[test]
fn deduplicate_warns_instead_of_repartitioning_if_a_serde_is_missing() {
    struct Payment(i64);
    assert_warning_instead_of_repartition(&topology(|builder| {
        let payments = builder
            .stream::<String, i64>("in")
            .map(|key, id| (key.clone(), Payment(*id)));
        let once = payments.deduplicate_with(|_, payment| payment.0, hours(1), "once");
        once.map_values(|payment| payment.0).to("out");
    }));
}
