//! A build error names the user's source line and gives advice that compiles.
use millstream_dsl::{prelude::*, topology::TopologyBuilder};

#[derive(Clone, serde::Serialize, serde::Deserialize)]
struct Opaque;

impl Processor<String, Opaque, (), ()> for Opaque {
    fn process(&mut self, _: &ProcessorContext<'_, (), ()>, _: Record<'_, String, Opaque>) -> Result<(), BoxError> {
        Ok(())
    }
}

fn assert_violations_at_line(line: u32, built: Result<Topology, BuildError>) {
    let violations = built.err().map(|error| error.violations).unwrap_or_default();
    assert!(!violations.is_empty(), "line {line} was accepted");
    let location = format!("(at {}:{line}:", file!());
    for violation in violations {
        assert!(violation.message.contains(&location), "line {line}: {violation}");
    }
}

/// Asserts that `define` makes the build fail, and that every violation names the line that calls this function.
#[track_caller]
#[expect(clippy::type_complexity, reason = "the signature types the closures of the callers")]
fn rejects<T>(define: fn(&StreamsBuilder, &KStream<String, Opaque>, &KTable<String, String>) -> T) {
    let builder = StreamsBuilder::like_kafka_streams();
    let stream = builder.stream::<String, String>("in").map_values(|_| Opaque);
    define(&builder, &stream, &builder.table_with("rows", "rows"));
    assert_violations_at_line(std::panic::Location::caller().line(), builder.build());
}

#[test]
#[rustfmt::skip]
fn every_violation_names_the_line_that_caused_it() {
    rejects(|_, s, _| s.to("out"));
    rejects(|_, s, _| s.repartition());
    rejects(|_, s, _| s.to_table_with("table"));
    rejects(|_, s, _| s.filter_with(|_, _| true, "not a name"));
    rejects(|_, s, _| s.group_by(|key, _| key.clone()).count());
    rejects(|_, s, _| s.group_by_key().reduce(|old, _| old));
    rejects(|_, s, _| s.group_by_key().count_with("rows"));
    rejects(|_, s, _| s.group_by_key().windowed_by(TimeWindows::of(millis(0))).count());
    rejects(|_, s, _| s.group_by_key().windowed_by(SessionWindows::of(millis(1))).reduce(|old, _| old));
    rejects(|_, s, _| s.group_by(|key, _| key.clone()).cogroup(|_, _, old: Opaque| old).aggregate(|| Opaque));
    rejects(|_, s, _| s.join_stream(s, |_, _| (), JoinWindows::of(millis(1))));
    rejects(|_, s, t| s.select_key(|key, _| key.clone()).join(t, |_, _| ()));
    rejects(|_, _, t| t.map_values(|_| Opaque).join_on(t, |_| String::new(), |_, _| ()));
    rejects(|_, _, t| t.join_with(t, |_, _| Opaque, Materialized::named("joined")));
    rejects(|_, _, t| t.group_by(|key, _| (key.clone(), Opaque)).count());
    rejects(|_, _, t| t.map_values(|_| Opaque).queryable());
    rejects(|_, s, _| s.process_with(|| Opaque, Processing::new().with_store(Store::<i64, Opaque>::key_value("own"))));
    rejects(|_, s, _| s.process_with(|| Opaque, Processing::new().store("missing")));
    rejects(|b, _, _| b.stream::<String, i64>("in"));
    rejects(|b, _, _| b.table::<String, String>("in"));
    rejects(|b, _, _| b.global_table(Consumed::<String, Opaque>::topic("global")));
    rejects(|b, _, _| b.add_state_store(Store::<String, Opaque>::key_value("store")));
    rejects(|b, s, _| (b.require_explicit_names(), s.group_by_key().count()));

    let mut builder = TopologyBuilder::new();
    builder.add_sink::<String, Opaque>("sink", "out", &["missing"]);
    assert_violations_at_line(line!() - 1, builder.build());
}

#[test]
fn missing_serde_error_suggests_code_that_fixes_the_build() {
    let builder = StreamsBuilder::like_kafka_streams();
    let stream = builder.stream::<String, String>("in");
    stream.map_values(|_| Some(Opaque)).to("one");
    stream.map_values(|text| vec![(text.clone(), Opaque)]).to("many");
    let error = format!("{:?}", builder.build().err());
    assert_eq!(error.lines().count(), 3, "{error}");
    assert_eq!(error.matches("json_serde!").count(), 1, "{error}");
    assert!(error.contains("`millstream::json_serde!(Opaque);`"), "{error}");

    assert!(error.contains("`builder.default_serde::<Opaque>(json())`"), "{error}");
    builder.default_serde::<Opaque>(json());
    assert!(
        error.contains("`builder.default_serde::<Vec<(String, Opaque)>>(json())`"),
        "{error}"
    );
    builder.default_serde::<Vec<(String, Opaque)>>(json());
    assert_eq!(builder.build().err(), None);
}
