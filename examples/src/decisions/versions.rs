//! Gives a live service a monthly limit that knows the earlier payments, and rolls that change back.
use std::time::{Duration, UNIX_EPOCH};

use millstream::{prelude::*, versions::Promotion};
use serde::{Deserialize, Serialize};

use super::{AUTHORIZATIONS, REPLIES, program::print_line};
use crate::setup::{CommonArguments, Extension, StateDir, connect, start_with};

const TIMEOUT: Duration = seconds(60);
const DAY_MS: i64 = 86_400_000;

#[derive(Clone, Serialize, Deserialize)]
struct Purchase {
    euros: i64,
    time_ms: i64,
}
millstream::json_serde!(Purchase);

fn version(horizon_days: u64, limit: i64) -> Result<Topology, BuildError> {
    let (builder, mut features) = (
        StreamsBuilder::exact(),
        Rolling::<Purchase>::named("card").grace(hours(1)),
    );
    let [spent] = features.sum("euros", [days(horizon_days)], |purchase| purchase.euros);
    let source = Consumed::<String, Purchase>::topic(AUTHORIZATIONS).event_time(|purchase| purchase.time_ms);
    let cards = builder.requests(source, REPLIES).group_by_key();
    let verdicts = cards.rolling(features, move |_, recent| {
        let verdict = if recent[spent] <= limit { "approved" } else { "declined" };
        format!("{verdict}: {} EUR in {horizon_days} d", recent[spent])
    });
    verdicts.reply();
    builder.build()
}

/// The settings of a version, with the version that it follows.
struct Journal(Option<&'static str>);

impl Extension for Journal {
    fn settings(&self, builder: KafkaStreamsBuilder) -> KafkaStreamsBuilder {
        match self.0 {
            Some(live) => builder.journal(days(35)).follow(live),
            None => builder.journal(days(35)),
        }
    }
}

/// Prints each step, and returns the replies.
pub(super) async fn show(common: &CommonArguments) -> Result<Vec<String>, BoxError> {
    let (cluster, state) = (connect(common)?, StateDir::of(common)?);
    cluster.create_request_topics(&[AUTHORIZATIONS, REPLIES], 2)?;
    let client = cluster
        .requester::<String, Purchase, String>(AUTHORIZATIONS, REPLIES)?
        .timeout(TIMEOUT);
    let now_ms = i64::try_from(UNIX_EPOCH.elapsed()?.as_millis())?;
    let pay = |number: u32, days_ago: i64| {
        let purchase = Purchase {
            euros: 400,
            time_ms: now_ms - days_ago * DAY_MS,
        };
        let reply = client.request("card", purchase).id(number.to_string()).into_future();
        async move {
            reply
                .await
                .inspect(|reply| print_line(&format!("  payment {number}, {days_ago:2} days ago: {reply}")))
        }
    };
    let promote = |id: &'static str| {
        let cluster = cluster.clone();
        tokio::task::spawn_blocking(move || Promotion::of(id).run(&*cluster))
    };

    print_line("limits-1 allows 1,000 EUR a day, and keeps its input in a journal.");
    let old = start_with("limits-1", version(1, 1_000)?, &cluster, common, &state, &Journal(None)).await?;
    let mut replies = vec![pay(1, 20).await?, pay(2, 10).await?];

    print_line("limits-2 allows 1,000 EUR in 30 days. It follows that journal, and sends no replies.");
    let new = start_with(
        "limits-2",
        version(30, 1_000)?,
        &cluster,
        common,
        &state,
        &Journal(Some("limits-1")),
    )
    .await?;
    replies.push(pay(3, 5).await?);
    new.until_caught_up(TIMEOUT).await?;

    promote("limits-2").await??;
    print_line("limits-2 is promoted. It knows the whole month, and a retry still gets its first reply.");
    replies.extend([pay(4, 0).await?, pay(3, 5).await?]);
    old.until_caught_up(TIMEOUT).await?;

    promote("limits-1").await??;
    print_line("limits-1 is promoted again. As a follower, it has missed no payment.");
    replies.push(pay(5, 0).await?);
    new.close(CloseOptions::default()).await?;
    old.close(CloseOptions::default()).await?;
    Ok(replies)
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::{BoxError, show};
    use crate::decisions::Arguments;

    #[tokio::test(flavor = "multi_thread")]
    async fn each_version_knows_the_payments_of_the_other() -> Result<(), BoxError> {
        let replies = show(&Arguments::parse_from(["card_decisions", "--versions", "--threads", "1"]).common).await?;
        let first = "approved: 400 EUR in 1 d";
        assert_eq!(
            replies,
            [
                first,
                first,
                first,
                "declined: 1600 EUR in 30 d",
                first,
                "approved: 800 EUR in 1 d"
            ]
        );
        Ok(())
    }
}
