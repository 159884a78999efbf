//! Extends the retention of existing changelogs in a classic group. The group leader never alters existing topics.

use crate::{
    cluster::{Admin, Result, TopicInfo, TopologyDescription},
    runtime::REQUEST_TIMEOUT,
};

/// The topic configs that determine how long the changelogs of window, session and versioned stores keep records.
const SETTINGS: [&str; 2] = ["retention.ms", "min.compaction.lag.ms"];

/// Extends the retention of `changelogs`, but never shortens it, because the previous version may still be running. A
/// failure is only logged.
pub(super) fn extend(admin: &mut dyn Admin, description: &TopologyDescription, changelogs: &[String]) {
    let topics = description.subtopologies.iter().flat_map(|s| &s.state_changelog_topics);
    for topic in topics.filter(|topic| changelogs.contains(&topic.name)) {
        for setting in topic.configs.iter().filter(|(name, _)| SETTINGS.contains(&&**name)) {
            if let Err(error) = raise_setting(admin, topic, setting) {
                tracing::warn!(topic = topic.name, ?setting, %error, "could not extend the retention of a changelog; change it with kafka-configs");
            }
        }
    }
}

fn raise_setting(admin: &mut dyn Admin, topic: &TopicInfo, setting: &(String, String)) -> Result<()> {
    // A negative value is unlimited.
    let ms = |text: &str| text.parse::<u64>().unwrap_or(u64::MAX);
    let current = admin.topic_setting(std::slice::from_ref(&topic.name), &setting.0, REQUEST_TIMEOUT)?;
    match current
        .into_iter()
        .flatten()
        .any(|current| ms(&current) < ms(&setting.1))
    {
        true => admin.set_topic_configs(&topic.name, std::slice::from_ref(setting), REQUEST_TIMEOUT),
        false => Ok(()),
    }
}
