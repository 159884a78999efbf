//! Resolves the sources that subscribe to a topic pattern.

use std::collections::BTreeSet;

use regex_lite::Regex;

use crate::{
    cluster::internal::{SubtopologyDescription, TopologyDescription},
    dsl::{engine::TopicRef, internal::SourceIndex, topology::Topology},
    error::{Error, ErrorKind, Result},
};

/// Kafka's internal topics, which Kafka Streams also excludes.
const KAFKA_INTERNAL_TOPICS: [&str; 2] = ["__consumer_offsets", "__transaction_state"];

#[derive(Debug)]
struct Pattern {
    subtopology: u32,
    source: SourceIndex,
    /// The regular expression, anchored so that it must match the whole topic name.
    anchored_regex: Regex,
}

/// The patterns of a topology, and the topics that they exclude.
#[derive(Debug)]
pub(crate) struct Patterns {
    patterns: Vec<Pattern>,
    /// Topics that no pattern matches: those that are read by name, Kafka's internal topics and the manifest topic.
    excluded_topics: BTreeSet<String>,
    /// The prefix of the application's internal topics.
    prefix: String,
}

impl Patterns {
    /// Compiles the patterns of a topology. Fails with `ErrorKind::Topology` if one is invalid.
    pub(crate) fn new(topology: &Topology, application_id: &str) -> Result<Self> {
        let mut patterns = Vec::new();
        let mut excluded_topics: BTreeSet<String> = KAFKA_INTERNAL_TOPICS.map(str::to_owned).into();
        excluded_topics.insert(crate::dsl::internal::manifest::topic(application_id));
        let global = topology.global_stores().iter();
        excluded_topics.extend(global.filter_map(|store| store.source_changelog.as_deref().map(str::to_owned)));
        for subtopology in topology.subtopologies() {
            for (source, topic) in (0..).map(SourceIndex).zip(&subtopology.sources) {
                let TopicRef::Pattern(text) = topic else {
                    excluded_topics.insert(topic.full_name(application_id));
                    continue;
                };
                let anchored_regex = Regex::new(&format!("^(?:{text})$")).map_err(|error| {
                    Error::new(
                        ErrorKind::Topology,
                        format!("invalid source topic pattern `{text}`: {error}"),
                    )
                })?;
                patterns.push(Pattern {
                    subtopology: subtopology.id,
                    source,
                    anchored_regex,
                });
            }
        }
        Ok(Self {
            patterns,
            excluded_topics,
            prefix: format!("{application_id}-"),
        })
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.patterns.is_empty()
    }

    /// Returns the sub-topology and the source of the first pattern that matches a topic.
    pub(crate) fn matching_source(&self, topic: &str) -> Option<(u32, SourceIndex)> {
        let own = topic.strip_prefix(&self.prefix);
        let internal = own.is_some_and(|name| name.ends_with("-changelog") || name.ends_with("-repartition"));
        if internal || self.excluded_topics.contains(topic) {
            return None;
        }
        let found = self
            .patterns
            .iter()
            .find(|pattern| pattern.anchored_regex.is_match(topic))?;
        Some((found.subtopology, found.source))
    }

    /// Returns the topology with the matching `topics` added as sources.
    pub(crate) fn with_matching_topics(
        &self,
        topology: &TopologyDescription,
        topics: &[String],
    ) -> TopologyDescription {
        let mut topology = topology.clone();
        for topic in topics {
            let Some((reader, _)) = self.matching_source(topic) else {
                continue;
            };
            let is_reader = |s: &&mut SubtopologyDescription| s.id.parse() == Ok(reader);
            if let Some(subtopology) = topology.subtopologies.iter_mut().find(is_reader) {
                // Append, because copartition groups refer to the other topics by index.
                subtopology.source_topics.push(topic.clone());
            }
        }
        topology
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dsl::prelude::*;

    #[test]
    fn pattern_matches_whole_names_except_reserved_topics() {
        let builder = StreamsBuilder::like_kafka_streams();
        let logs = Consumed::<Option<String>, String>::pattern("log-.*|app-.*|__.*");
        builder.stream(logs).to("out");
        builder.stream::<Option<String>, String>("log-errors").to("errors");
        let patterns = Patterns::new(&builder.build().unwrap(), "app").unwrap();
        let read = |topic: &&str| patterns.matching_source(topic).is_some();
        let topics = [
            "log-web",
            "a-log-web",
            "log-errors",
            "app-totals",
            "app-totals-changelog",
            "app-by-repartition",
            "__consumer_offsets",
        ];
        assert_eq!(
            topics.iter().copied().filter(read).collect::<Vec<_>>(),
            ["log-web", "app-totals"]
        );
    }
}
