//! Four computations over the events of phones, which arrive out of order. The value of an event is its time.
use clap::Args;
use millstream::prelude::*;
use millstream_examples::setup::{CommonArguments, StateDir, connect, serve};

#[derive(Args)]
pub(super) struct Arguments {
    #[command(flatten)]
    common: CommonArguments,
    /// The application ID, and the prefix of the topics.
    #[arg(long)]
    name: String,
}

fn topology(name: &str) -> Result<Topology, BuildError> {
    let (builder, topic) = (StreamsBuilder::exact(), |suffix| format!("{name}-{suffix}"));
    let events = builder.stream(Consumed::<String, String>::from(topic("in")).sort_within(seconds(4)));
    let halves = events.select_key(|phone, _| (phone.bytes().last().unwrap_or(0) % 2).to_string());
    let halves = halves.repartition();

    let mut features = Rolling::<String>::named("recent");
    let [count] = features.count("events", [seconds(1)]);
    let counts = halves
        .group_by_key()
        .rolling(features, move |time, recent| format!("{time} {}", recent[count]));
    counts.to(topic("counts"));

    let pairs = halves.process_keyed("previous", |previous: &mut String, event, out| {
        if let KeyedEvent::Record(time) = event {
            out.emit(format!("{time} {}", std::mem::replace(previous, time.clone())));
        }
    });
    pairs.to(topic("pairs"));

    let alerts = events.process_keyed("last", |last: &mut String, event, out| match event {
        KeyedEvent::Record(time) => {
            last.clone_from(time);
            out.timer_in("silent", seconds(1));
        }
        KeyedEvent::Timer(_) => out.emit(last.clone()),
    });
    alerts.to(topic("alerts"));

    let windows = halves.group_by_key().windowed_by(TimeWindows::of(seconds(10)));
    let totals = windows.emit(EmitStrategy::OnWindowClose).count().to_stream();
    let totals = totals.map(|at, count| (at.key.clone(), format!("{} {}", at.window.start, count.unwrap_or(0))));
    totals.to(topic("windows"));
    builder.build()
}

pub(super) async fn run(Arguments { common, name }: Arguments) -> Result<(), BoxError> {
    let (cluster, state) = (connect(&common)?, StateDir::of(&common)?);
    serve(&name, topology(&name)?, &cluster, &common, &state).await
}
