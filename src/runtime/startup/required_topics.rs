//! Refuses a start if a dead letter could not be written, or if a topic of the application's own cannot be checked.

use std::time::Duration;

use super::session::Session;
use crate::{
    error::{Error, ErrorKind},
    runtime::{
        REQUEST_TIMEOUT,
        io::retry::{AttemptResult, Failure},
        topics::{self, SettingsByTopic},
    },
};

/// How long a broker may take to learn of a new topic. Until then, it reports no settings.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) async fn await_dead_letter_topics(session: &mut Session<'_>, topics: &[String]) -> AttemptResult {
    let mut since = None;
    loop {
        let mut missing = session.admin.auto_create_topics(topics, REQUEST_TIMEOUT)?;
        if missing.is_empty() {
            missing = session.admin.unwritable_topics(topics, REQUEST_TIMEOUT)?;
        }
        if missing.is_empty() {
            return Ok(());
        }
        let message = format!(
            "dead-letter topics are missing or not authorized: {}",
            missing.join(", ")
        );
        let error = Error::new(ErrorKind::Configuration, message).advised("create them, and grant WRITE on them");
        let waited = session.back_off(&mut since, session.config.missing_topic_timeout, error);
        waited.await.map_err(Failure::Fatal)?;
    }
}

pub(super) async fn await_settings(session: &mut Session<'_>, topics: &[String]) -> AttemptResult {
    let mut since = None;
    while let Some(error) = unchecked(&topics::read(session.admin, topics)?) {
        let waited = session.back_off(&mut since, PROPAGATION_TIMEOUT, error);
        waited.await.map_err(Failure::Fatal)?;
    }
    Ok(())
}

/// Returns the rejection of a first start, if the settings of any of these topics cannot be read.
pub(super) fn unchecked(found: &SettingsByTopic) -> Option<Error> {
    let mut unreadable = found.iter().filter(|(_, settings)| settings.is_none());
    let ((first, _), others) = (unreadable.next()?, unreadable.count());
    let others = if others > 0 {
        format!(" and of {others} more")
    } else {
        String::new()
    };
    let message = format!(
        "the settings of the topic {first}{others} cannot be read, so one that loses records would go unnoticed"
    );
    Some(Error::new(ErrorKind::Configuration, message).advised(
        "grant DESCRIBE_CONFIGS on the topics with the application ID as their prefix, and on those that its sources write; or, \
         if the cluster lacks that request, set accept_unchecked_topics=true",
    ))
}
