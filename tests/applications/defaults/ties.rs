//! A record finds the row that has its own timestamp, whichever of the two is declared first.

use millstream::replay::{MemoryInput, MemoryOutput, Replay};

use super::*;

type Payments = KStream<String, i64>;

fn row_or_zero(_: &i64, row: Option<&i64>) -> i64 {
    row.copied().unwrap_or(0)
}

/// Each of 20 customers has a row of 1 and a payment in the same millisecond. Returns how many payments find their row.
async fn found(join: impl FnOnce(&StreamsBuilder, Payments) -> Payments) -> Outcome<i64> {
    let site = Site::new(3);
    for topic in ["customers", "payments"] {
        site.write(topic, (0..20).map(|n| (card(n), 1, yesterday() + 100 * n)));
    }
    site.run(exact(|b| join(b, b.stream::<String, i64>("payments")).to("out")))
        .await?;
    Ok(site.output().iter().sum())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_record_finds_the_row_of_its_own_millisecond() {
    assert_eq!(
        found(|b, payments| payments.left_join(&b.table("customers"), row_or_zero)).await,
        Ok(20)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rekeyed_record_finds_it_in_an_aggregate() {
    let join = |b: &StreamsBuilder, payments: Payments| {
        let counts = b
            .stream::<String, i64>("customers")
            .group_by(|key, _| key.clone())
            .count();
        payments
            .select_key(|key, _| key.clone())
            .join(&counts, |_, count| *count)
    };
    assert_eq!(found(join).await, Ok(20));
}

#[tokio::test(flavor = "multi_thread")]
async fn join_many_finds_it() {
    let join = |b: &StreamsBuilder, payments: Payments| {
        let customers = b.table::<String, i64>("customers");
        payments.join_many(
            "many",
            &customers,
            |key, _| [key.clone()],
            |_, rows| rows[0].unwrap_or(0),
        )
    };
    assert_eq!(found(join).await, Ok(20));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_grace_period_finds_it() {
    for grace in [seconds(0), seconds(1)] {
        let join = |b: &StreamsBuilder, payments: Payments| {
            let customers =
                b.table_with::<String, i64>("customers", Materialized::named("customers").versioned(days(9)));
            payments.join_with(&customers, |_, _, row| *row, Joined::new().grace(grace))
        };
        assert_eq!(found(join).await, Ok(20), "{grace:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn joins_that_need_opposite_orders_are_refused_until_one_gives_way() {
    let join = |joined: Joined<String, i64>| {
        move |b: &StreamsBuilder, payments: Payments| {
            let customers = b.stream::<String, i64>("customers");
            let (paid, known) = (payments.group_by_key().count(), customers.group_by_key().count());
            customers
                .left_join_with(&paid, |_, value, row| row_or_zero(value, row), joined)
                .to("other");
            payments.left_join(&known, row_or_zero)
        }
    };
    assert_refused(found(join(Joined::new())).await, "own_updates(OwnUpdates::Excluded)");
    assert_eq!(
        found(join(Joined::new().own_updates(OwnUpdates::Excluded))).await,
        Ok(20)
    );
}

#[test]
fn a_replay_finds_it() {
    let topology = exact(|b| {
        b.stream::<String, i64>("payments")
            .left_join(&b.table("customers"), row_or_zero)
            .to("out")
    });
    let (rows, output) = (
        || MemoryInput::new([(card(0), 1_i64, yesterday())]),
        MemoryOutput::<String, i64>::new(),
    );
    let replay = Replay::new(&topology.unwrap())
        .input("payments", rows())
        .input("customers", rows());
    replay.output("out", output.clone()).run().unwrap();
    assert_eq!(output.take().into_iter().filter_map(|row| row.value).sum::<i64>(), 1);
}

#[test]
fn streams_keep_their_order() {
    let topology = exact(|b| {
        let (payments, refunds) = (b.stream::<String, i64>("payments"), b.stream("refunds"));
        payments
            .merge(&refunds.left_join(&b.table("customers"), row_or_zero))
            .to("out");
    });
    let sources = topology.unwrap().plan().source_topics();
    assert_eq!(
        Vec::from_iter(sources.iter().map(|source| &**source.topic.name())),
        ["payments", "customers", "refunds"]
    );
}
