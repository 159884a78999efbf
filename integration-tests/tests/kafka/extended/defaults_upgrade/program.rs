//! A program with default settings and unnamed stores. Without the lines that end in `// step`, it is a program of the release.
use millstream::prelude::*;

#[derive(serde::Serialize, serde::Deserialize)]
struct Payment {
    time: i64,
}

millstream::json_serde!(Payment);

/// Each value is its own event time.
fn timed(topic: String, is_exact: bool) -> Consumed<String, i64> {
    let source = Consumed::<String, i64>::topic(topic).event_time(|time| *time);
    match is_exact {
        true => source.sort_within(seconds(0)), // step
        _ => source,
    }
}

fn topology(name: &str, is_exact: bool) -> Result<Topology, BuildError> {
    let builder = match is_exact {
        true => StreamsBuilder::exact(),
        false => StreamsBuilder::like_kafka_streams(),
    };
    builder.accept(Risk::SkippedFields); // step
    builder.accept(Risk::NullKeys); // step
    let cards = timed(format!("{name}-cards"), is_exact);
    let cards = cards.tombstone_time(|tombstone| tombstone.timestamp); // step
    let cards = builder.table(cards);
    let payments = builder
        .stream(timed(format!("{name}-payments"), is_exact))
        .flat_map_values(|time| [Payment { time: *time }])
        .deduplicate(|_, payment| payment.time, hours(1))
        .join(&cards, |payment, _| payment.time);
    let mut features = Rolling::<i64>::named("card");
    let [month] = features.count("payments", [days(30)]);
    let totals = payments
        .group_by_key()
        .rolling(features, move |_, recent| recent[month]);
    totals.to(format!("{name}-totals"));
    payments
        .select_key(|_, time| (time % 3 > 0).then(|| (time % 3).to_string()))
        .group_by_key()
        .count()
        .to_stream()
        .to(format!("{name}-counts"));
    builder.build()
}

/// Processes all input. The arguments are the brokers, the application ID, the state directory and the builder.
pub(crate) fn run(arguments: &[String]) -> Result<(), BoxError> {
    let [bootstrap, name, state, builder] = arguments else {
        return Err("expected four arguments".into());
    };
    let app = KafkaStreams::builder(name.as_str()).bootstrap_servers(bootstrap.as_str());
    let topology = topology(name, builder == "exact")?;
    tokio::runtime::Runtime::new()?.block_on(async {
        let app = app.state_dir(state).start(topology).await?;
        app.until_caught_up(minutes(3)).await?;
        Ok(app.close(CloseOptions::default()).await?)
    })
}
