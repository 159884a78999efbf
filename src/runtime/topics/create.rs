//! Creates internal topics. A cluster with a topic policy gets each one without the settings that it refuses, unless the
//! topic requires them.

use std::slice::from_ref;

use super::{Topic, format_settings, kinds::LAG, read, repair};
use crate::{
    cluster::{
        Admin, ClusterError, ErrorClass, Result, TopicInfo,
        internal::codes::{INVALID_CONFIG, POLICY_VIOLATION, TOPIC_ALREADY_EXISTS},
    },
    dsl::internal::manifest::{Danger, Exposure},
    runtime::REQUEST_TIMEOUT,
};

pub(in crate::runtime) fn rejects_settings(error: &ClusterError) -> bool {
    [INVALID_CONFIG, POLICY_VIOLATION].contains(&error.code)
}

/// Creates those `topics` that do not exist, and reads their settings back. Returns the harmful ones that remain.
pub(in crate::runtime) fn create(admin: &mut dyn Admin, topics: &[Topic]) -> Result<Vec<Exposure>> {
    // An administrator may have created them for a principal that lacks the CREATE ACL.
    let topics = missing(admin, topics)?;
    let conceded = create_missing(admin, &topics)?;
    match read_back(admin, &topics) {
        // The topics exist now. The next start reads their settings again, and so does a restore that misses records.
        Err(error) if error.class != ErrorClass::Fatal => Ok(conceded),
        Ok(remaining) if remaining.is_empty() => Ok(conceded),
        remaining => remaining,
    }
}

/// Also repairs those `topics` that exist. They must not have been used yet, because nothing records what they have lost.
pub(in crate::runtime) fn create_or_repair(admin: &mut dyn Admin, topics: &[Topic]) -> Result<()> {
    let missing = missing(admin, topics)?;
    create_missing(admin, &missing)?;
    read_back(admin, topics).map(drop)
}

fn read_back(admin: &mut dyn Admin, topics: &[Topic]) -> Result<Vec<Exposure>> {
    let mut found = read(admin, &Vec::from_iter(topics.iter().map(|topic| topic.name().clone())))?;
    let with_settings = |topic: &Topic| Some((topic.clone(), found.remove(topic.name())??));
    repair(admin, &Vec::from_iter(topics.iter().filter_map(with_settings)))
}

fn create_missing(admin: &mut dyn Admin, topics: &[Topic]) -> Result<Vec<Exposure>> {
    let mut conceded = Vec::new();
    if topics.is_empty() {
        return Ok(conceded);
    }
    let infos = Vec::from_iter(topics.iter().map(|topic| topic.info.clone()));
    match admin.create_topics(&infos, REQUEST_TIMEOUT) {
        // Each topic succeeds or fails by itself, and the error names only the first.
        Err(error) if rejects_settings(&error) || error.code == TOPIC_ALREADY_EXISTS => {
            for topic in missing(admin, topics)? {
                conceded.extend(create_with_concessions(admin, &topic)?);
            }
        }
        created => created?,
    }
    Ok(conceded)
}

fn missing(admin: &mut dyn Admin, topics: &[Topic]) -> Result<Vec<Topic>> {
    let names = Vec::from_iter(topics.iter().map(|topic| topic.name().clone()));
    let existing = admin.partition_counts(&names, REQUEST_TIMEOUT)?;
    let is_missing = |topic: &&Topic| existing.iter().all(|(name, _)| name != topic.name());
    Ok(topics.iter().filter(is_missing).cloned().collect())
}

/// A policy need not say which setting it refuses. So this tries no concession, then each alone, then more and more.
/// Returns the exposure if it has given up the lag, which the principal may be unable to read back.
fn create_with_concessions(admin: &mut dyn Admin, topic: &Topic) -> Result<Option<Exposure>> {
    let concessions = topic.concessions();
    let growing = (2..=concessions.len()).map(|count| &concessions[..count]);
    let mut attempts = [&[][..]]
        .into_iter()
        .chain(concessions.chunks(1))
        .chain(growing)
        .peekable();
    while let Some(made) = attempts.next() {
        let mut info = topic.info.clone();
        for (name, value) in made {
            info.configs.retain(|(own, _)| own != name);
            info.configs
                .extend(value.clone().map(|value| ((*name).to_owned(), value)));
        }
        match admin.create_topics(from_ref(&info), REQUEST_TIMEOUT) {
            Err(error) if rejects_settings(&error) && attempts.peek().is_some() => {}
            Err(error) if rejects_settings(&error) => return Err(rejection(topic, error)),
            Err(error) if error.code == TOPIC_ALREADY_EXISTS => break,
            created => return created.map(|()| report_omissions(topic, &info)),
        }
    }
    Ok(None)
}

fn report_omissions(topic: &Topic, created: &TopicInfo) -> Option<Exposure> {
    let mut omitted = topic.info.configs.clone();
    omitted.retain(|setting| !created.configs.contains(setting));
    if !omitted.is_empty() {
        tracing::warn!(
            topic = topic.name(),
            omitted = format_settings(&omitted),
            "the cluster rejected the settings of an internal topic; created it without the optional ones"
        );
    }
    let lacks_lag = topic.uncompacted_ms() > 0 && omitted.iter().any(|(name, _)| name == LAG);
    lacks_lag.then(|| Exposure {
        topic: topic.name().clone(),
        danger: Danger::Compaction,
        setting: LAG.to_owned(),
        value: "0".to_owned(),
        begins_ms: None,
        ended_ms: None,
    })
}

fn rejection(topic: &Topic, error: ClusterError) -> ClusterError {
    let alternative = match topic.uncompacted_ms() > 0 && topic.has_policy("compact") {
        true => "; cleanup.policy=delete with retention.ms=-1 works too, but the topic then only grows",
        false => "",
    };
    let replicas = match topic.info.replication_factor {
        ..=0 => String::new(),
        count => format!("; if the cluster refuses {count} replicas, set replication_factor"),
    };
    let message = format!(
        "{}; ask the cluster administrator to allow or create the topic {} with {} partitions and {}{alternative}{replicas}",
        error.message,
        topic.name(),
        topic.info.partitions,
        format_settings(&topic.settings().0),
    );
    ClusterError::new(ErrorClass::Fatal, error.code, message)
}
