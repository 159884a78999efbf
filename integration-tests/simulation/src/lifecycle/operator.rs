//! The script of a lifecycle simulation. It causes events such as a truncation or a reset. When an instance stops with
//! an error, the script does what the error message advises.

use std::ops::Range;
use std::time::Duration;

use millstream::cluster::memory::MemoryCluster;
use millstream::cluster::{Cluster, GroupAdmin};
use millstream::internal::Stage;
use millstream::prelude::Topology;
use millstream::{Error, ErrorKind};

use super::model::{KEYS, Model};
use super::queries::QueryChecker;
use super::{
    APPLICATION, Check, DEPLOYED, EXPIRED, OFFSETS_SET, RECREATED, RESET, RESULT_CHECKED, SOURCES, SeedRng, Setup,
    TRUNCATED, pick,
};

const NO_WAIT: Duration = Duration::ZERO;
/// The metadata of the offsets that a reset and a first start commit.
const WITHOUT_TOPIC_ID: [&str; 2] = ["", "Av//////////"];
/// Bounds every wait to about four simulated minutes.
const MAX_TICKS: u64 = 1_000;
/// An instance that has not closed after this many calls of `tick` is killed.
const GRACE_TICKS: u64 = 40;

/// The person who operates the application, not an operator of the topology.
pub(super) struct Operator<'s, 'a> {
    stage: &'s mut Stage<'a>,
    cluster: MemoryCluster,
    groups: Box<dyn GroupAdmin>,
    setup: Setup,
    /// The two versions of the topology. Instances are started with the first.
    versions: [Topology; 2],
    draw: SeedRng,
    model: Model,
    queries: QueryChecker,
    offsets_lost: bool,
}

impl<'s, 'a> Operator<'s, 'a> {
    pub(super) fn new(stage: &'s mut Stage<'a>, setup: Setup, versions: [Topology; 2], draw: SeedRng) -> Check<Self> {
        let cluster = stage.cluster().clone();
        Ok(Self {
            groups: cluster.group_admin("operator")?,
            model: Model::new(&cluster, setup.partitions)?,
            queries: QueryChecker::new(setup.instances),
            stage,
            cluster,
            setup,
            versions,
            draw,
            offsets_lost: false,
        })
    }

    pub(super) fn run(mut self) -> Check {
        let events = [
            Self::truncate,
            Self::recreate,
            Self::expire_offsets,
            Self::reset,
            Self::deploy,
        ];
        self.write(20)?;
        for _ in 0..=self.draw.next_below(2) {
            self.serve_traffic()?;
            pick(&mut self.draw, &events)(&mut self)?;
        }
        self.serve_traffic()?;
        self.stage.end_faults();
        self.catch_up()?;
        // A wrongly restored row becomes visible only when it is updated, so write one more record for every key.
        for (source, number) in SOURCES.into_iter().flat_map(|s| (0..KEYS).map(move |n| (s, n))) {
            self.model.write(source, number)?;
        }
        self.catch_up()
    }

    fn truncate(&mut self) -> Check {
        self.while_running_or_stopped(|this| {
            let partitions = this.model.partitions();
            let partition = &partitions[this.draw.next_below(partitions.len() as u64) as usize];
            let end = this.model.truncate(partition, 1 + this.draw.next_below(6) as usize);
            this.cluster.truncate(&partition.topic, partition.partition, end)?;
            this.stage.record(TRUNCATED, || format!("{partition:?} at {end}"));
            Ok(())
        })
    }

    fn recreate(&mut self) -> Check {
        self.while_running_or_stopped(|this| {
            let topic = pick(&mut this.draw, &SOURCES);
            this.delete_topics(|name| name == topic)?;
            let mut partitions = this.model.delete(topic);
            // Brokers delete a topic's committed offsets with the topic, but the application may commit them again.
            if this.draw.next_below(2) == 0 {
                let committed = this.cluster.committed_offsets(APPLICATION);
                partitions.retain(|p| {
                    committed
                        .iter()
                        .any(|o| o.partition == *p && WITHOUT_TOPIC_ID.contains(&&*o.metadata))
                });
            }
            this.cluster.expire_offsets(APPLICATION, &partitions);
            this.stage.record(RECREATED, || topic.to_owned());
            for _ in 0..pick(&mut this.draw, &[0, 2, 30]) {
                this.tick()?;
            }
            Ok(this.cluster.create_topic(topic, this.setup.partitions, &[])?)
        })
    }

    /// Causes an event, sometimes while all instances are stopped. In that case, new records may extend the log past
    /// its old end before any instance fetches again.
    fn while_running_or_stopped(&mut self, event: impl FnOnce(&mut Self) -> Check) -> Check {
        let stopped = self.draw.next_below(3) == 0;
        if stopped {
            self.stop_all()?;
        }
        event(self)?;
        let backlog = pick(&mut self.draw, &[0, 60]);
        self.write(backlog)?;
        if stopped {
            self.start_all();
        }
        Ok(())
    }

    /// Expires some committed offsets. Brokers do that only while the group is empty.
    fn expire_offsets(&mut self) -> Check {
        self.stop_all()?;
        let mut partitions = self.model.partitions();
        partitions.retain(|partition| !self.model.resembles_first_start(partition) && self.draw.next_below(2) == 0);
        self.cluster.expire_offsets(APPLICATION, &partitions);
        self.stage.record(EXPIRED, || format!("{partitions:?}"));
        self.start_all();
        Ok(())
    }

    /// Resets the application like `millstream reset`. The last instance keeps its stale state directory, and restarts
    /// once the new changelogs have grown.
    fn reset(&mut self) -> Check {
        self.stop_all()?;
        self.groups.delete(APPLICATION, NO_WAIT)?;
        self.groups.delete(&format!("{APPLICATION}-topology-change"), NO_WAIT)?;
        self.delete_topics(|name| name.ends_with("-changelog"))?;
        self.model.reset(self.draw.next_below(2) == 0);
        self.queries = QueryChecker::new(self.setup.instances);
        self.commit_positions(RESET)?;
        let stale = self.setup.instances - 1;
        for instance in 0..stale {
            self.stage.delete_state(instance);
            self.stage.start(instance, &self.versions[0]);
        }
        self.write(60)?;
        self.serve_traffic()?;
        self.stage.start(stale, &self.versions[0]);
        Ok(())
    }

    fn deploy(&mut self) -> Check {
        self.versions.reverse();
        self.stage.record(DEPLOYED, String::new);
        for instance in self.instances() {
            self.stop(instance..instance + 1)?;
            self.stage.start(instance, &self.versions[0]);
            self.serve_traffic()?;
        }
        Ok(())
    }

    fn catch_up(&mut self) -> Check {
        self.tick_until(|this| {
            if this.offsets_lost {
                this.stop_all()?;
                this.commit_positions(OFFSETS_SET)?;
                this.start_all();
            }
            let down = this.instances().find(|instance| !this.stage.is_running(*instance));
            let down = down.map(|instance| format!("instance {instance} is not running"));
            match down.or_else(|| this.model.describe_unprocessed_record()) {
                None => this.queries.describe_unreachable_row(this.stage, &this.model),
                pending => Ok(pending),
            }
        })
    }

    fn commit_positions(&mut self, event: &'static str) -> Check {
        let positions = self.model.positions();
        self.stage.record(event, || format!("{positions:?}"));
        self.offsets_lost = false;
        Ok(self.groups.commit(APPLICATION, &positions, NO_WAIT)?)
    }

    fn serve_traffic(&mut self) -> Check {
        for _ in 0..self.draw.next_below(50) {
            let records = self.draw.next_below(4);
            self.write(records)?;
            self.tick()?;
        }
        Ok(())
    }

    fn write(&mut self, records: u64) -> Check {
        (0..records).try_for_each(|_| {
            self.model
                .write(pick(&mut self.draw, &SOURCES), self.draw.next_below(KEYS))
        })
    }

    /// Lets a little time pass, then checks new results and runs queries.
    fn tick(&mut self) -> Check {
        let time = Duration::from_millis(pick(&mut self.draw, &[3, 30, 300, 700]));
        for (instance, error) in self.stage.advance(time)? {
            self.handle_stop_error(instance, &error)?;
        }
        for result in self.model.read_results()? {
            self.stage.record(RESULT_CHECKED, || format!("{result:?}"));
        }
        let (source, number) = (pick(&mut self.draw, &SOURCES), self.draw.next_below(KEYS));
        self.queries.check(self.stage, &self.model, source, number)
    }

    /// Handles the error with which an instance has stopped. Fails unless an earlier event of the script explains it.
    fn handle_stop_error(&mut self, instance: usize, error: &Error) -> Check {
        let after = |event| self.stage.has_happened(event);
        match error.kind() {
            ErrorKind::OffsetsLost if after(EXPIRED) || after(TRUNCATED) || after(RECREATED) => {
                self.offsets_lost = true
            }
            ErrorKind::ChangelogLost if after(RESET) => {
                self.stage
                    .record("operator deleted a stale state directory", String::new);
                self.stage.delete_state(instance);
            }
            ErrorKind::MissingSourceTopic if after(RECREATED) => {}
            // A topology change replaces the group. A member that rejoins at that moment finds no committed offsets,
            // and must restore the offsets when it next starts.
            ErrorKind::TopologyChanged | ErrorKind::OffsetsLost if after(DEPLOYED) => {}
            kind => return Err(format!("instance {instance} stopped with {kind:?}: {error}").into()),
        }
        Ok(())
    }

    /// Calls `tick` until `pending` returns `None`. Otherwise `pending` returns the text for a timeout error.
    fn tick_until(&mut self, mut pending: impl FnMut(&mut Self) -> Check<Option<String>>) -> Check {
        for _ in 0..MAX_TICKS {
            self.tick()?;
            if pending(self)?.is_none() {
                return Ok(());
            }
        }
        pending(self)?.map_or(Ok(()), |what| Err(format!("timed out: {what}").into()))
    }

    fn stop(&mut self, instances: Range<usize>) -> Check {
        for instance in instances.clone() {
            self.stage.stop(instance, self.draw.next_below(4) == 0);
        }
        for _ in 0..GRACE_TICKS {
            if instances.clone().all(|instance| self.stage.is_down(instance)) {
                break;
            }
            self.tick()?;
        }
        instances.for_each(|instance| self.stage.stop(instance, true));
        Ok(())
    }

    fn stop_all(&mut self) -> Check {
        self.stop(self.instances())?;
        self.tick_until(|this| {
            let group = this.groups.members(APPLICATION, NO_WAIT)?;
            let is_quiet = group.is_none_or(|group| group.members.is_empty())
                && this.cluster.open_transactions().is_empty()
                && this.stage.is_network_idle();
            Ok((!is_quiet).then(|| "the group still has members or transactions".to_owned()))
        })
    }

    fn start_all(&mut self) {
        for instance in self.instances() {
            self.stage.start(instance, &self.versions[0]);
        }
    }

    fn delete_topics(&self, chosen: impl Fn(&String) -> bool) -> Check {
        let topics: Vec<String> = self.cluster.topics().into_iter().filter(chosen).collect();
        Ok(self.cluster.admin("operator")?.delete_topics(&topics, NO_WAIT)?)
    }

    fn instances(&self) -> Range<usize> {
        0..self.setup.instances
    }
}
