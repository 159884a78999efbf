//! Records a manifest that start-up has left for later, and stops the instance if another version was faster.

use std::{sync::Arc, time::Duration};

use crate::{
    cluster::Admin,
    error::{Error, ErrorKind},
    runtime::{
        io::{
            manifests::{ManifestReader, ManifestWriter},
            retry::{BACKOFF, Failure, POLL},
        },
        shared::blueprint::Blueprint,
    },
};

pub(super) struct LateManifest {
    blueprint: Arc<Blueprint>,
    writer: ManifestWriter,
    reader: ManifestReader,
}

impl LateManifest {
    pub(super) fn new(b: &Arc<Blueprint>) -> Option<Self> {
        let unrecorded = b.unrecorded.as_ref()?;
        Some(Self {
            blueprint: b.clone(),
            writer: ManifestWriter::new(&b.cluster, &b.config, unrecorded, 0),
            // Later generations were compared with this one.
            reader: ManifestReader::up_to(unrecorded.manifest.generation),
        })
    }

    /// Returns `None` once tasks may start, or else the backoff before the next step.
    pub(super) fn step(&mut self, admin: &mut dyn Admin, now: Duration) -> Option<Duration> {
        let (b, own) = (&self.blueprint, &self.blueprint.unrecorded.as_ref()?.manifest);
        if !self.writer.is_written {
            let pause = self.writer.step(admin, now);
            return pause.or(self.writer.is_written.then_some(Duration::ZERO));
        }
        if b.stop.requested() {
            return Some(BACKOFF);
        }
        b.state
            .fail(match self.reader.read(&*b.cluster, admin, &b.config.application_id) {
                Ok(stored) if stored.get().is_none_or(|first| first.agrees_with(own)) => return None,
                Ok(_) => Error::new(
                    ErrorKind::TopologyChanged,
                    "another version has recorded its manifest first",
                )
                .advised("start this instance again, which compares it with that version"),
                Err(Failure::Fatal(error)) => error,
                Err(Failure::Retriable(_)) => return Some(BACKOFF),
                Err(Failure::Pending(_) | Failure::Unfinished(_)) => return Some(POLL),
            });
        b.stop.request();
        Some(BACKOFF)
    }
}
