//! The topology, which applies three rules to every payment and writes alerts.
use std::time::Duration;

use millstream::prelude::*;

use super::model::{Alert, CardPresent, Minute, Payment, Profile};
use super::{ALERTS, CARD_PRESENTS, PAYMENTS, PROFILES, RISK, rules};

const MINUTE: Duration = Duration::from_secs(60);
const FIVE_MINUTES: Duration = Duration::from_secs(300);
const GRACE: Duration = Duration::from_secs(5);

/// Builds the topology. It reads payments, profiles and card-present events, and writes alerts. It also stores the
/// highest-scoring alert of each card in the table [`RISK`].
pub fn topology() -> Result<Topology, BuildError> {
    let builder = StreamsBuilder::exact();
    // The output and the table share one repartition topic.
    let alerts =
        find_alerts(&builder).repartition_with(Repartitioned::named("alerts").with(StringSerde, json::<Alert>()));
    alerts.to(Produced::topic(ALERTS).with(StringSerde, json()));
    let risk = Materialized::named(RISK).with(StringSerde, json::<Alert>());
    let _ = alerts.group_by_key().reduce_with(rules::higher_scoring, risk);
    builder.build()
}

fn find_alerts(builder: &StreamsBuilder) -> KStream<String, Alert> {
    let payments = builder.stream(Consumed::topic(PAYMENTS).with(StringSerde, json::<Payment>()));
    let profiles = builder.table(Consumed::topic(PROFILES).with(StringSerde, json::<Profile>()));
    let presents = builder.stream(Consumed::topic(CARD_PRESENTS).with(StringSerde, json::<CardPresent>()));

    let profile_alerts = payments.left_join(&profiles, rules::score_profile);

    let burst_alerts = payments
        .group_by_key()
        .windowed_by(TimeWindows::of(MINUTE).grace(GRACE))
        .aggregate_with(
            Minute::default,
            |_, payment, minute| rules::add_payment(minute, payment),
            Materialized::named("minutes").with(StringSerde, json::<Minute>()),
        )
        .to_stream()
        .map(|window, minute| {
            (
                window.key.clone(),
                rules::score_velocity(minute.as_ref().unwrap_or(&Minute::default())),
            )
        });

    let join_windows = JoinWindows::of(FIVE_MINUTES).grace(GRACE);
    let elsewhere = payments.join_stream(&presents, rules::score_location, join_windows);

    profile_alerts
        .merge(&burst_alerts)
        .merge(&elsewhere)
        .filter(|_, alert| rules::is_suspicious(alert))
}
