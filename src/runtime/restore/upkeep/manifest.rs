//! Holds back the first task of an instance until the manifest topic confirms its version.
//!
//! Between start-up and that task, another version may have deployed, because it saw no member in the group. Start-up may
//! also have left the manifest to be recorded now.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use crate::{
    cluster::Admin,
    dsl::internal::{
        changes::manifest_of,
        manifest::{Manifest, compare},
        repeats,
    },
    error::{Error, ErrorKind},
    runtime::{
        hash,
        io::{
            manifests::{ManifestReader, ManifestWriter, Phase},
            retry::{BACKOFF, Failure, POLL},
        },
        shared::{blueprint::Blueprint, preparations::non_rolling_change},
    },
};

pub(super) struct ManifestCheck {
    blueprint: Arc<Blueprint>,
    writer: Option<ManifestWriter>,
    reader: ManifestReader,
}

impl ManifestCheck {
    pub(super) fn new(b: &Arc<Blueprint>) -> Option<Self> {
        let nonce = hash(b.engine.process_id());
        (b.generation > 0).then(|| Self {
            blueprint: b.clone(),
            writer: (b.unrecorded.as_ref()).map(|own| ManifestWriter::new(&b.cluster, &b.config, own, nonce)),
            reader: ManifestReader::default(),
        })
    }

    /// Returns `None` once tasks may start, or else the backoff before the next step.
    pub(super) fn step(&mut self, admin: &mut dyn Admin, now: Duration) -> Option<Duration> {
        let b = &self.blueprint;
        if b.stop.requested() {
            return Some(BACKOFF);
        }
        if let Some(writer) = self.writer.as_mut().filter(|writer| writer.phase != Phase::Written) {
            return match writer.step(admin, now) {
                Ok(pause) => pause.or((writer.phase == Phase::Written).then_some(Duration::ZERO)),
                Err(error) => self.fail(error),
            };
        }
        let error = match self.reader.read(&*b.cluster, admin, &b.config.application_id) {
            Ok(stored) => self.conflict(stored.get()?)?,
            Err(Failure::Fatal(error)) => error,
            Err(Failure::Retriable(error)) => {
                repeats::warn("no task starts until the manifest can be read", error.to_string());
                return Some(BACKOFF);
            }
            Err(Failure::Pending(_) | Failure::Unfinished(_)) => return Some(POLL),
        };
        self.fail(error)
    }

    /// Stops the instance, and keeps holding its tasks back.
    fn fail(&self, error: Error) -> Option<Duration> {
        self.blueprint.state.fail(error);
        self.blueprint.stop.request();
        Some(BACKOFF)
    }

    fn conflict(&self, current: &Manifest) -> Option<Error> {
        let b = &self.blueprint;
        let declared = manifest_of(&b.topology, &b.config.application_id);
        let message = if current.generation > b.generation {
            // This instance writes every value, so the other version may need them.
            let own = Manifest {
                topics_without_values: BTreeSet::new(),
                ..declared
            };
            let changes = compare(&own, current);
            format!(
                "another version has been deployed meanwhile: {}",
                non_rolling_change(&own, current, &changes)?.what
            )
        } else if self.writer.is_some() && !current.agrees_with(&declared) {
            "another version has recorded its manifest first".to_owned()
        } else {
            return None;
        };
        let error = Error::new(ErrorKind::TopologyChanged, message);
        Some(error.advised("start this instance again, which compares it with that version"))
    }
}
