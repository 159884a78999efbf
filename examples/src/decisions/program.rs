//! Runs the application on ten days of generated payments and reports the quality of its decisions.
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use clap::Parser;
use millstream::client::{Requester, Writer};
use millstream::cluster::{Cluster, StartOffset};
use millstream::prelude::*;
use serde_json::json as value;

use super::authorization::{Authorization, Rules};
#[cfg(feature = "rocksdb")]
use super::chaos::Chaos;
use super::generator::{Event, Generator};
use super::model::{Chargeback, Decision, Payment, Verdict};
use super::scoring::{Scorer, ScoringService};
use super::{APPLICATION, CHARGEBACKS, CUSTOMERS, DECISIONS, PAYMENTS, authorization, topology::define};
use super::{AUTHORIZATIONS, REPLIES, RULE_CHANGES};
use crate::BoxError;
use crate::setup::{
    CommonArguments, Extension, StateDir, connect, create_lasting_topics, finish, require_exact_state, serve_with,
    start_with,
};

/// Input is written in steps that cover this much event time. The program waits for the decisions after each step.
const STEP_MS: i64 = 6 * 3_600_000;
/// The timeout for processing one step of input. It includes time to recover from an instance that was just killed.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(180);

/// Decides card payments while the customer waits.
#[derive(Parser, Debug)]
#[command(about = "Decides card payments while the customer waits")]
pub struct Arguments {
    /// Cluster and threads.
    #[command(flatten)]
    pub common: CommonArguments,
    /// The number of legitimate payments to generate; fraudulent ones are added.
    #[arg(long, default_value_t = 20_000)]
    pub payments: u64,
    /// The number of cards.
    #[arg(long, default_value_t = 4_000)]
    pub cards: u64,
    /// The seed of the generated input.
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    /// Also answer authorization requests (on without --bootstrap). All instances must agree on this.
    #[arg(long)]
    pub authorize: bool,
    /// Instead, build a new version beside a live one on the in-process cluster, switch to it, and switch back.
    #[arg(long, conflicts_with_all = ["bootstrap", "state_dir", "payments", "cards", "seed"])]
    #[cfg_attr(feature = "http", arg(conflicts_with = "http"))]
    pub versions: bool,
    /// Start two more instances, and kill one of them every ten seconds. Needs --bootstrap, and state on disk.
    #[cfg(feature = "rocksdb")]
    #[arg(long, requires = "bootstrap")]
    pub chaos: bool,
}

/// The quality of the decisions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Quality {
    /// Payments with a decision.
    pub decided: usize,
    /// Payments with several decisions. Must be zero under exactly-once.
    pub repeated: usize,
    /// Fraudulent payments that were challenged or declined.
    pub caught: usize,
    /// Fraudulent payments that were approved.
    pub missed: usize,
    /// Legitimate payments that were challenged or declined.
    pub disturbed: usize,
}

/// Runs the application until all generated input is processed. If no input is generated, it runs until it is stopped.
///
/// # Errors
/// Fails if the application stops with an error.
pub async fn run(arguments: &Arguments) -> Result<Quality, BoxError> {
    let common = common(arguments);
    if arguments.versions {
        return super::versions::show(&common).await.map(|_| Quality::default());
    }
    let cluster = connect(&common)?;
    create_lasting_topics(&*cluster, &[PAYMENTS, CUSTOMERS, CHARGEBACKS, DECISIONS])?;
    let state = StateDir::of(&common)?;
    let begin = Instant::now();
    let mut decisions = cluster.reader(DECISIONS, StringSerde, json::<Decision>(), StartOffset::Latest)?;
    let service = ScoringService::start().await?;
    let authorizes = arguments.authorize || common.bootstrap.is_none();
    require_exact_state(&*cluster, APPLICATION)?;
    let topology = topology_for(&*cluster, Scorer::at(service.address()), authorizes)?;
    let requests = Requests::of(&cluster, authorizes)?;
    if !common.generates() {
        serve_with(APPLICATION, topology, &cluster, &common, &state, &requests).await?;
        return Ok(Quality::default());
    }
    let app = start_with(APPLICATION, topology, &cluster, &common, &state, &requests).await?;
    #[cfg(feature = "rocksdb")]
    let chaos = arguments
        .chaos
        .then(|| Chaos::start(child_arguments(&common, authorizes)))
        .transpose()?;
    let now_ms = SystemTime::now().duration_since(UNIX_EPOCH)?.as_millis().try_into()?;
    let generator = Generator::new(arguments.seed, arguments.cards, arguments.payments, now_ms);
    let mut writers = InputWriters::new(&*cluster)?;
    // A payment only joins with customer rows that are not newer than it, so date all rows before the first payment.
    let before_ms = generator.events().first().map_or(now_ms, |(at_ms, _)| at_ms - 1);
    writers.write_customers(&generator, before_ms)?;
    app.until_caught_up(CATCH_UP_TIMEOUT).await?;

    // The verdicts do not depend on how far the input runs ahead, so it is written in large steps. `--chaos` takes
    // small ones, so that the run lasts long enough to kill instances.
    let step_ms = 8 * STEP_MS;
    #[cfg(feature = "rocksdb")]
    let step_ms = if arguments.chaos { STEP_MS } else { step_ms };
    let mut decided: BTreeMap<u64, Vec<Verdict>> = BTreeMap::new();
    let mut quality = Quality::default();
    for step_events in generator
        .events()
        .chunk_by(|(one, _), (next, _)| one / step_ms == next / step_ms)
    {
        writers.write_events(step_events)?;
        app.until_caught_up(CATCH_UP_TIMEOUT).await?;
        decisions.read_to_end(|decision| {
            let payment = decision.key.parse().unwrap_or(u64::MAX);
            decided.entry(payment).or_default().push(decision.value.verdict);
        })?;
        quality = Quality::of(&decided, generator.fraud());
        print_line(&quality.to_string());
    }
    #[cfg(feature = "rocksdb")]
    if let Some(chaos) = chaos {
        print_line(&format!("\n{} instances were killed", chaos.kills()));
    }
    let seconds = begin.elapsed().as_secs_f64();
    print_line(&format!(
        "\n{} payments decided in {seconds:.1} s, with {} scoring requests from this instance\n{quality}",
        quality.decided,
        service.requests()
    ));
    finish(app, &common).await?;
    Ok(quality)
}

fn topology_for(cluster: &dyn Cluster, scorer: Scorer, authorizes: bool) -> Result<Topology, BoxError> {
    let builder = define(scorer);
    if authorizes {
        authorization::prepare(cluster)?;
        authorization::add_to(&builder);
    }
    Ok(builder.build()?)
}

#[cfg(not(feature = "rocksdb"))]
fn common(arguments: &Arguments) -> CommonArguments {
    arguments.common.clone()
}

/// Returns the common arguments. `--chaos` selects the classic group protocol. In a classic group, a member is
/// identified by its state directory, so a restarted instance rejoins without delay.
#[cfg(feature = "rocksdb")]
fn common(arguments: &Arguments) -> CommonArguments {
    let mut common = arguments.common.clone();
    if arguments.chaos {
        common.group_protocol = crate::setup::Groups::Classic;
    }
    common
}

/// Returns the arguments for another instance of this application.
#[cfg(feature = "rocksdb")]
fn child_arguments(common: &CommonArguments, authorizes: bool) -> Vec<String> {
    let mut arguments = vec!["--bootstrap".to_owned(), common.bootstrap.clone().unwrap_or_default()];
    if let Some(path) = &common.properties {
        arguments.extend(["--properties".to_owned(), path.display().to_string()]);
    }
    arguments.extend(["--group-protocol".to_owned(), "classic".to_owned()]);
    arguments.extend(["--threads".to_owned(), common.threads.to_string()]);
    arguments.extend(authorizes.then(|| "--authorize".to_owned()));
    arguments
}

/// The request clients for the HTTP routes of authorizations and rule changes. `None` if authorization is disabled.
struct Requests(Option<(Client<Payment, Authorization>, Client<Rules, Rules>)>);

type Client<V, R> = Requester<String, V, R>;

impl Requests {
    fn of(cluster: &Arc<dyn Cluster>, authorizes: bool) -> Result<Self, BoxError> {
        if !authorizes {
            return Ok(Self(None));
        }
        let authorizations = cluster.requester(AUTHORIZATIONS, REPLIES)?;
        Ok(Self(Some((authorizations, cluster.requester(RULE_CHANGES, REPLIES)?))))
    }
}

impl Extension for Requests {
    fn settings(&self, builder: KafkaStreamsBuilder) -> KafkaStreamsBuilder {
        builder.commit_when_idle(self.0.is_some())
    }

    #[cfg(feature = "http")]
    fn routes(&self, service: millstream::http::HttpService) -> millstream::http::HttpService {
        match self.0.clone() {
            Some((authorizations, changes)) => service.requests(authorizations).requests(changes),
            None => service,
        }
    }
}

/// The writers of the three input topics.
struct InputWriters {
    customers: Writer<String, String>,
    payments: Writer<String, Payment>,
    chargebacks: Writer<String, Chargeback>,
}

impl InputWriters {
    fn new(cluster: &dyn Cluster) -> Result<Self, BoxError> {
        Ok(Self {
            customers: cluster.writer(CUSTOMERS, StringSerde, StringSerde)?,
            payments: cluster.writer(PAYMENTS, StringSerde, json())?,
            chargebacks: cluster.writer(CHARGEBACKS, StringSerde, json())?,
        })
    }

    /// Writes the customers as a Debezium snapshot.
    fn write_customers(&mut self, generator: &Generator, at_ms: i64) -> Result<(), BoxError> {
        for (card, customer) in generator.customers() {
            let source = value!({"connector": "postgresql", "db": "bank", "table": "customers", "ts_ms": at_ms});
            let event = value!({"before": null, "after": customer, "op": "r", "source": source});
            self.customers
                .send_at(value!({ "card": card }).to_string(), event.to_string(), at_ms)?;
        }
        Ok(self.customers.flush()?)
    }

    fn write_events(&mut self, events: &[(i64, Event)]) -> Result<(), BoxError> {
        for (at_ms, event) in events {
            match event {
                Event::Payment(card, payment) => self.payments.send_at(card.clone(), payment.clone(), *at_ms)?,
                Event::Chargeback(payment, chargeback) => {
                    self.chargebacks
                        .send_at(payment.to_string(), chargeback.clone(), *at_ms)?;
                }
            }
        }
        self.payments.flush()?;
        Ok(self.chargebacks.flush()?)
    }
}

impl Quality {
    fn of(decided: &BTreeMap<u64, Vec<Verdict>>, fraud: &BTreeSet<u64>) -> Self {
        let mut quality = Self {
            decided: decided.len(),
            ..Self::default()
        };
        for (payment, verdicts) in decided {
            quality.repeated += usize::from(verdicts.len() > 1);
            let passed = verdicts.last() == Some(&Verdict::Approve);
            match (fraud.contains(payment), passed) {
                (true, false) => quality.caught += 1,
                (true, true) => quality.missed += 1,
                (false, false) => quality.disturbed += 1,
                (false, true) => {}
            }
        }
        quality
    }

    /// Returns the fraction of challenged or declined payments that were fraudulent.
    pub fn precision(&self) -> f64 {
        fraction(self.caught, self.caught + self.disturbed)
    }

    /// Returns the fraction of fraudulent payments that were challenged or declined.
    pub fn recall(&self) -> f64 {
        fraction(self.caught, self.caught + self.missed)
    }
}

#[expect(clippy::cast_precision_loss, reason = "they are counts of payments")]
fn fraction(part: usize, whole: usize) -> f64 {
    if whole == 0 { 1.0 } else { part as f64 / whole as f64 }
}

impl fmt::Display for Quality {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} decided, {} twice; fraud {}, of which {} stopped; honest payments disturbed {}; precision {:.3}, recall {:.3}",
            self.decided,
            self.repeated,
            self.caught + self.missed,
            self.caught,
            self.disturbed,
            self.precision(),
            self.recall()
        )
    }
}

#[expect(clippy::print_stdout, reason = "it is the program's output")]
pub(super) fn print_line(line: &str) {
    println!("{line}");
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::setup::start;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_new_application_with_authorizations_is_exact_and_starts() -> Result<(), BoxError> {
        let common = Arguments::parse_from(["card_decisions", "--threads", "1"]).common;
        let (cluster, state) = (connect(&common)?, StateDir::of(&common)?);
        cluster.create_topics(&[PAYMENTS, CUSTOMERS, CHARGEBACKS, DECISIONS], 1)?;
        let topology = topology_for(&*cluster, Scorer::in_process(), true)?;
        assert!(topology.event_time().is_exact());
        let app = start(APPLICATION, topology, &cluster, &common, &state).await?;
        Ok(app.close(CloseOptions::default()).await?)
    }
}
