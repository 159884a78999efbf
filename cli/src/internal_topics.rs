//! Recognizes the internal topics of an application by their names.
use millstream::internal::{
    dsl::{HistoryPlan, manifest},
    versions::{journal_topic, results_topic, rows_topic},
};

/// Returns whether the name is that of a changelog, repartition, foreign-key subscription, history, positions,
/// progress or manifest topic of the application.
pub(crate) fn is_internal(application: &str, topic: &str) -> bool {
    let name = topic.strip_prefix(application).filter(|name| name.starts_with('-'));
    topic == manifest::topic(application)
        || topic == HistoryPlan::positions_topic(application)
        || topic == manifest::progress_topic(application)
        || is_history(application, topic)
        || is_of_version(application, topic)
        || name.is_some_and(|name| is_changelog(name) || name.ends_with("-repartition") || is_subscription(name))
}

/// The versions topic does not count, because it must outlive a version to keep that from starting again.
fn is_of_version(application: &str, topic: &str) -> bool {
    topic == results_topic(application)
        || [journal_topic, rows_topic]
            .iter()
            .any(|name| topic.starts_with(&name(application, "")))
}

pub(crate) fn is_history(application: &str, topic: &str) -> bool {
    topic.starts_with(&HistoryPlan::prefix(application))
}

pub(crate) fn is_changelog(topic: &str) -> bool {
    topic.ends_with("-changelog")
}

/// Returns whether this is one of the two topics of a foreign-key join. They are named after the join, or numbered if
/// it has no name.
pub(crate) fn is_subscription(topic: &str) -> bool {
    let Some(name) = topic.strip_suffix("-topic") else {
        return false;
    };
    let unnumbered = name.trim_end_matches(|c: char| c.is_ascii_digit());
    name.ends_with("-subscription-registration")
        || name.ends_with("-subscription-response")
        || unnumbered.ends_with("-KTABLE-FK-JOIN-SUBSCRIPTION-REGISTRATION-")
        || unnumbered.ends_with("-KTABLE-FK-JOIN-SUBSCRIPTION-RESPONSE-")
}
