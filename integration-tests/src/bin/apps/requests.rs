//! A request-reply test application. With `--call`, it runs as the client, which retries until it has each reply.
#![expect(clippy::print_stdout, reason = "the test reads the replies of a caller")]
use clap::Args;
use futures::{StreamExt, stream};
use millstream::{
    client::{RequestError, Requester},
    prelude::*,
};
use millstream_examples::setup::{CommonArguments, Extension, StateDir, connect, serve_with};

#[derive(Args)]
pub(super) struct Arguments {
    #[command(flatten)]
    common: CommonArguments,
    /// The application ID. The topics are `NAME-in` and `NAME-out`.
    #[arg(long)]
    name: String,
    /// Regroup the requests from seven keys into three.
    #[arg(long)]
    repartition: bool,
    /// Send the numbers below this one, instead of running the application.
    #[arg(long)]
    call: Option<i64>,
    /// Use `StreamsBuilder::exact()`.
    #[arg(long)]
    exact: bool,
    /// Set `commit_when_idle`.
    #[arg(long)]
    commit_when_idle: bool,
}

impl Extension for Arguments {
    fn settings(&self, builder: KafkaStreamsBuilder) -> KafkaStreamsBuilder {
        builder.commit_when_idle(self.commit_when_idle)
    }
}

pub(super) async fn run(arguments: Arguments) -> Result<(), BoxError> {
    let (common, name) = (&arguments.common, &arguments.name);
    let (cluster, input, output) = (connect(common)?, format!("{name}-in"), format!("{name}-out"));
    if let Some(count) = arguments.call {
        let client = cluster.requester(&input, &output)?;
        let mut replies = stream::iter(0..count).map(|n| call(&client, n)).buffer_unordered(20);
        while let Some(reply) = replies.next().await {
            println!("{}", reply?);
        }
        return Ok(());
    }
    let builder = match arguments.exact {
        true => StreamsBuilder::exact(),
        false => StreamsBuilder::like_kafka_streams(),
    };
    let mut requests = builder.requests::<i64, i64>(input, output);
    if arguments.repartition {
        requests = requests.select_key(|_, n| n % 3);
    }
    let counted = requests.process_keyed(Keyed::named("counts"), |count: &mut i64, event, out| {
        if let KeyedEvent::Record(n) = event {
            *count += 1;
            out.emit(format!("{n} {count}"));
        }
    });
    counted.reply();
    serve_with(
        name,
        builder.build()?,
        &cluster,
        common,
        &StateDir::of(common)?,
        &arguments,
    )
    .await
}

/// Sends request `n`, and retries while it was not sent or its outcome is unknown. Some timeouts are shorter than the
/// commit interval, so some retries arrive while the application is still processing an earlier attempt.
async fn call(client: &Requester<i64, i64, String>, n: i64) -> Result<String, RequestError> {
    let mut timeout = millis(if n % 2 == 0 { 20 } else { 1_000 });
    loop {
        match client.request(n % 7, n).id(n.to_string()).timeout(timeout).await {
            Err(RequestError::NotSent(_) | RequestError::Unknown(_)) => timeout = (timeout * 4).min(seconds(2)),
            outcome => return outcome,
        }
    }
}
