//! Options can be cloned and printed, and `Debug` shows no payload.
use millstream_dsl::prelude::*;

/// Appends each value to the list of its key, and forwards the list's length.
struct Append;

impl FixedKeyProcessor<String, i64, i64> for Append {
    fn process(
        &mut self,
        ctx: &FixedKeyContext<'_, '_, String, i64>,
        record: FixedKeyRecord<'_, String, i64>,
    ) -> Result<(), BoxError> {
        let list = ctx.store::<ListStore<String, i64>>("seen")?;
        list.push(record.key(), record.value())?;
        Ok(ctx.forward(record.with_value(&i64::try_from(list.len(record.key())?)?))?)
    }
}

#[test]
fn cloned_options_build_the_same_topology_again() {
    let consumed = Consumed::<String, i64>::topic("in").named("input");
    let processing = Processing::new().with_store(Store::<String, Vec<i64>>::list("seen"));
    let materialized = Materialized::<String, i64>::named("sums");
    let produced = Produced::topic("out").named("output");
    for _ in 0..2 {
        let builder = StreamsBuilder::exact();
        let lengths = builder
            .stream(consumed.clone())
            .process_values_with(|| Append, processing.clone());
        let sums = lengths
            .group_by_key()
            .reduce_with(|sum, n| sum + n, materialized.clone());
        sums.updates().to(produced.clone());
        let driver = TopologyTestDriver::new(&builder.build().unwrap()).unwrap();
        for _ in 0..2 {
            driver.pipe("in", "a".to_owned(), 7_i64).unwrap();
        }
        let sums = driver.read::<String, i64>("out").unwrap();
        assert_eq!(sums, [("a".to_owned(), 1), ("a".to_owned(), 3)]);
    }
}

#[test]
fn debug_shows_names_but_no_payload_and_needs_no_debug_of_the_records() {
    struct Opaque;
    let consumed = format!("{:?}", Consumed::<Opaque, Opaque>::topic("payments"));
    assert!(
        consumed.starts_with("Consumed") && consumed.contains("payments"),
        "{consumed}"
    );

    let extractor = TimestampExtractor::<String, String>::custom(|record| {
        let text = format!("{record:?}");
        assert!(text.contains("timestamp: 5") && !text.contains("secret"), "{text}");
        6
    });
    let builder = StreamsBuilder::exact();
    builder.stream(Consumed::topic("in").timestamps(extractor)).to("out");
    let driver = TopologyTestDriver::new(&builder.build().unwrap()).unwrap();
    driver
        .pipe_at("in", "secret".to_owned(), "secret".to_owned(), 5)
        .unwrap();
    assert_eq!(driver.produced_to("out")[0].timestamp, Some(6));
}
