//! Shows the role of an application that is a version of a service.
use std::{
    thread,
    time::{Duration, Instant},
};

use millstream::{
    cluster::{Cluster, OffsetToCommit},
    internal::versions::{self, Service, VersionMarks},
};
use serde_json::{Value, json};

use crate::{
    admin::{Application, ClusterAdmin},
    escape::escape,
    failure::{Exit, Result},
    versions::failure,
};

pub(crate) struct Role {
    id: String,
    service: Service,
    /// Whether a follower is close enough to be promoted, if that has been checked.
    has_caught_up: Option<bool>,
}

/// A follower that reaches the live version's offsets within this time is close enough. A promotion allows more.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);

impl Role {
    /// Returns `None` unless the application has committed as a version, so that any other needs no further ACL.
    pub(crate) fn read(cluster: &dyn Cluster, id: &str, application: &Application) -> Result<Option<Self>> {
        if application
            .committed
            .values()
            .all(|o| VersionMarks::of_offset(&o.metadata).step == 0)
        {
            return Ok(None);
        }
        let (service, id) = (versions::service(cluster, id).map_err(failure)?, id.to_owned());
        Ok(service.versions.contains_key(&id).then_some(Self {
            id,
            service,
            has_caught_up: None,
        }))
    }

    /// Under traffic, the lag of a follower is never zero. It has caught up if it soon reaches what the live version has now.
    pub(crate) fn check_progress(&mut self, admin: &mut ClusterAdmin) -> Result {
        let version = &self.service.versions[&self.id];
        let Some(follows) = version.follows.as_ref().filter(|_| version.retired.is_none()) else {
            return Ok(());
        };
        let mut targets = match admin.committed(&follows.version) {
            // The lag itself needs no ACL for that group.
            Err(failure) if failure.exit == Exit::Forbidden => return Ok(()),
            targets => targets?,
        };
        let processed = |o: &OffsetToCommit| versions::processed_below(o.offset, &o.metadata);
        targets.retain(|target| version.program.sources.contains(&*target.partition.topic));
        let began = Instant::now();
        self.has_caught_up = loop {
            let own = admin.application(&self.id)?;
            let has_reached = |target: &OffsetToCommit| {
                (own.committed.get(&target.partition)).is_some_and(|o| {
                    // With a longer `sort_within`, the follower holds records that the live version has processed.
                    let read = versions::read_below(o.offset, &o.metadata);
                    VersionMarks::of_offset(&o.metadata).has_position() && read >= processed(target)
                })
            };
            let is_running = own.members.as_ref().is_some_and(|group| !group.members.is_empty());
            match is_running && targets.iter().all(has_reached) {
                false if is_running && began.elapsed() < CATCH_UP_TIMEOUT => thread::sleep(CATCH_UP_TIMEOUT / 20),
                has_caught_up => break Some(has_caught_up),
            }
        };
        Ok(())
    }

    pub(crate) fn text(&self) -> String {
        let (id, version) = (&self.id, &self.service.versions[&self.id]);
        let mut text = match (&version.retired, &version.follows) {
            (Some(cause), _) => format!("{id} is retired: {cause}"),
            (None, Some(follows)) => format!("{id} follows {}", follows.version),
            (None, None) => format!("{id} is live"),
        };
        if let Some(switch) = &self.service.switch {
            text += &format!(
                "; the promotion of {} is in the phase {}",
                switch.to,
                json!(switch.phase)
            );
        }
        let progress = match self.has_caught_up {
            Some(true) => "it has caught up\n",
            Some(false) => "it lags, or is not running\n",
            None => "",
        };
        escape(&text) + "\n" + progress
    }

    fn json(&self) -> Value {
        let (service, version) = (&self.service, &self.service.versions[&self.id]);
        json!({
            "service": service.name,
            "live": service.live,
            "follows": version.follows.as_ref().map(|follows| &follows.version),
            "retired": version.retired,
            "caught_up": self.has_caught_up,
            "promotion": service.switch.as_ref().map(|switch| json!({"of": switch.to, "phase": switch.phase})),
        })
    }
}

/// Adds the role, if there is one, to the JSON of an application.
pub(crate) fn with_role(mut json: Value, role: Option<&Role>) -> Value {
    if let Some(role) = role {
        json["version"] = role.json();
    }
    json
}
