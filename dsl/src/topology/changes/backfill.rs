//! Plans *back-fills*. If a deployment adds an operator to a table, a back-fill sends it the table's existing rows.
//!
//! A task commits a *mark*, a named number in its offset metadata, for each operator that consumes or stores a table.
//! An operator without a mark is therefore new. Offsets without any mark come from an earlier version, Kafka Streams or
//! a tool. All operators then count as back-filled, because adding a row twice is worse than missing it.
//!
//! A *route* is the path from a stored table to a new operator. Each operator has a *switch* that can block its input,
//! so that the rows follow only that path.
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use crate::topology::{
    TopicRef, Topology, TopologyData,
    node::{ancestors, internal_sink, store_users, topic_readers, topics_read},
};
use crate::{
    engine::{
        ProcessError, ProcessErrorKind, TaskGraph,
        backfill::{BackfillJob, DONE, Route, SwitchPosition, TablePart, TableRole},
        marks::Mark,
    },
    ordered::IntoOrdered,
};

const REBUILD_HINT: &str = "rebuild the state with `millstream reset` or a new application ID";
const ACCEPT_HINT: &str = "to start without those rows, deploy once with topology_changes(TopologyChanges::Always)";

type Failure = Box<ProcessError>;

/// The nodes from a stored table to an operator.
type Path = Vec<usize>;

/// The outcome of planning. Either field can be set without the other.
#[derive(Default)]
pub struct BackfillPlan {
    /// The first operator that receives existing rows, also if the user accepts the obstacles.
    pub operator: Option<Arc<str>>,
    /// An error for each operator that could miss rows or count them twice.
    pub obstacles: Vec<ProcessError>,
}
millstream_record::opaque_debug!(BackfillPlan);

struct Planner<'a> {
    data: &'a TopologyData,
    graph: &'a TaskGraph,
    parts: &'a [TablePart],
    replayed: &'a [Arc<str>],
    /// In a [dry run](super::dry_run), the stores that have rows. The graph's own stores are empty in a dry run.
    stores_with_rows: Option<&'a BTreeSet<Arc<str>>>,
    is_exactly_once: bool,
    committed_progress: BTreeMap<String, i64>,
    /// The nodes that can be back-filled. The key is the node index. The value holds the IDs of the node's marks.
    targets: BTreeMap<usize, Vec<String>>,
    /// The nodes that have a back-fill job. The value says whether the node forwards its results during the back-fill.
    planned_nodes: BTreeMap<usize, bool>,
    /// The tables whose existing rows cannot be read from any state store. The key is the table's node index. The value
    /// is the index of the table that lost the rows: the same table, or one upstream.
    missing_rows: BTreeMap<usize, usize>,
    errors: Vec<ProcessError>,
}

/// Returns the stores of the aggregations that read a sink's topic. They identify the sink across topic renames.
fn aggregation_stores(data: &TopologyData, sink: usize) -> Vec<String> {
    let Some(topic) = internal_sink(&data.nodes[sink]) else {
        return Vec::new();
    };
    let readers = topic_readers(&data.nodes, topic).flat_map(|source| &data.nodes[source].children);
    readers
        .filter_map(|n| Some(data.nodes[*n].stores.first()?.to_string()))
        .collect()
}

pub(super) fn targets(data: &TopologyData, parts: &[TablePart]) -> BTreeMap<usize, Vec<String>> {
    let (mut targets, mut consumer_ids) = (BTreeMap::new(), Vec::new());
    for (index, part) in parts.iter().enumerate() {
        match (&part.role, &part.rows) {
            (TableRole::Grouping, _) => {
                for sink in &data.nodes[index].children {
                    targets.insert(*sink, aggregation_stores(data, *sink));
                }
            }
            (TableRole::Consumer { id, .. }, _) => {
                let earlier = consumer_ids.iter().filter(|other| **other == id).count();
                targets.insert(index, vec![format!("{id}/{earlier}")]);
                consumer_ids.push(id);
            }
            (TableRole::Derived, Some(rows)) => drop(targets.insert(index, vec![rows.store.to_string()])),
            _ => {}
        }
    }
    targets
}

/// Returns the ID of the mark for an operator's store of emitted results. Stores of keys can be numbered, so they may
/// pass to another operator if one is added or removed. The count in their IDs then makes the task fill them again.
pub(super) fn emitted_id(parts: &[TablePart], index: usize) -> Option<String> {
    let store = parts[index].emitted.as_ref()?;
    let key_stores = parts
        .iter()
        .filter(|part| part.emitted.is_some() && part.emits_keys_only);
    Some(match parts[index].emits_keys_only {
        true => format!("{store}/{}", key_stores.count()),
        false => store.to_string(),
    })
}

/// Returns the highest timestamp that a task had read from these topics when it was opened, or -1.
pub(super) fn time_read_from(graph: &TaskGraph, topics: &[TopicRef]) -> i64 {
    let times = graph.context.marks.source_times();
    let sources = graph.sources().iter().zip(&*times);
    let read = sources.filter(|(topic, _)| topics.contains(topic));
    read.fold(-1, |highest, (_, time)| highest.max(*time))
}

impl Planner<'_> {
    /// Returns the committed back-fill progress of an operator, or `None` if the operator is new.
    fn committed_progress_of(&self, id: &str, is_new: bool) -> Option<i64> {
        let progress = self.committed_progress.get(&Mark::BackfillProgress.name(id)).copied();
        progress.or((self.committed_progress.is_empty() && !is_new).then_some(DONE))
    }

    fn has_rows_in(&self, store: &str) -> bool {
        self.stores_with_rows
            .is_some_and(|stores_with_rows| stores_with_rows.contains(store))
    }

    fn name(&self, index: usize) -> Arc<str> {
        match (&self.parts[index].rows, aggregation_stores(self.data, index).last()) {
            (Some(rows), _) => rows.store.clone(),
            (_, Some(store)) => store.as_str().into(),
            _ => self.data.nodes[index].name.clone(),
        }
    }

    fn add_error(&mut self, index: usize, reason: &str) {
        let name = self.name(index);
        let message = format!("{name} cannot start from the existing rows of its table: {reason}");
        self.errors
            .push(*ProcessError::new(ProcessErrorKind::Other, &name, message));
    }

    fn add_missing_rows_error(&mut self, index: usize, cause: usize) {
        let table = self.name(cause);
        let reason = match self.parts[cause].role {
            TableRole::Holding { .. } if self.parts[index].emitted.is_some() => format!(
                "{table} is holding updates back; stop the input and call KafkaStreams::finish in the previous version, \
                add a new operator before `suppress`, or {REBUILD_HINT}"
            ),
            TableRole::Holding { .. } => {
                format!("{table} is holding updates back; add the operator before `suppress`, or {REBUILD_HINT}")
            }
            _ => format!(
                "the earlier version kept no store for {table}; if the table is read from a topic, give it one with \
                `table_with`, which is restored from there, or else {REBUILD_HINT}"
            ),
        };
        self.add_error(index, &format!("{reason}; {ACCEPT_HINT}"));
    }

    /// Records that table `index` lacks rows that table `cause` has lost. A join that looks those rows up is an error.
    fn record_missing_rows(&mut self, index: usize, cause: usize) {
        self.missing_rows.insert(index, cause);
        let Some(rows) = &self.parts[index].rows else { return };
        if let Some(reader) = store_users(&self.data.nodes, &rows.store).find(|n| *n > index) {
            self.add_missing_rows_error(reader, cause);
        }
    }

    /// Records that a source table is missing rows if the task has processed its input without storing it.
    fn check_source(&mut self, index: usize) {
        let nodes = &self.data.nodes;
        let has_all_rows = self.parts[index].rows.as_ref().is_some_and(|rows| {
            self.graph.context.marks.set(Mark::BackfillProgress, &rows.store, DONE);
            let mut stores = self.data.stores.iter().filter(|store| store.spec.name == rows.store);
            self.committed_progress_of(&rows.store, false).is_some()
                || self.replayed.contains(&rows.store)
                || stores.any(|store| store.source_changelog.is_some())
        });
        let topics = topics_read(nodes, ancestors(nodes, index));
        if !has_all_rows && time_read_from(self.graph, &topics) >= 0 {
            self.record_missing_rows(index, index);
        }
    }

    /// Returns the paths to a node from the tables that have rows. Sets `missing_cause` if a table is missing rows.
    fn paths_from_tables(&self, index: usize, missing_cause: &mut Option<usize>) -> Result<Vec<Path>, Failure> {
        let (mut paths, mut stores) = (Vec::new(), BTreeSet::new());
        for parent in self.data.nodes[index].parents.iter().copied() {
            *missing_cause = missing_cause.or(self.missing_rows.get(&parent).copied());
            match (&self.parts[parent].role, &self.parts[parent].rows) {
                (TableRole::Final, _) | (TableRole::Source, None) => {}
                (_, None) => paths.extend(self.paths_from_tables(parent, missing_cause)?),
                // The parts of a cogroup share their store.
                (_, Some(rows)) if !stores.insert(&rows.store) => {}
                (_, Some(rows)) => {
                    let has_rows = match self.stores_with_rows {
                        _ if self.planned_nodes.contains_key(&parent) => true,
                        Some(stores_with_rows) => stores_with_rows.contains(&rows.store),
                        None => (rows.scan)()(&self.graph.context, false)?,
                    };
                    paths.extend(has_rows.then(|| vec![parent]));
                }
            }
        }
        paths.iter_mut().for_each(|path| path.push(index));
        Ok(paths)
    }

    fn route(&self, path: &Path, forwards: bool) -> Route {
        let nodes = &self.data.nodes;
        let branching = path.iter().take(path.len() - usize::from(forwards));
        let others = branching.flat_map(|n| &nodes[*n].children).chain(self.targets.keys());
        let mut positions: BTreeMap<_, _> = others.map(|n| (*n, SwitchPosition::Closed)).into_map();
        positions.extend(path.iter().map(|n| (*n, SwitchPosition::OnPath)));
        let switch = |(n, position): (usize, SwitchPosition)| (self.graph.context.shared(&nodes[n].name), position);
        Route {
            table: path[0],
            switches: positions.into_iter().map(switch).collect(),
        }
    }

    fn plan_job(&mut self, index: usize, ids: &[String]) -> Result<Option<BackfillJob>, Failure> {
        let role = &self.parts[index].role;
        let is_new = matches!(role, TableRole::Consumer { id, is_new: true } if !self.has_rows_in(id));
        let marks = ids.iter().map(|id| self.committed_progress_of(id, is_new)).into_set();
        let Some(progress) = marks.first().copied().filter(|progress| *progress != Some(DONE)) else {
            return Ok(None);
        };
        let mut missing_cause = None;
        let paths = self.paths_from_tables(index, &mut missing_cause)?;
        match missing_cause {
            Some(cause) if *role == TableRole::Derived => self.record_missing_rows(index, cause),
            Some(cause) => self.add_missing_rows_error(index, cause),
            None => {}
        }
        if paths.is_empty() {
            return Ok(None);
        }
        if marks.len() > 1 {
            let reason = "it shares its repartition topic with an existing aggregation, which would count them twice";
            self.add_error(
                index,
                &format!("{reason}; give it a `group_by` of its own; {ACCEPT_HINT}"),
            );
            return Ok(None);
        }
        if *role == TableRole::Other && !self.is_exactly_once {
            self.add_error(
                index,
                "under at-least-once processing a failure would add rows twice; run this version with \
                ProcessingGuarantee::ExactlyOnce until it has caught up, and then switch back",
            );
        }
        // The progress is twice the number of rows sent, plus 1 if the operator forwards its results. A filter or map
        // that only gained a store has forwarded these rows before, so it starts at 0 unless it follows a new operator.
        let follows_new = paths.iter().flatten().any(|n| self.planned_nodes.get(n) == Some(&true));
        let progress = progress.unwrap_or(i64::from(*role != TableRole::Derived || follows_new));
        self.planned_nodes.insert(index, progress % 2 == 1);
        Ok(Some(BackfillJob {
            ids: ids.to_vec(),
            progress,
            routes: paths.iter().map(|path| self.route(path, progress % 2 == 1)).collect(),
            scanned_rows: 0,
            cursor: None,
            repeats_rows: false,
        }))
    }

    /// Plans to fill a new store of emitted results, without output. That assumes that the functions are unchanged.
    fn plan_emitted(&mut self, index: usize) -> Result<(), Failure> {
        let (part, marks) = (&self.parts[index], &self.graph.context.marks);
        let Some((id, store)) = emitted_id(self.parts, index).zip(part.emitted.as_ref()) else {
            return Ok(());
        };
        marks.set(Mark::BackfillProgress, &id, DONE);
        let is_new = self.committed_progress.is_empty() && !self.has_rows_in(store) && self.is_empty(store);
        let progress = self.committed_progress_of(&id, is_new).unwrap_or(0);
        if progress == DONE {
            return Ok(());
        }
        let mut missing_cause = None;
        let paths = self.paths_from_tables(index, &mut missing_cause)?;
        // For a key that its store lacks, an operator still has the old value of the update.
        if let Some(cause) = missing_cause.filter(|_| !part.emits_keys_only) {
            self.add_missing_rows_error(index, cause);
        }
        if paths.is_empty() {
            return Ok(());
        }
        let mut aggregations = self.data.nodes[index]
            .children
            .iter()
            .flat_map(|sink| aggregation_stores(self.data, *sink));
        let repeats_rows = part.role != TableRole::Grouping
            || aggregations.any(|id| self.committed_progress_of(&id, false) == Some(DONE));
        marks.set(Mark::BackfillProgress, &id, progress);
        self.planned_nodes.insert(index, false);
        self.graph.backfill.jobs.borrow_mut().push_back(BackfillJob {
            ids: vec![id],
            progress,
            routes: paths.iter().map(|path| self.route(path, false)).collect(),
            scanned_rows: 0,
            cursor: None,
            repeats_rows,
        });
        Ok(())
    }

    fn is_empty(&self, store: &str) -> bool {
        let state = self.graph.context.state();
        state
            .key_value(store)
            .is_none_or(|rows| rows.range(None, None, false).next().is_none())
            && state.window(store).is_none_or(|rows| rows.all(false).next().is_none())
    }
}

/// Plans the back-fill of a task that was just opened. Returns an error for each operator that could miss rows or
/// count them twice. `replayed` lists the new stores that were restored from their source topics.
pub fn plan_backfill(
    topology: &Topology,
    graph: &TaskGraph,
    replayed: &[Arc<str>],
    is_exactly_once: bool,
) -> Result<Vec<ProcessError>, Failure> {
    plan_backfill_with(topology, graph, replayed, None, is_exactly_once).map(|plan| plan.obstacles)
}

pub(super) fn plan_backfill_with(
    topology: &Topology,
    graph: &TaskGraph,
    replayed: &[Arc<str>],
    stores_with_rows: Option<&BTreeSet<Arc<str>>>,
    is_exactly_once: bool,
) -> Result<BackfillPlan, Failure> {
    let (parts, marks) = (&graph.backfill.parts[..], &graph.context.marks);
    let mut planner = Planner {
        data: &topology.inner,
        graph,
        parts,
        replayed,
        stores_with_rows,
        is_exactly_once,
        committed_progress: marks.take(Mark::BackfillProgress),
        targets: targets(&topology.inner, parts),
        planned_nodes: BTreeMap::new(),
        missing_rows: BTreeMap::new(),
        errors: Vec::new(),
    };
    for (index, part) in parts.iter().enumerate() {
        match &part.role {
            TableRole::Source => planner.check_source(index),
            TableRole::Holding { buffer, is_empty } if !is_empty || planner.has_rows_in(buffer) => {
                planner.record_missing_rows(index, index)
            }
            _ => {}
        }
        planner.plan_emitted(index)?;
        let Some(ids) = planner.targets.get(&index).cloned() else {
            continue;
        };
        let job = planner.plan_job(index, &ids)?;
        let progress = job.as_ref().map_or(DONE, |job| job.progress);
        ids.iter()
            .for_each(|id| marks.set(Mark::BackfillProgress, id, progress));
        graph.backfill.jobs.borrow_mut().extend(job);
    }
    // A task with tables needs at least one mark, or an operator that is added later would count as back-filled.
    // An aggregation that emits only final results does not count as a table. Its results are never back-filled,
    // and it saves how far it has emitted in the offset metadata, which leaves no room for a mark.
    let is_table = |part: &TablePart| match part.role {
        TableRole::Source => true,
        TableRole::Final => false,
        _ => part.rows.is_some(),
    };
    if !marks.has(Mark::BackfillProgress) && parts.iter().any(is_table) {
        marks.set(Mark::BackfillProgress, "", DONE);
    }
    Ok(BackfillPlan {
        operator: planner.planned_nodes.keys().next().map(|n| planner.name(*n)),
        obstacles: planner.errors,
    })
}
