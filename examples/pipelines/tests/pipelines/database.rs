//! Tests the pipeline from PostgreSQL through Debezium, a foreign-key join and the JDBC sink back to PostgreSQL.
use std::time::Duration;

use millstream::prelude::*;
use millstream_test_broker::{ConnectWorker, PostgresServer};

use crate::support::{Program, kafka};

const TOPICS: [&str; 2] = ["pg.public.orders", "pg.public.customers"];
const CONNECTORS: [&str; 2] = [
    include_str!("../../postgres/source.properties"),
    include_str!("../../postgres/sink.properties"),
];

#[test]
fn the_target_table_equals_the_sql_join_after_random_changes_and_kills() {
    let postgres = PostgresServer::start().unwrap();
    let sql = |statements: &str| postgres.sql(statements).unwrap();
    let seeded = |seed: u64, statements: &str| sql(&format!("select setseed({seed} / 100.0); {statements}"));
    sql(include_str!("../../postgres/tables.sql"));
    sql(include_str!("workload.sql"));
    seeded(0, "call add_samples(1000); call change(200)");

    let (broker, cluster) = kafka(&TOPICS);
    let connectors = CONNECTORS.map(|text| text.replace("5432", &postgres.port().to_string()));
    let _connect = ConnectWorker::start(&broker.bootstrap(), &connectors).unwrap();
    let mut state = tempfile::tempdir().unwrap();
    let checksum = || sql("select md5(string_agg(r::text, '' order by id)) from order_details r");
    for round in 1..=4 {
        let before = checksum();
        let mut application = Program::start(&["order-details"], &broker, state.path());
        application.wait_while(|| (checksum() == before).then(|| format!("no output in round {round}")));
        // Debezium converts snapshot rows and WAL changes with different code, so insert the samples in both phases.
        seeded(
            round,
            &format!("call add_samples({}); call change(150)", 1000 + round * 100),
        );
        // The delay varies how much of this input is still in flight when the application is killed.
        std::thread::sleep(Duration::from_millis(300 * round));
        drop(application);
        seeded(
            10 + round,
            "call change(50); update orders set priority = id where id % 100 >= 7 and id > 1000",
        );
        if round == 3 {
            state = tempfile::tempdir().unwrap();
        }
    }

    let differences =
        || Some(sql("select * from differences order by key, id limit 100")).filter(|rows| !rows.is_empty());
    let mut application = Program::start(&["order-details"], &broker, state.path());
    application.wait_while(differences);
    // Updating every customer makes the application join every row again, which would reveal a corrupt store.
    sql("update customers set name = name || '!'");
    application.wait_while(differences);

    assert_eq!(sql("select count(*) > 30 from order_details where id < 1000"), "t");
    for topic in TOPICS {
        let events = cluster.read(topic, StringSerde, OptionSerde::new(StringSerde)).unwrap();
        for part in ["__debezium_unavailable_value", r#""op":"r""#, r#""op":"d""#] {
            let mut values = events.iter().filter_map(|(_, value)| value.as_ref());
            assert!(values.any(|value| value.contains(part)), "{topic} has no {part}");
        }
    }
}
