//! Merges the inputs into rounds, and takes each round through the lanes. A *round* is a run of consecutive input rows
//! that is processed completely before the next one starts. A *lane* is a set of inputs of one sub-topology that are
//! processed together. Rows are ordered by their *stamp*, which sorts by event time first.
//!
//! A round runs in *steps*. Each step runs a group of independent lanes in parallel. The output of a step is delivered
//! only after the step has ended, and in task order, so thread timing cannot affect a result.
use std::{sync::Arc, thread::Scope};

use super::{
    globals::Globals,
    outbox::{Batch, Outbox},
    overtaking::RoundKeys,
    paging::{Paging, RoundSize},
    plan::{Plan, Reader},
    resources::Resources,
    sink::Sink,
    spool::{MergedRuns, Run},
    threads::{ReaderThread, WorkerThread, WriterThread},
    worker::{EndStep, Failure, Job, TaskStatus, Worker},
};
use crate::{
    dsl::{engine::DroppedRecords, internal::Stamp},
    error::Result,
    task::order::replay::Round,
};

/// The result of a replay after all rows have been written.
pub(super) struct Outcome {
    /// The outputs, which are flushed but not committed.
    pub(super) sinks: Vec<Box<dyn Sink>>,
    pub(super) dropped: DroppedRecords,
    pub(super) left_out: u64,
}

pub(super) struct Rounds<'scope> {
    resources: &'scope Resources,
    plan: &'scope Plan,
    /// The inputs, in the order that breaks ties.
    readers: Vec<ReaderThread<'scope>>,
    /// The outputs, each with its rows of the current round.
    writers: Vec<(WriterThread<'scope>, Vec<Run>)>,
    /// The calling thread also runs tasks, with this worker. A single-threaded replay thus needs no job channel.
    worker: Worker<'scope>,
    workers: Vec<WorkerThread<'scope>>,
    globals: Option<Globals<'scope>>,
    /// The batches that have not been processed yet, indexed by lane and then by partition.
    inboxes: Vec<Vec<Vec<Batch>>>,
    waiting_batches: usize,
    statuses: Vec<TaskStatus>,
    rows: Outbox,
    round_rows: usize,
    paging: Paging,
    size: RoundSize,
    /// What every task does in the current round, while pending timers are fired.
    end_step: Option<EndStep>,
}

impl<'scope> Rounds<'scope> {
    pub(super) fn start(
        scope: &'scope Scope<'scope, '_>,
        resources: &'scope Resources,
        (mut readers, writers): (Vec<ReaderThread<'scope>>, Vec<WriterThread<'scope>>),
        (threads, round_rows): (usize, usize),
    ) -> Result<Self> {
        let plan = &*resources.plan;
        readers.sort_by_key(|reader| reader.topic);
        readers.iter_mut().try_for_each(ReaderThread::advance)?;
        let first = readers.iter().filter_map(|reader| Some(reader.head()?.stamp())).min();
        let globals = Globals::open(resources, first.map_or(0, Stamp::time))?;
        let reader = globals.as_ref().map(Globals::reader).transpose()?;
        let width = |step: &Vec<usize>| step.iter().map(|lane| plan.lanes[*lane].tasks.len()).sum();
        let (threads, round_rows) = match plan.has_cycle {
            true => (1, 1),
            false => (threads.min(plan.steps.iter().map(width).max().unwrap_or(1)), round_rows),
        };
        let spawn = |index| WorkerThread::spawn(scope, resources, reader.clone(), (index, threads));
        let unopened = TaskStatus {
            due: i64::MIN,
            open_stage: u32::MAX,
            stages: 0,
            pending_until: None,
            dropped: DroppedRecords::default(),
            left_out: 0,
            reloaded_rows: 0,
        };
        let inboxes = plan
            .lanes
            .iter()
            .map(|lane| lane.tasks.clone().map(|_| Vec::new()).collect());
        Ok(Self {
            resources,
            plan,
            readers,
            writers: writers.into_iter().map(|writer| (writer, Vec::new())).collect(),
            workers: (1..threads).map(spawn).collect::<Result<_>>()?,
            worker: Worker::new(resources, reader, threads),
            globals,
            inboxes: inboxes.collect(),
            waiting_batches: 0,
            statuses: vec![unopened; plan.tasks.len()],
            rows: Outbox::default(),
            round_rows,
            paging: Paging::new(resources.memory_bytes),
            size: RoundSize { rows: 0, bytes: 0 },
            end_step: None,
        })
    }

    pub(super) fn run(mut self, fires_timers: bool, closes_windows: bool) -> std::result::Result<Outcome, Failure> {
        let mut limit = loop {
            let (round, sole_row) = self.read_round()?;
            let limit = round.limit;
            self.process_with_stops(round, sole_row)?;
            if self.next_row().is_none() {
                break limit;
            }
            // Long rounds help only if a thread has several tasks, which can take turns with its row cache.
            if self.resources.is_on_disk && self.resources.databases > self.workers.len() + 1 {
                let reads = self.statuses.iter().map(|status| status.reloaded_rows).sum();
                self.paging.after_round(self.size, reads);
            }
        };
        if fires_timers {
            limit = self.fire_timers(limit, closes_windows)?;
        }
        // Close the windows one stage at a time. An operator's stage is the number of topics upstream of it, and the
        // results of one stage are input to the next.
        while let Some(stage) = self.statuses.iter().map(|status| status.open_stage).min()
            && stage < u32::MAX
            && closes_windows
        {
            let (times, finished) = (Vec::new(), stage + 1);
            self.process(&Arc::new(Round { limit, times, finished }))?;
        }
        Ok(self.close()?)
    }

    fn process_with_stops(&mut self, round: Round, sole_row: Option<Stamp>) -> std::result::Result<(), Failure> {
        let mut stop = match sole_row {
            None => self.next_stop(&round)?,
            row => row,
        };
        // The results of a row or of due work must return before time advances, or they could be late.
        while let Some(limit) = stop {
            let (times, finished) = (round.times.clone(), 0);
            self.process(&Arc::new(Round { limit, times, finished }))?;
            stop = self.next_stop(&round)?.filter(|next| *next > limit);
        }
        self.process(&Arc::new(round))
    }

    /// Advances the clock from `limit` until the pending timers have fired, and returns the new limit.
    fn fire_timers(&mut self, mut limit: Stamp, with_results: bool) -> std::result::Result<Stamp, Failure> {
        let round = |limit| Round {
            limit,
            ..Round::default()
        };
        for _ in 0..self.plan.topology.plan().timer_passes() {
            self.end_step = Some(EndStep::FindPending { with_results });
            self.process(&Arc::new(round(limit)))?;
            self.end_step = None;
            let Some(time) = self.statuses.iter().filter_map(|status| status.pending_until).max() else {
                break;
            };
            limit = limit.max(Stamp::after(time));
            self.process_with_stops(round(limit), None)?;
            for stages in 1..=self.statuses.iter().map(|status| status.stages).max().unwrap_or(0) {
                self.end_step = Some(EndStep::Advance { stages, time });
                self.process(&Arc::new(round(limit)))?;
            }
            self.end_step = None;
        }
        Ok(limit)
    }

    /// In a topology with a cycle, returns the stamp of the earliest time-driven work before the end of the round.
    fn next_stop(&self, round: &Round) -> Result<Option<Stamp>> {
        if !self.plan.has_cycle {
            return Ok(None);
        }
        // Upstream lanes come first, so that no clock passes work whose results it has yet to receive.
        let mut earliest = round.limit;
        for &lane in self.plan.steps.iter().flatten() {
            for index in self.plan.lanes[lane].tasks.clone() {
                if self.statuses[index].due <= earliest.time()
                    && let Some(task) = self.worker.task(index)
                {
                    earliest = task.next_work(lane, round, earliest)?;
                }
            }
        }
        Ok((earliest < round.limit).then_some(earliest))
    }

    /// Finds the input whose next row has the lowest stamp. Returns (stamp, index in `readers`, whether the row is for
    /// a global store). A row for a global store precedes all other rows with the same time.
    #[inline]
    fn next_row(&self) -> Option<(Stamp, usize, bool)> {
        let is_global = |index: usize| {
            let topic = &self.plan.topics[self.readers[index].topic];
            matches!(topic.reader, Some((Reader::Global, _)))
        };
        let (mut lowest, mut first) = (Stamp::MAX, None);
        for (index, reader) in self.readers.iter().enumerate() {
            let stamp = match reader.head() {
                Some(row) if is_global(index) => Stamp::after(row.stamp().time() - 1),
                Some(row) => row.stamp(),
                None => continue,
            };
            if first.is_none() || stamp < lowest {
                (lowest, first) = (stamp, Some(index));
            }
        }
        first.map(|index| (lowest, index, is_global(index)))
    }

    /// Reads the rows of the next round. Rows for global stores are applied immediately, but only at the start of a
    /// round. Such a row with a later time ends the round. Also returns the stamp of a row that needs its own round.
    fn read_round(&mut self) -> Result<(Round, Option<Stamp>)> {
        let (mut times, mut rows, mut bytes) = (Vec::new(), 0, 0);
        let (mut keys, mut sole_row) = (RoundKeys::default(), None);
        let limit = loop {
            let Some((stamp, index, is_global)) = self.next_row() else {
                break Stamp::after(times.last().copied().unwrap_or(-1));
            };
            // With a cycle, the work that is due between a global row and this row needs its own stops.
            let must_be_first = self.plan.has_cycle && !is_global && !times.is_empty();
            if times.last() != Some(&stamp.time()) {
                times.push(stamp.time());
            }
            let is_full = rows >= self.round_rows || RoundSize { rows, bytes }.reaches(self.paging.limit());
            if is_full || must_be_first || (is_global && times.len() > 1) {
                break stamp;
            }
            let reader = &mut self.readers[index];
            match (reader.head(), &mut self.globals) {
                (Some(row), Some(globals)) if is_global => globals.apply(reader.topic, row)?,
                (Some(row), _) if !keys.admit(row, self.plan.topics[reader.topic].round_sharing, rows) => break stamp,
                (Some(row), _) => {
                    let buffer = self
                        .rows
                        .buffer(reader.topic, Some(row.partition()), &self.resources.spool)?;
                    buffer.extend_from_slice(row.bytes());
                    (rows, bytes) = (rows + 1, bytes + row.bytes().len());
                    if self.plan.has_cycle || keys.is_closed {
                        sole_row = Some(stamp);
                    }
                }
                (None, _) => {}
            }
            reader.advance()?;
        };
        self.size = RoundSize { rows, bytes };
        let batches = self.rows.take();
        self.deliver(batches)?;
        let finished = 0;
        Ok((Round { limit, times, finished }, sole_row))
    }

    fn process(&mut self, round: &Arc<Round>) -> std::result::Result<(), Failure> {
        let plan = self.plan;
        plan.steps.iter().try_for_each(|lanes| self.step(round, lanes, true))?;
        // Process the records that have come back through a cycle.
        while self.waiting_batches > 0 {
            plan.steps.iter().try_for_each(|lanes| self.step(round, lanes, false))?;
        }
        if let Some(dead_letters) = self
            .globals
            .as_ref()
            .map(|globals| globals.collector.outbox.borrow_mut().take())
        {
            self.deliver(dead_letters)?;
        }
        for (writer, runs) in self.writers.iter_mut().filter(|(_, runs)| !runs.is_empty()) {
            let mut merged = MergedRuns::new(runs.drain(..))?;
            while let Some(row) = merged.next_row()? {
                writer.write(row)?;
            }
        }
        Ok(())
    }

    /// Runs each task of these lanes that has input. The first pass also runs tasks that may have time-driven work.
    fn step(&mut self, round: &Arc<Round>, lanes: &[usize], is_first_pass: bool) -> std::result::Result<(), Failure> {
        let (threads, until) = (self.workers.len() + 1, round.limit.time());
        let is_long = self.paging.is_long(self.size) || self.resources.always_evicts;
        let mut jobs: Vec<Vec<Job>> = Vec::new();
        for &lane in lanes {
            for (task, inbox) in self.plan.lanes[lane].tasks.clone().zip(&mut self.inboxes[lane]) {
                let is_due = round.finished > 0 || self.end_step.is_some() || self.statuses[task].due <= until;
                if !inbox.is_empty() || (is_due && is_first_pass) {
                    let batches = std::mem::take(inbox);
                    self.waiting_batches -= batches.len();
                    jobs.resize_with(threads, Vec::new);
                    jobs[task % threads].push(Job {
                        task,
                        lane,
                        batches,
                        is_long,
                        end_step: self.end_step,
                    });
                }
            }
        }
        let Some(own) = jobs.pop() else { return Ok(()) };
        self.globals.iter_mut().try_for_each(Globals::publish)?;
        let mut busy = Vec::new();
        for (worker, jobs) in self.workers.iter_mut().zip(jobs).filter(|(_, jobs)| !jobs.is_empty()) {
            worker.start(round, jobs)?;
            busy.push(worker);
        }
        let mut done = self.worker.run(round, own);
        for worker in busy {
            done.extend(worker.wait()?);
        }
        done.sort_by_key(|(task, _)| *task);
        for (task, outcome) in done {
            let (status, batches) = outcome?;
            self.statuses[task] = status;
            self.deliver(batches)?;
        }
        Ok(())
    }

    fn deliver(&mut self, batches: Vec<Batch>) -> Result<()> {
        for batch in batches {
            let topic = &self.plan.topics[batch.topic];
            match (batch.partition, &topic.reader, &mut self.globals) {
                (Some(partition), Some((Reader::Lane(lane), _)), _) => {
                    self.inboxes[*lane][partition as usize].push(batch);
                    self.waiting_batches += 1;
                }
                (Some(_), _, Some(globals)) => batch.rows.for_each(|row| globals.apply(batch.topic, row))?,
                _ => {
                    if let Some(output) = topic.output {
                        self.writers[output].1.push(batch.rows);
                    }
                }
            }
        }
        Ok(())
    }

    fn close(mut self) -> Result<Outcome> {
        let (mut dropped, mut left_out) = (DroppedRecords::default(), 0);
        for status in &self.statuses {
            dropped.add(&status.dropped);
            left_out += status.left_out;
        }
        if let Some(globals) = &self.globals {
            dropped.add(&globals.graph.dropped_by_reason());
            left_out += globals.collector.left_out.get();
            globals.close()?;
        }
        self.worker.close()?;
        self.workers.into_iter().try_for_each(WorkerThread::close)?;
        let sinks = self.writers.into_iter().map(|(writer, _)| writer.finish());
        Ok(Outcome {
            sinks: sinks.collect::<Result<_>>()?,
            dropped,
            left_out,
        })
    }
}
