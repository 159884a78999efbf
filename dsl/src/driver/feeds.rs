//! Maps topics to the sources that read them, by name or by pattern.
use std::rc::Rc;

use regex_lite::Regex;
use rustc_hash::FxHashMap;

use super::error::{DriverError, Result};
use crate::engine::{SourceIndex, TopicRef};

/// The source that receives a topic's records.
#[derive(Clone, Debug)]
pub(super) struct TopicSource {
    pub(super) source: SourceIndex,
    /// The topic name, if the source subscribes by pattern.
    pub(super) topic: Option<Rc<str>>,
}

/// The sources of a topology.
#[derive(Default)]
pub(super) struct TopicSources {
    by_name: FxHashMap<String, SourceIndex>,
    patterns: Vec<(Regex, SourceIndex)>,
}

impl TopicSources {
    pub(super) fn new(sources: &[TopicRef], application_id: &str) -> Result<Self> {
        let mut topic_sources = Self::default();
        for (index, topic) in (0u32..).map(SourceIndex).zip(sources) {
            let name = topic.full_name(application_id);
            if topic.is_pattern() {
                let anchored_regex = Regex::new(&format!("^(?:{name})$"));
                let anchored_regex = anchored_regex.map_err(|e| DriverError::Pattern {
                    pattern: name.clone(),
                    source: e.into(),
                })?;
                topic_sources.patterns.push((anchored_regex, index));
            }
            topic_sources.by_name.insert(name, index);
        }
        Ok(topic_sources)
    }

    pub(super) fn source_of(&self, topic: &str) -> Option<TopicSource> {
        if let Some(source) = self.by_name.get(topic) {
            let (source, topic) = (*source, None);
            return Some(TopicSource { source, topic });
        }
        let (_, source) = self.patterns.iter().find(|(pattern, _)| pattern.is_match(topic))?;
        Some(TopicSource {
            source: *source,
            topic: Some(topic.into()),
        })
    }

    pub(super) fn names(&self) -> Vec<&str> {
        self.by_name.keys().map(String::as_str).collect()
    }
}
