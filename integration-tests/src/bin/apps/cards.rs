//! Five versions of a card service with a journal, an HTTP route and a Redis sink.
//!
//! Version 1 has a weekly total, which wrongly ignores the cents. Version 2 adds a monthly one, 3 fixes the amounts,
//! 4 reads a topic that has grown, and 5 corrects a payment and erases a card.
use clap::Args;
use millstream::{client::Requester, http::HttpService, prelude::*, versions::Correction};
use millstream_connectors::Redis;
use millstream_examples::setup::{CommonArguments, Extension, StateDir, connect, serve_with};
use serde::{Deserialize, Serialize};

#[derive(Args)]
pub(super) struct Arguments {
    #[command(flatten)]
    common: CommonArguments,
    /// The prefix of the topics and of the application IDs.
    #[arg(long)]
    name: String,
    #[arg(long)]
    number: u8,
    /// The number of the version to follow.
    #[arg(long)]
    follow: Option<u8>,
    /// The URL of the sink.
    #[arg(long)]
    redis: String,
    /// The card that version 5 erases.
    #[arg(long)]
    erase: String,
    /// The payment that version 5 corrects to one cent.
    #[arg(long)]
    correct: i64,
}

#[derive(Clone, Serialize, Deserialize)]
struct Payment {
    id: i64,
    time: i64,
    cents: i64,
}

#[derive(Clone, Serialize, Deserialize)]
struct Decision {
    id: i64,
    version: u8,
    approved: bool,
    week: i64,
    month: Option<i64>,
}
millstream::json_serde!(Payment, Decision);

fn topology(arguments: &Arguments) -> Result<Topology, BuildError> {
    let (builder, name, version) = (StreamsBuilder::exact(), &arguments.name, arguments.number);
    builder.event_time(EventTime::ordered().max_delay(millis(100)));
    let mut source = Consumed::<String, Payment>::topic(format!("{name}-payments")).event_time(|payment| payment.time);
    if version >= 4 {
        source = source.repartition();
    }
    if version >= 5 {
        let (erased, corrected) = (arguments.erase.clone(), arguments.correct);
        source = source.correct(move |card, payment, _| match payment {
            _ if *card == erased => Correction::Drop,
            Some(payment) if payment.id == corrected => Correction::Replace(Payment { cents: 1, ..*payment }),
            _ => Correction::Keep,
        });
    }
    let unit = if version < 3 { 100 } else { 1 };
    let amount = move |payment: &Payment| payment.cents / unit * unit;
    // Each card has its own caller, and they send days of payments within seconds.
    let mut features = Rolling::<Payment>::named("card").grace(days(5));
    let [week] = features.sum("week", [days(7)], amount);
    let month = (version >= 2).then(|| features.sum("month", [days(30)], amount));
    let cards = builder.requests(source, format!("{name}-verdicts")).group_by_key();
    let decisions = cards.rolling(features, move |payment, recent| Decision {
        id: payment.id,
        version,
        approved: recent[week] <= 100_000,
        week: recent[week],
        month: month.map(|[month]| recent[month]),
    });
    decisions.reply();
    decisions.to(format!("{name}-decisions").as_str());
    builder.build()
}

struct Service<'a>(&'a Arguments, Requester<String, Payment, Decision>);

impl Extension for Service<'_> {
    fn settings(&self, builder: KafkaStreamsBuilder) -> KafkaStreamsBuilder {
        let Arguments {
            name, follow, redis, ..
        } = self.0;
        let builder = builder.journal(days(40)).sink(
            format!("{name}-decisions").as_str(),
            Redis::keys(redis.as_str(), "last:"),
        );
        match follow {
            Some(live) => builder.follow(format!("{name}-v{live}")),
            None => builder,
        }
    }

    fn routes(&self, service: HttpService) -> HttpService {
        service.requests(self.1.clone())
    }
}

pub(super) async fn run(arguments: Arguments) -> Result<(), BoxError> {
    let Arguments {
        common, name, number, ..
    } = &arguments;
    let (cluster, id, state) = (connect(common)?, format!("{name}-v{number}"), StateDir::of(common)?);
    let client = cluster.requester(&format!("{name}-payments"), &format!("{name}-verdicts"))?;
    serve_with(
        &id,
        topology(&arguments)?,
        &cluster,
        common,
        &state,
        &Service(&arguments, client),
    )
    .await
}
