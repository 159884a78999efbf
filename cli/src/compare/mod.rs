//! The `compare` command, which matches the withheld results of a follower with the output of the live version.
//!
//! Both keep running, and either can be ahead. The command therefore reads both sides, waits until each version has done the
//! work of the other, and reads what they have written meanwhile. That *tail* only supplies counterparts.
mod range;
mod report;
mod sides;
mod spool;

use std::time::Duration;

use clap::Args;
use millstream::{StreamsConfig, cluster::Cluster, internal::versions::Service};
use serde_json::{Value, json};

use self::{report::Report, sides::Sides};
use crate::{
    escape::escape,
    failure::{Exit, Failure, Result},
    moment::{format_time, parse_time_ms},
    read::{self, decode::Decoder},
    terminal::Terminal,
    versions::service,
};

#[derive(Args)]
pub(crate) struct Compare {
    /// The application ID of the live version.
    live: String,
    /// The application ID of its follower.
    follower: String,
    /// Only this output topic; may be repeated.
    #[arg(long)]
    topic: Vec<String>,
    /// Compare only the last value of each key in this topic, as for a compacted one; may be repeated.
    #[arg(long, value_name = "TOPIC")]
    table: Vec<String>,
    /// Only results at or after this time: 2026-01-31T12:00:00Z, or 2h for the last two hours.
    #[arg(long, value_name = "TIME", value_parser = parse_time_ms)]
    since: Option<i64>,
    /// How many differing results of each topic to print, with their keys and values.
    #[arg(long, value_name = "COUNT", default_value_t = 3)]
    examples: u16,
    /// How long to wait for the version that is behind.
    #[arg(long, value_name = "SECONDS", default_value_t = 30)]
    timeout: u32,
    /// The schema registry [default: schema.registry.url of the settings].
    #[arg(long, value_name = "URL")]
    registry: Option<String>,
}

fn refused(message: &str) -> Failure {
    Failure::new(Exit::Refused, escape(message))
}

impl Compare {
    pub(crate) fn run(
        &self,
        cluster: &dyn Cluster,
        config: &StreamsConfig,
        terminal: &mut Terminal<'_>,
    ) -> Result<Exit> {
        let registry = read::registry(self.registry.as_deref(), config)?;
        let (service, until) = (self.roles(cluster)?, crate::moment::now_ms());
        let mut sides = Sides::open(cluster, self, &service)?;
        sides.read(terminal, false)?;
        let timeout = Duration::from_secs(self.timeout.into());
        range::await_both(cluster, &service, [self.live.as_str(), self.follower.as_str()], timeout)?;
        sides.read(terminal, true)?;
        if self.roles(cluster)?.versions[&self.live].role_since != service.versions[&self.live].role_since {
            return Err(refused("the roles have changed meanwhile; repeat the command"));
        }
        let outputs = &service.versions[&self.follower].program.outputs;
        let mut skipped = Vec::<String>::new();
        let mut reports = Vec::new();
        for (topic, output) in std::mem::take(&mut sides.outputs) {
            if outputs.get(&topic) == Some(&false) && !self.topic.contains(&topic) {
                terminal.line(&format!(
                    "{} is not compared: the follower skips an async call before it",
                    escape(&topic)
                ))?;
                skipped.push(topic);
                continue;
            }
            let decoder = Decoder::new(&topic, registry.clone());
            let mut report = Report::new(&topic, output.is_table, output.since, self.examples.into());
            output
                .spool
                .groups(output.is_table, &mut |group| report.add(group, &decoder))?;
            reports.push(report);
        }
        for source in &service.versions[&self.live].program.sources {
            sides.name_requests(source, &Decoder::new(source, registry.clone()), &mut reports, terminal)?;
        }
        let heading = format!("results that were written until {}\n", format_time(until));
        terminal.print(
            || reports.iter().fold(heading, |text, report| text + &report.text()),
            || json!({"until": until, "skipped": skipped, "topics": reports.iter().map(Report::json).collect::<Value>()}),
        )?;
        if reports.iter().any(Report::differs) {
            return Ok(Exit::StateLost);
        }
        if let Some(topic) = reports.iter().find_map(Report::uncompared_table) {
            return Err(refused(&format!(
                "no row of {topic} was compared, because all changed meanwhile; repeat the command, or select other topics with --topic"
            )));
        }
        match reports.iter().any(|report| report.equal > 0) {
            true => Ok(Exit::Done),
            false => Err(refused(
                "nothing was compared: the range has no results; wait for input, or check --topic and --since",
            )),
        }
    }

    /// Reads the service, and fails unless the versions have the stated roles.
    fn roles(&self, cluster: &dyn Cluster) -> Result<Service> {
        let (live, follower, service) = (&self.live, &self.follower, service(cluster, &self.follower)?);
        let version = &service.versions[follower];
        let obstacle = if service.live != *live {
            format!("the live version is {}, not {live}; name it first", service.live)
        } else if version.retired.is_some() || version.follows.as_ref().is_none_or(|follows| follows.version != *live) {
            format!("{follower} does not follow {live}; see `millstream describe {follower}`")
        } else if service.switch.is_some() {
            "a promotion is in progress; wait for its end".to_owned()
        } else {
            return Ok(service);
        };
        Err(refused(&obstacle))
    }
}
