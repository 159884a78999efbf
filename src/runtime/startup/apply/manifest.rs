//! Records the manifest of a plan.
//!
//! A change that rules out a rolling upgrade was accepted for an empty group. But an instance of the previous version can
//! join, read the old manifest and run while the new one is in flight. So the new one is written in a transaction, which
//! commits only if the group is unchanged after the write. An instance that joins later waits for that outcome, because it
//! reads the manifest topic up to the high watermark. Without transactions, such a start can only fail afterwards.

use std::sync::Arc;

use super::{Recorded, require};
use crate::{
    cluster::{Cluster, OffsetToCommit},
    dsl::internal::{changes::manifest_of, manifest::Manifest},
    error::{Error, ErrorKind},
    runtime::{
        REQUEST_TIMEOUT, hash,
        io::{
            manifests::{ManifestWriter, Phase, UnrecordedManifest},
            retry::{AttemptResult, Failure},
            start_metadata,
        },
        startup::{
            plan::Plan,
            session::{Offsets, Session, poll_to_completion},
        },
    },
};

/// Writes the manifest, and checks that no other version has recorded its own first.
pub(super) async fn record(
    session: &mut Session<'_>,
    cluster: &Arc<dyn Cluster>,
    (plan, own): (&Plan, &UnrecordedManifest),
    process_id: &str,
    recorded: &mut Recorded,
) -> AttemptResult {
    let (config, id) = (session.config, &session.config.application_id);
    let nonce = hash((process_id, session.timer.now().wall_ms));
    let mut writer = ManifestWriter::new(cluster, &Arc::new(config.clone()), own, nonce);
    // Only exactly-once is known to have the ACL and the brokers for a transaction.
    writer.is_transactional = plan.empty_group.is_some() && config.exactly_once();
    write(session, &mut writer, plan, own).await?;
    if writer.phase != Phase::Written {
        // The instance starts anyway and its tasks wait, as for any internal topic that cannot be created yet.
        recorded.pending = writer.is_overdue.then(|| own.clone());
        return Ok(());
    }
    // A failure to read must not lead to a new plan, which would find this manifest and check nothing.
    let is_overtaken = match plan.empty_group.as_ref().filter(|_| !writer.is_transactional) {
        Some(offsets) => {
            !(session.retry(async |session| is_unchanged(session, offsets)).await).map_err(Failure::Fatal)?
        }
        None => false,
    };
    let stored = session.retry(async |session| session.read_manifests(id).await).await;
    let (stored, reader) = stored.map_err(Failure::Fatal)?;
    // If another instance of this version wrote first, that one has made the check, and may be the new member.
    if is_overtaken && reader.current_key == writer.key.as_bytes() {
        let message = format!(
            "an instance joined the group {id} while a change that rules out a rolling upgrade was being recorded; if it \
             runs the previous version, it can write state that this version misreads"
        );
        return Err(Failure::Fatal(Error::new(ErrorKind::TopologyChanged, message).advised(
            "if only instances of this version have started, start this one again; otherwise stop all instances of the previous \
             version, rebuild the state if one has processed input, and start this version again",
        )));
    }
    if let Some(first) = stored.get() {
        // The written manifest can list fewer topics without values than the topology has.
        let declared = Manifest {
            topics_without_values: manifest_of(&plan.topology, id).topics_without_values,
            ..own.manifest.clone()
        };
        require(first.agrees_with(&declared), id)?;
        recorded.generation = first.generation;
        recorded.whole_since.extend(first.whole_since.clone());
    }
    Ok(())
}

/// Returns once the manifest is written, or is the first one and is overdue or optional.
async fn write(
    session: &mut Session<'_>,
    writer: &mut ManifestWriter,
    plan: &Plan,
    own: &UnrecordedManifest,
) -> AttemptResult {
    let (timer, config, began) = (session.timer, session.config, session.timer.now().elapsed);
    loop {
        if let (Some(offsets), Phase::Unsent | Phase::Prepared) = (&plan.empty_group, writer.phase) {
            let checked = is_unchanged(session, offsets).and_then(|is| require(is, &config.application_id));
            if checked.is_err() {
                // If this fails too, the transaction times out.
                let _ = poll_to_completion(timer, REQUEST_TIMEOUT, || writer.poll_abort()).await;
                return checked;
            }
        }
        let Some(pause) = (writer.step(session.admin, timer.now().elapsed)).map_err(Failure::Fatal)? else {
            return Ok(());
        };
        match own.manifest.generation {
            1 if writer.is_overdue => return Ok(()),
            2.. if timer.now().elapsed >= began + config.startup_timeout => return Err(Failure::Fatal(writer.error())),
            _ => timer.pause(pause).await,
        }
    }
}

/// Returns whether the group is still empty, and no member has committed since it had the `inspected` offsets.
fn is_unchanged(session: &mut Session<'_>, inspected: &Offsets) -> AttemptResult<bool> {
    let group = &session.config.application_id;
    // This start may have committed a start offset, and corrected metadata.
    let is_known = |now: &OffsetToCommit| match inspected.get(&now.partition) {
        Some(before) => before.offset == now.offset,
        None => now.metadata == start_metadata(),
    };
    // The members come first, because one that leaves meanwhile has committed before.
    Ok(session.count_members(group)? == 0 && session.committed(group)?.values().all(is_known))
}
