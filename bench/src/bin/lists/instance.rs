//! The instance that is killed, as a child process.
use std::path::{Path, PathBuf};

use clap::Args;
use millstream::{http::HttpService, prelude::*};
use millstream_bench::process::Process;
use millstream_test_broker::free_ports;

use crate::NAME;

/// The arguments of the child process.
#[derive(Args)]
pub(crate) struct Settings {
    pub(crate) bootstrap: String,
    pub(crate) name: String,
    pub(crate) port: u16,
    pub(crate) state: PathBuf,
}

impl Settings {
    pub(crate) fn app(&self) -> KafkaStreamsBuilder {
        KafkaStreams::builder(NAME)
            .group_protocol(GroupProtocol::Streams)
            .bootstrap_servers(self.bootstrap.clone())
            .instance_name(self.name.clone())
            .standby_replicas(1)
            .state_dir(self.state.clone())
            .application_server("127.0.0.1", self.port)
    }
}

#[tokio::main]
pub(crate) async fn serve(settings: &Settings) -> Result<(), BoxError> {
    millstream_bench::exit_with_parent();
    let (builder, app) = (StreamsBuilder::exact(), settings.app());
    drop(millstream_bench::recommendations::neighbours(&builder, NAME));
    tokio::spawn(HttpService::new(app.handle()).serve(settings.port));
    Ok(app.run(builder.build()?, CloseOptions::default()).await?)
}

pub(crate) fn start(bootstrap: &str, state: &Path) -> Result<Process, BoxError> {
    let port = free_ports(1)?[0].to_string();
    Process::start([bootstrap, "pod-1", &port, &state.display().to_string()])
}
