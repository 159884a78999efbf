//! Shows the role of an application that is a version of a service.
use millstream::{
    cluster::Cluster,
    versions::internal::{self, Service, VersionMarks},
};
use serde_json::{Value, json};

use crate::{admin::Application, escape::escape, failure::Result, versions::failure};

pub(crate) struct Role {
    id: String,
    service: Service,
}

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
        let (service, id) = (internal::service(cluster, id).map_err(failure)?, id.to_owned());
        Ok(service.versions.contains_key(&id).then_some(Self { id, service }))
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
        escape(&text) + "\n"
    }

    fn json(&self) -> Value {
        let (service, version) = (&self.service, &self.service.versions[&self.id]);
        json!({
            "service": service.name,
            "live": service.live,
            "follows": version.follows.as_ref().map(|follows| &follows.version),
            "retired": version.retired,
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
