//! Measures the cost of a journal, the rate of a follower, and the pause of a promotion.
use std::time::{Duration, Instant};

use millstream::{client::Requester, prelude::*, versions::Promotion};
use millstream_bench::{
    digest::{Digest, Output},
    median_and_range,
    usage::Usage,
};
use tokio::runtime::Runtime;

use crate::{
    Options,
    cpu::write_backlog,
    harness::{Harness, Run, TIMEOUT},
    topologies::{self, Mode, Part},
};

pub(crate) const JOURNAL: Duration = days(35);
pub(crate) const CARDS: i64 = 100;
const SEQUENTIAL_REQUESTS: i64 = 200;

/// Returns the CPU time and the elapsed time for a backlog, in seconds.
fn drain(run: &Run, records: u64) -> Result<[f64; 2], BoxError> {
    let (before, start) = (Usage::of(std::process::id())?.cpu_s, Instant::now());
    run.app.handle().resume()?;
    run.catch_up(records)?;
    Ok([
        Usage::of(std::process::id())?.cpu_s - before,
        start.elapsed().as_secs_f64(),
    ])
}

/// Returns the CPU µs per record without and with a journal, their ratio, and the relative rate of a follower.
fn round(
    harness: &mut Harness,
    part: Part,
    input: &str,
    records: u64,
    journal_first: bool,
) -> Result<[f64; 4], BoxError> {
    let processed = if part == Part::Windows { 2 * records } else { records };
    let (mut times, mut following_s, mut digests) = ([[0.0; 2]; 2], 0.0, Vec::new());
    for has_journal in [journal_first, !journal_first] {
        let output = harness.create_topic("CreateTime")?;
        let topology = topologies::build(part, Mode::Exact, input, &output)?;
        let live = harness.launch(topology.clone(), output.clone(), |config| {
            if has_journal { config.journal(JOURNAL) } else { config }
        })?;
        times[usize::from(has_journal)] = drain(&live, processed)?;
        if has_journal {
            let follower = harness.launch(topology, output, |config| {
                config.journal(JOURNAL).follow(live.id.as_str())
            })?;
            following_s = drain(&follower, processed)?[1];
            follower.close()?;
        }
        let kind = if part == Part::Filter {
            Output::Stream
        } else {
            Output::Table
        };
        digests.push(Digest::read(&harness.cluster, &live.close()?, kind)?);
    }
    if digests[0] != digests[1] || digests[0].results == 0 {
        return Err(format!("{part:?}: the outputs are {digests:?}").into());
    }
    let [plain, journal] = times.map(|[cpu_s, _]| cpu_s * 1e6 / records as f64);
    Ok([plain, journal, journal / plain, times[0][1] / following_s])
}

pub(crate) fn backlogs(harness: &mut Harness, parts: &[Part], options: &Options) -> Result<(), BoxError> {
    let input = write_backlog(harness, options)?;
    println!(
        "| Topology | CPU µs (range) | With a journal | Ratio | Relative rate of a follower |\n|---|---|---|---|---|"
    );
    for &part in parts {
        let rounds = (0..=options.pairs).map(|number| round(harness, part, &input, options.records, number % 2 == 1));
        let rounds = rounds.collect::<Result<Vec<_>, _>>()?;
        // The first round warms up the broker and the allocator.
        let cells = [0, 1, 2, 3].map(|column| median_and_range(rounds[1..].iter().map(|round| round[column])));
        println!("| `{}` | {} |", format!("{part:?}").to_lowercase(), cells.join(" | "));
    }
    Ok(())
}

/// Sends numbered requests to the cards in turn. Each reply must be the count of its card.
pub(crate) struct Caller {
    client: Requester<i64, i64, i64>,
    sent: i64,
}

impl Caller {
    /// How long `pause` measures before and after a promotion.
    pub(crate) const MARGIN: Duration = seconds(2);

    pub(crate) fn new(cluster: &KafkaCluster, requests: &str, replies: &str) -> Result<Self, BoxError> {
        let client = cluster.requester(requests, replies)?.timeout(TIMEOUT);
        Ok(Self { client, sent: 0 })
    }

    /// Each card has one request in flight, because concurrent ones have no order.
    pub(crate) async fn send(&mut self, count: i64) -> Result<(), BoxError> {
        while self.sent < count {
            for call in Vec::from_iter((self.sent..count).take(CARDS as usize).map(|_| self.call())) {
                call.await??;
            }
        }
        Ok(())
    }

    /// Returns the latency.
    fn call(&mut self) -> tokio::task::JoinHandle<Result<Duration, BoxError>> {
        let (number, start) = (self.sent, Instant::now());
        self.sent += 1;
        let reply = self
            .client
            .request(number % CARDS, number)
            .id(number.to_string())
            .into_future();
        tokio::spawn(async move {
            match reply.await? {
                count if count == number / CARDS + 1 => Ok(start.elapsed()),
                count => Err(format!("request {number} has the count {count}").into()),
            }
        })
    }

    async fn commits_per_request(&mut self, live: &Run) -> Result<f64, BoxError> {
        self.call().await??;
        let before = live.app.metrics().commits;
        for _ in 0..SEQUENTIAL_REQUESTS {
            self.call().await??;
            // A commit that follows a reply must not be shared with the next request.
            tokio::time::sleep(millis(30)).await;
        }
        Ok((live.app.metrics().commits - before) as f64 / SEQUENTIAL_REQUESTS as f64)
    }

    /// Returns the highest latency of a request every `interval`, from two seconds before a promotion until two after it.
    pub(crate) async fn pause(
        &mut self,
        cluster: KafkaCluster,
        promotion: Promotion,
        interval: Duration,
    ) -> Result<Duration, BoxError> {
        let promoting = tokio::task::spawn_blocking(move || {
            std::thread::sleep(Self::MARGIN);
            promotion.run(&cluster).inspect(|_| std::thread::sleep(Self::MARGIN))
        });
        let (mut calls, mut ticks, mut highest) = (Vec::new(), tokio::time::interval(interval), Duration::ZERO);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Skip);
        while !promoting.is_finished() {
            ticks.tick().await;
            calls.push(self.call());
        }
        promoting.await??;
        for call in calls {
            highest = highest.max(call.await??);
        }
        Ok(highest)
    }
}

/// Replies with the count of each card, and returns those counts.
pub(crate) fn count_requests(builder: &StreamsBuilder, requests: &str, replies: &str) -> KStream<i64, i64> {
    let mut features = Rolling::<i64>::named("card").grace(hours(1));
    let [count] = features.count("payments", [days(30)]);
    let cards = builder.requests::<i64, i64>(requests, replies).group_by_key();
    let counts = cards.rolling(features, move |_, recent| recent[count]);
    counts.reply();
    counts
}

fn start_service(
    harness: &mut Harness,
    [input, output]: &[String; 2],
    configure: impl FnOnce(StreamsConfig) -> StreamsConfig,
) -> Result<Run, BoxError> {
    let builder = StreamsBuilder::exact();
    count_requests(&builder, input, output);
    // Only in a streams group does the broker delay the tasks until `launch` has paused the application.
    let configure = |config| {
        configure(config)
            .commit_when_idle(true)
            .group_protocol(GroupProtocol::Streams)
    };
    let run = harness.launch(builder.build()?, output.clone(), configure)?;
    run.app.handle().resume()?;
    Ok(run)
}

pub(crate) fn requests(harness: &mut Harness, options: &Options) -> Result<(), BoxError> {
    let runtime = Runtime::new()?;
    for has_journal in [false, true] {
        let topics = [
            harness.create_topic("LogAppendTime")?,
            harness.create_topic("CreateTime")?,
        ];
        let live = start_service(harness, &topics, |config| {
            if has_journal { config.journal(JOURNAL) } else { config }
        })?;
        let mut caller = Caller::new(&harness.cluster, &topics[0], &topics[1])?;
        let commits = runtime.block_on(caller.commits_per_request(&live))?;
        println!(
            "Commits per request {} a journal: {commits:.2}",
            if has_journal { "with" } else { "without" }
        );
        if has_journal {
            let follower = start_service(harness, &topics, |config| {
                config.journal(JOURNAL).follow(live.id.as_str())
            })?;
            let mut pauses = Vec::new();
            for next in [&follower, &live].repeat(options.pairs.into()) {
                next.catch_up(0)?;
                let pause = caller.pause(
                    harness.cluster.clone(),
                    Promotion::of(next.id.as_str()).timeout(TIMEOUT),
                    millis(5),
                );
                pauses.push(runtime.block_on(pause)?.as_secs_f64());
            }
            println!(
                "Pause of a promotion, in seconds: {}",
                median_and_range(pauses.into_iter())
            );
            follower.close()?;
        }
        live.close()?;
    }
    Ok(())
}
