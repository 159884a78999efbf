//! Compares a group's topology with a new one, to find out whether the group must be recreated.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    cluster::{TopicInfo, internal::TopologyDescription},
    dsl::internal::IntoOrdered,
};

/// The differences between the group's topology and a new one.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Changes {
    /// A description of each difference, for logs and errors.
    pub sentences: Vec<String>,
    /// The changed settings of topics that both topologies use.
    pub settings: Vec<(String, Vec<(String, String)>)>,
}

/// Returns the differences, or `None` if the topologies are equivalent.
pub fn changes(old: &TopologyDescription, new: &TopologyDescription) -> Option<Changes> {
    let (mut old, new) = (normalized(old), normalized(new));
    forget_derived(&mut old, &new);
    if old == new {
        return None;
    }
    let mut changes = Changes::default();
    let (before, after) = (changelogs(&old), changelogs(&new));
    changes.describe("the state in", &topics_only_in(&before, &after), "is not used any more");
    changes.describe("the state in", &topics_only_in(&after, &before), "is new");
    changes.compare_common_topics(&before, &after);
    let (before, after) = (repartitions(&old), repartitions(&new));
    changes.describe("the topic", &topics_only_in(&before, &after), "is not used any more");
    changes.describe("the topic", &topics_only_in(&after, &before), "is new");
    changes.compare_common_topics(&before, &after);
    let (before, after) = (sources(&old), sources(&new));
    let list =
        |topics: &BTreeSet<String>, other: &BTreeSet<String>| topics.difference(other).cloned().collect::<Vec<_>>();
    changes.describe("the topic", &list(&before, &after), "is not read any more");
    changes.describe("the topic", &list(&after, &before), "is read in addition");
    if changes.sentences.is_empty() {
        changes
            .sentences
            .push("the same topics are read and written by other parts of the topology".into());
    }
    Some(changes)
}

impl Changes {
    fn describe(&mut self, what: &str, topics: &[String], verb: &str) {
        self.sentences
            .extend(topics.iter().map(|topic| format!("{what} {topic} {verb}")));
    }

    fn compare_common_topics(&mut self, before: &Topics<'_>, after: &Topics<'_>) {
        for (name, new) in after {
            let Some(old) = before.get(name) else { continue };
            let changed = new.configs.iter().filter(|config| !old.configs.contains(config));
            let changed: Vec<(String, String)> = changed.cloned().collect();
            for (setting, value) in &changed {
                let old_value = old.configs.iter().find(|(s, _)| s == setting);
                let old_value = old_value.map_or("not set", |(_, value)| value);
                self.sentences
                    .push(format!("{setting} of the topic {name} was {old_value} and is {value}"));
            }
            if !changed.is_empty() {
                self.settings.push(((*name).to_owned(), changed));
            }
            if old.partitions != new.partitions {
                self.sentences.push(format!(
                    "the topic {name} is declared with another number of partitions"
                ));
            }
            if old.replication_factor != new.replication_factor {
                self.sentences
                    .push(format!("the topic {name} is declared with another number of replicas"));
            }
        }
    }
}

type Topics<'a> = BTreeMap<&'a str, &'a TopicInfo>;

fn changelogs(topology: &TopologyDescription) -> Topics<'_> {
    let topics = topology.subtopologies.iter().flat_map(|s| &s.state_changelog_topics);
    topics.map(|topic| (&*topic.name, topic)).into_map()
}

fn repartitions(topology: &TopologyDescription) -> Topics<'_> {
    let topics = topology.subtopologies.iter().flat_map(|s| &s.repartition_source_topics);
    topics.map(|topic| (&*topic.name, topic)).into_map()
}

fn sources(topology: &TopologyDescription) -> BTreeSet<String> {
    let topics = topology.subtopologies.iter().flat_map(|s| &s.source_topics);
    topics.cloned().into_set()
}

fn topics_only_in(topics: &Topics<'_>, other: &Topics<'_>) -> Vec<String> {
    let names = topics.keys().filter(|name| !other.contains_key(*name));
    names.map(|name| (*name).to_owned()).collect()
}

/// Sets a topic's partition count in `old` to 0 if `new` declares no count for that topic. The coordinator of an active
/// group derives such counts and reports them, so they would otherwise look like a change.
pub fn forget_derived(old: &mut TopologyDescription, new: &TopologyDescription) {
    let (changelogs, repartitions) = (changelogs(new), repartitions(new));
    let is_derived = |topic: &TopicInfo| {
        let declared = changelogs.get(&*topic.name).or_else(|| repartitions.get(&*topic.name));
        declared.is_some_and(|declared| declared.partitions == 0)
    };
    for s in &mut old.subtopologies {
        for topic in s.internal_topics_mut().filter(|topic| is_derived(topic)) {
            topic.partitions = 0;
        }
    }
}

/// Sorts all lists and removes the copartition groups, so that equivalent topologies compare equal. A coordinator
/// returns the lists in the order in which it received them, and omits the copartition groups.
fn normalized(topology: &TopologyDescription) -> TopologyDescription {
    let mut topology = topology.clone();
    for s in &mut topology.subtopologies {
        s.copartition_groups.clear();
        s.source_topics.sort();
        s.repartition_sink_topics.sort();
        for topics in [&mut s.state_changelog_topics, &mut s.repartition_source_topics] {
            topics.iter_mut().for_each(|topic| topic.configs.sort());
            topics.sort_by(|a, b| a.name.cmp(&b.name));
        }
    }
    topology.subtopologies.sort_by(|a, b| a.id.cmp(&b.id));
    topology
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::internal::{CopartitionGroup, SubtopologyDescription};

    fn topic(name: &str, configs: &[(&str, &str)]) -> TopicInfo {
        TopicInfo::new(name, 0, -1, configs)
    }

    fn counting_topology(changelog: TopicInfo, repartition: &str) -> TopologyDescription {
        TopologyDescription {
            subtopologies: vec![
                SubtopologyDescription {
                    id: "0".into(),
                    source_topics: vec!["sales".into()],
                    repartition_sink_topics: vec![repartition.into()],
                    ..Default::default()
                },
                SubtopologyDescription {
                    id: "1".into(),
                    state_changelog_topics: vec![changelog],
                    repartition_source_topics: vec![topic(repartition, &[])],
                    ..Default::default()
                },
            ],
        }
    }

    #[test]
    fn list_order_and_copartition_groups_are_ignored() {
        let old = counting_topology(topic("c", &[("a", "1"), ("b", "2")]), "r");
        let mut new = counting_topology(topic("c", &[("b", "2"), ("a", "1")]), "r");
        new.subtopologies.reverse();
        new.subtopologies[0]
            .copartition_groups
            .push(CopartitionGroup::default());
        assert_eq!(changes(&old, &new), None);
    }

    #[test]
    fn only_declared_partition_counts_are_compared() {
        let new = counting_topology(topic("c", &[]), "r");
        let mut reported = new.clone();
        reported.subtopologies[1].state_changelog_topics[0].partitions = 4;
        reported.subtopologies[1].repartition_source_topics[0].partitions = 4;
        assert_eq!(changes(&reported, &new), None);
        let mut declared = new;
        declared.subtopologies[1].repartition_source_topics[0].partitions = 2;
        let found = changes(&reported, &declared).unwrap();
        assert_eq!(
            found.sentences,
            ["the topic r is declared with another number of partitions"]
        );
    }

    #[test]
    fn changed_retention_is_reported_as_a_changed_setting() {
        let kept = |ms| {
            counting_topology(
                topic("c", &[("cleanup.policy", "compact,delete"), ("retention.ms", ms)]),
                "r",
            )
        };
        let found = changes(&kept("1"), &kept("2")).unwrap();
        assert_eq!(found.sentences, ["retention.ms of the topic c was 1 and is 2"]);
        assert_eq!(
            found.settings,
            [("c".into(), vec![("retention.ms".into(), "2".into())])]
        );
    }

    #[test]
    fn renamed_topic_is_reported_as_one_unused_and_one_new_topic() {
        let found = changes(
            &counting_topology(topic("c2", &[]), "r2"),
            &counting_topology(topic("c3", &[]), "r3"),
        )
        .unwrap();
        assert_eq!(found.sentences.len(), 4);
    }

    #[test]
    fn unclassified_difference_is_reported() {
        let old = counting_topology(topic("c", &[]), "r");
        let mut new = old.clone();
        new.subtopologies[1].id = "2".into();
        assert_eq!(changes(&old, &new).unwrap().sentences.len(), 1);
    }
}
