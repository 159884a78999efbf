//! The error handlers and dead-letter topics that sources set for their own records.
use std::{any::TypeId, sync::Arc};

use regex_lite::Regex;

use super::{ErrorHandler, TopicRef};

/// The error settings of one source, which override the application's [`Handlers`](super::Handlers).
#[derive(Clone, Default)]
pub struct SourceErrors {
    pub(crate) handler: Option<Arc<dyn ErrorHandler>>,
    /// The type of the handler if it has no fields, so that all its values behave alike.
    pub(crate) stateless_handler: Option<TypeId>,
    pub(crate) dead_letter_topic: Option<Arc<str>>,
    /// Whether a failed record is skipped unless the application has a handler other than `LogAndFail`.
    pub(crate) skips_by_default: bool,
}
millstream_record::opaque_debug!(SourceErrors);

impl SourceErrors {
    /// Whether both are known to treat every failure alike.
    pub(crate) fn is_same_as(&self, other: &Self) -> bool {
        let is_comparable = |errors: &Self| errors.handler.is_none() || errors.stateless_handler.is_some();
        is_comparable(self)
            && is_comparable(other)
            && self.stateless_handler == other.stateless_handler
            && self.dead_letter_topic == other.dead_letter_topic
            && self.skips_by_default == other.skips_by_default
    }

    pub(crate) fn may_skip(&self) -> bool {
        self.handler.is_some() || self.skips_by_default
    }

    pub(crate) fn is_set(&self) -> bool {
        self.may_skip() || self.dead_letter_topic.is_some()
    }
}

/// The error settings of all sources. They are looked up by topic, because a record that leaves a cache or a buffer
/// still has its topic, but its source node is no longer known.
#[derive(Default)]
pub(crate) struct ErrorsByTopic {
    names: Vec<(String, SourceErrors)>,
    patterns: Vec<(Regex, SourceErrors)>,
    /// The settings for the requests in a repartition topic, whatever other sources feed it.
    pub(crate) of_requests: Vec<(String, SourceErrors)>,
}

impl ErrorsByTopic {
    pub(crate) fn add(&mut self, topic: &TopicRef, application_id: &str, errors: SourceErrors) {
        let name = topic.full_name(application_id);
        if topic.is_pattern() {
            // An invalid pattern is reported when its topics are looked up.
            let anchored_regex = Regex::new(&format!("^(?:{name})$")).ok();
            self.patterns
                .extend(anchored_regex.map(|anchored_regex| (anchored_regex, errors)));
        } else {
            self.names.push((name, errors));
        }
    }

    pub(super) fn for_topic(&self, topic: &str, is_request: bool) -> Option<&SourceErrors> {
        let of_requests = self.of_requests.iter().filter(|_| is_request);
        if let Some((_, errors)) = of_requests.chain(&self.names).find(|(name, _)| name == topic) {
            return Some(errors);
        }
        let mut patterns = self.patterns.iter();
        let (_, errors) = patterns.find(|(pattern, _)| !topic.is_empty() && pattern.is_match(topic))?;
        Some(errors)
    }

    fn all(&self) -> impl Iterator<Item = &SourceErrors> {
        let named = self.names.iter().chain(&self.of_requests).map(|(_, errors)| errors);
        named.chain(self.patterns.iter().map(|(_, errors)| errors))
    }

    pub(super) fn has_handlers(&self) -> bool {
        self.all().any(SourceErrors::may_skip)
    }

    pub(super) fn has_dead_letters(&self) -> bool {
        self.all().any(|errors| errors.dead_letter_topic.is_some())
    }
}
