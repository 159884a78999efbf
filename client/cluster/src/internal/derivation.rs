//! Derives the partition counts of repartition topics that declare none, as the group coordinator does.
use std::collections::{BTreeMap, BTreeSet};

use crate::internal::{CopartitionGroup, SubtopologyDescription, TopologyDescription};

/// Pins existing repartition topics to their current partition count, if the derived count would differ.
///
/// For example, an input topic has grown from 2 to 4 partitions, and its repartition topic still has 2. This writes 2
/// into `topology`, so that every key stays in its partition. A topic that is co-partitioned with a source topic or
/// a declared one is not changed. `count` returns the partition count of a topic, if the topic exists.
pub fn declare_existing(topology: &mut TopologyDescription, count: impl Fn(&str) -> Option<i32>) {
    let mut known = fixed_partition_counts(topology, &count);
    // One topic at a time, because declaring its count can change the derived counts downstream.
    while let Some((name, partitions)) = first_count_mismatch(topology, known.clone(), &count) {
        let topics = topology
            .subtopologies
            .iter_mut()
            .flat_map(|s| &mut s.repartition_source_topics);
        topics
            .filter(|t| t.name == name)
            .for_each(|t| t.partitions = partitions);
        known.insert(name, partitions);
    }
}

/// Returns the partition counts that need no derivation: those of the source topics that exist, and those that
/// repartition topics declare.
pub(crate) fn fixed_partition_counts(
    topology: &TopologyDescription,
    count: impl Fn(&str) -> Option<i32>,
) -> BTreeMap<String, i32> {
    let sources = topology.subtopologies.iter().flat_map(|s| &s.source_topics);
    let existing = sources.filter_map(|n| Some((n.clone(), count(n)?)));
    let repartitions = topology.subtopologies.iter().flat_map(|s| &s.repartition_source_topics);
    let declared = repartitions.filter(|t| t.partitions > 0);
    let mut known: BTreeMap<String, i32> = existing.collect();
    known.extend(declared.map(|t| (t.name.clone(), t.partitions)));
    known
}

fn first_count_mismatch(
    topology: &TopologyDescription,
    mut known: BTreeMap<String, i32>,
    count: &impl Fn(&str) -> Option<i32>,
) -> Option<(String, i32)> {
    let sources = topology.subtopologies.iter().flat_map(|s| &s.source_topics);
    let mut fixed = BTreeSet::from_iter(sources.chain(known.keys()).cloned());
    while let Some(names) = copartitioned(topology).find(|names| {
        let is_fixed = |name: &&str| fixed.contains(*name);
        names.iter().any(is_fixed) && !names.iter().all(is_fixed)
    }) {
        fixed.extend(names.into_iter().map(str::to_owned));
    }
    derive(topology, &mut known);
    topology.subtopologies.iter().find_map(|s| {
        let own = s.repartition_source_topics.iter();
        let mut own = own.filter(|t| !fixed.contains(&t.name));
        own.find_map(|t| {
            let (exists, derived) = (count(&t.name)?, known.get(&t.name)?);
            (exists != *derived).then(|| (t.name.clone(), exists))
        })
    })
}

/// Returns the source and repartition topics of all sub-topologies, sorted by name.
pub fn all_inputs(topology: &TopologyDescription) -> Vec<String> {
    let topics: BTreeSet<&str> = topology.subtopologies.iter().flat_map(inputs).collect();
    topics.into_iter().map(str::to_owned).collect()
}

/// Returns the source and repartition topics that a sub-topology reads.
pub fn inputs(s: &SubtopologyDescription) -> impl Iterator<Item = &str> {
    let repartitions = s.repartition_source_topics.iter().map(|t| t.name.as_str());
    s.source_topics.iter().map(String::as_str).chain(repartitions)
}

/// Returns the names of the topics in a co-partition group.
pub fn members<'a>(s: &'a SubtopologyDescription, group: &CopartitionGroup) -> Vec<&'a str> {
    let at = |index: &i16| usize::try_from(*index).unwrap_or(usize::MAX);
    let sources = group
        .source_topics
        .iter()
        .filter_map(|i| Some(s.source_topics.get(at(i))?.as_str()));
    let repartitions = group.repartition_source_topics.iter();
    let repartitions = repartitions.filter_map(|i| Some(s.repartition_source_topics.get(at(i))?.name.as_str()));
    sources.chain(repartitions).collect()
}

/// Returns the topic names of every co-partition group in the topology.
pub(crate) fn copartitioned(topology: &TopologyDescription) -> impl Iterator<Item = Vec<&str>> {
    let subtopologies = topology.subtopologies.iter();
    subtopologies.flat_map(|s| s.copartition_groups.iter().map(move |group| members(s, group)))
}

/// Adds the missing partition counts of repartition topics to `known`.
///
/// If a topic is co-partitioned with a topic whose count is known, it uses that count. Otherwise it uses the largest
/// task count among the sub-topologies that write to it.
/// Counts can depend on each other, so this iterates to a fixed point.
pub fn derive(topology: &TopologyDescription, known: &mut BTreeMap<String, i32>) {
    loop {
        let before = known.len();
        for names in copartitioned(topology) {
            if let Some(count) = names.iter().find_map(|n| known.get(*n).copied()) {
                for name in names {
                    known.entry(name.to_owned()).or_insert(count);
                }
            }
        }
        if known.len() == before {
            derive_from_writers(topology, known);
        }
        if known.len() == before {
            break_cycle(topology, known);
        }
        if known.len() == before {
            return;
        }
    }
}

/// Derives one count among sub-topologies that read their own output, whose input counts depend on each other.
fn break_cycle(topology: &TopologyDescription, known: &mut BTreeMap<String, i32>) {
    let mut sources = topology.subtopologies.iter().flat_map(|s| &s.source_topics);
    if !sources.all(|name| known.contains_key(name)) {
        return;
    }
    let candidates = topology.subtopologies.iter().filter_map(|s| {
        let sink = s.repartition_sink_topics.iter().find(|n| !known.contains_key(*n))?;
        Some((*inputs(s).filter_map(|n| known.get(n)).max()?, sink))
    });
    // No count that is still unknown can exceed the largest candidate, so that one is final.
    known.extend(candidates.max().map(|(count, sink)| (sink.clone(), count)));
}

/// Derives the counts of the topics written by sub-topologies whose input counts are all known. If several of these
/// topics are co-partitioned, they all use the largest of their counts.
fn derive_from_writers(topology: &TopologyDescription, known: &mut BTreeMap<String, i32>) {
    let mut derived_counts: BTreeMap<String, i32> = BTreeMap::new();
    for s in &topology.subtopologies {
        let Some(counts) = inputs(s).map(|n| known.get(n).copied()).collect::<Option<Vec<i32>>>() else {
            continue;
        };
        let largest = counts.into_iter().max().unwrap_or(0);
        for sink in s.repartition_sink_topics.iter().filter(|n| !known.contains_key(*n)) {
            let count = derived_counts.entry(sink.clone()).or_insert(0);
            *count = largest.max(*count);
        }
    }
    for names in copartitioned(topology) {
        let largest = names.iter().filter_map(|n| derived_counts.get(*n)).max().copied();
        for name in names {
            if let (Some(largest), Some(count)) = (largest, derived_counts.get_mut(name)) {
                *count = largest;
            }
        }
    }
    known.extend(derived_counts);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::TopicInfo;

    fn chain() -> TopologyDescription {
        let topic = |name: &str| TopicInfo::new(name, 0, 0, &[]);
        let part = |id: &str, source: &[&str], repartition: Option<&str>, sink: &str| SubtopologyDescription {
            id: id.into(),
            source_topics: source.iter().map(|s| (*s).to_owned()).collect(),
            repartition_source_topics: repartition.into_iter().map(topic).collect(),
            repartition_sink_topics: vec![sink.into()],
            ..SubtopologyDescription::default()
        };
        TopologyDescription {
            subtopologies: vec![
                part("0", &["in"], None, "a"),
                part("1", &[], Some("a"), "b"),
                part("2", &[], Some("b"), "c"),
            ],
        }
    }

    fn declared(counts: &[(&str, i32)]) -> Vec<i32> {
        let mut topology = chain();
        declare_existing(&mut topology, |name| {
            counts.iter().find(|(n, _)| *n == name).map(|(_, count)| *count)
        });
        let topics = topology.subtopologies.iter().flat_map(|s| &s.repartition_source_topics);
        topics.map(|t| t.partitions).collect()
    }

    #[test]
    fn only_counts_that_differ_from_the_derived_ones_are_declared() {
        assert_eq!(declared(&[("in", 2)]), [0, 0]);
        assert_eq!(declared(&[("in", 2), ("a", 2), ("b", 2)]), [0, 0]);
        // The input has grown. The first topic keeps its count, and the second derives its count from the first.
        assert_eq!(declared(&[("in", 4), ("a", 2), ("b", 2)]), [2, 0]);
        assert_eq!(declared(&[("in", 4), ("a", 4), ("b", 2)]), [0, 2]);
    }
}
