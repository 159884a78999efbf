//! Recognizes the internal topics of an application by their names.
use millstream::internal::{
    dsl::{HistoryPlan, manifest},
    versions::{journal_topic, results_topic, rows_topic},
};

/// Returns whether the name is that of a changelog, repartition, foreign-key subscription, history, positions,
/// progress or manifest topic of the application.
pub(crate) fn is_internal(application: &str, topic: &str) -> bool {
    topic == manifest::topic(application)
        || topic == HistoryPlan::positions_topic(application)
        || topic == manifest::progress_topic(application)
        || is_history(application, topic)
        || is_of_version(application, topic)
        || manifest::has_internal_name(application, topic)
}

/// The name may lack the application ID, as in the description of a topology.
pub(crate) fn is_repartition(topic: &str) -> bool {
    topic.ends_with("-repartition") || manifest::is_subscription(&format!("-{topic}"))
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
