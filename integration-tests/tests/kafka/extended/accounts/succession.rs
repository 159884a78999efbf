//! Twelve versions on a broker that deletes and compacts records within seconds.
use std::{collections::BTreeMap, path::Path};

use millstream::cluster::Cluster;
use millstream_integration_tests::kafka::View;

use super::{ACCOUNTS, CURRENT, Program, Site};
use crate::support::{TIMEOUT, until, wait_for};

const RETENTION_MS: u64 = 8_000;
/// What the program declares, which is the least that `journal` accepts.
const JOURNAL_MS: u64 = 3_600_000;
/// This version erases the wrong account, and is rolled back.
const FAULTY: u8 = 7;
/// For topics that happen to be nearly empty at first.
const SLACK_BYTES: usize = 4 << 10;

/// By the name of a topic without its application ID.
type Sizes = BTreeMap<String, usize>;

impl Site {
    fn configure(&self, topic: &str, name: &str, value: impl ToString) {
        let mut admin = self.server.access().connect().unwrap().admin("test").unwrap();
        let settings = [(name.to_owned(), value.to_string())];
        admin.set_topic_configs(topic, &settings, TIMEOUT).unwrap();
    }

    fn internal_topics(&self) -> Vec<String> {
        let mut topics = self.observer.topics().unwrap();
        topics.retain(|topic| topic.starts_with(&self.named("v")));
        topics
    }

    /// Returns the bytes of the keys, values and headers of a topic, also of aborted records.
    fn record_sizes(&self, topic: &str) -> Vec<usize> {
        let records = self.observer.read_all(topic, View::Everything).unwrap().into_iter();
        let parts = records.map(|r| r.headers.into_iter().map(|(_, value)| value).chain([r.key, r.value]));
        parts
            .map(|parts| parts.flatten().map(|part| part.len()).sum())
            .collect()
    }

    fn sizes(&self) -> Sizes {
        let mut all = Sizes::new();
        for topic in self.internal_topics() {
            let (mut sizes, name) = (self.record_sizes(&topic), topic.replace(&self.named(""), ""));
            // The old records of the roles stay. Only their size can level off.
            if name == "v1-millstream-versions" {
                sizes = sizes.split_off(sizes.len() - 1);
            }
            *all.entry(name.split_once('-').unwrap().1.to_owned()).or_default() += sizes.iter().sum::<usize>();
        }
        all
    }

    /// Lets the broker compact the internal topics, and delete all records that the journal and the Redis sinks have had so far.
    /// Returns the sizes once they are `small`.
    fn age(&mut self, small: impl Fn(&Sizes) -> bool) -> Sizes {
        let own = |kind: &str| self.named(&format!("v{}-millstream-{kind}", self.live()));
        let [journal, table_journal] =
            ["payments", "limits"].map(|source| own(&format!("journal-{}", self.named(source))));
        let expiring = [
            journal,
            own("results"),
            own("progress"),
            self.named("totals"),
            self.named("cached"),
        ];
        let ends = expiring
            .each_ref()
            .map(|topic| self.observer.end_offsets(topic).unwrap());
        let keep_for = |site: &Self, ms: u64| {
            (expiring.iter()).for_each(|topic| site.configure(topic, "retention.ms", ms));
            site.configure(&table_journal, "min.compaction.lag.ms", ms);
        };
        for topic in self.internal_topics() {
            self.configure(&topic, "segment.ms", 1_000);
        }
        keep_for(self, RETENTION_MS);
        self.update_limits();
        for (topic, ends) in expiring.iter().zip(ends) {
            until(&format!("retention deletes the records of {topic}"), || {
                let bounds = self.observer.watermarks(topic).unwrap();
                bounds.iter().zip(&ends).all(|((first, _), end)| first >= end)
            });
        }
        let keys = 2 * ACCOUNTS as usize;
        until("the table's journal is compacted", || {
            self.record_sizes(&table_journal).len() <= keys
        });
        let sizes = wait_for("the internal topics level off", || Some(self.sizes()).filter(&small));
        // On a busy machine, a retention of seconds would overtake a follower or a sink that is starting.
        keep_for(self, JOURNAL_MS);
        sizes
    }
}

#[test]
fn twelve_versions_give_the_results_of_the_model_and_their_internal_topics_level_off() {
    let mut site = Site::new(Path::new(CURRENT));
    let mut early = site.age(|_| true);
    for number in 2..=12 {
        let live = site.live();
        let program = Program {
            follows: Some(live),
            factor: i64::from(number - number / 4),
            grace_ms: [500, 0, 2_000][usize::from(number % 3)],
            erases: [5, FAULTY, 9].contains(&number).then_some(number.into()),
        };
        site.start(number, program, Path::new(CURRENT));
        for next in [number].into_iter().chain((number == FAULTY).then_some(live)) {
            assert!(site.promote(next).contains("no result is repeated or missing"));
            site.check_limits(None);
        }
        site.retire(if number == FAULTY { number } else { live });
        let has_levelled = |(topic, bytes): (&String, &usize)| *bytes <= early[topic] * 3 / 2 + SLACK_BYTES;
        let sizes = site.age(|sizes| number <= 4 || sizes.iter().all(has_levelled));
        println!(
            "after version {number}: {} bytes, {sizes:?}",
            sizes.values().sum::<usize>()
        );
        for (topic, bytes) in sizes.into_iter().filter(|_| number <= 4) {
            let most = early.entry(topic).or_default();
            *most = bytes.max(*most);
        }
    }
    site.check_payments();
}
