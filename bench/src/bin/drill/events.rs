//! The events of the drill. Each ends with three instances and three brokers.
use std::thread::sleep;

use clap::ValueEnum;
use millstream::prelude::*;
use millstream_test_broker::Signal;

use crate::{brokers::Brokers, instances::Instances};

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum Event {
    Quiet,
    AddAndRemove,
    RestartInstances,
    RestartBrokers,
    KillInstance,
    KillCoordinator,
    FreezeCoordinator,
    KillAllBrokers,
}

impl Event {
    pub(crate) fn cause(self, brokers: &mut Brokers, instances: &mut Instances) -> Result<(), BoxError> {
        match self {
            Self::Quiet => {}
            Self::AddAndRemove => {
                instances.start(3)?;
                // Tasks move at the next probing rebalance.
                sleep(seconds(70));
                instances.stop(3, Signal::Terminate)?;
            }
            Self::RestartInstances => {
                for number in 0..3 {
                    instances.stop(number, Signal::Terminate)?;
                    sleep(seconds(5));
                    instances.start(number)?;
                    sleep(seconds(5));
                }
            }
            Self::RestartBrokers => {
                for broker in 0..3 {
                    brokers.cluster.stop_broker(broker)?;
                    brokers.recover()?;
                }
            }
            Self::KillInstance => {
                instances.stop(2, Signal::Kill)?;
                sleep(seconds(10));
                instances.start(2)?;
            }
            Self::KillCoordinator => {
                let coordinator = brokers.coordinator()?;
                brokers.cluster.kill_broker(coordinator)?;
                sleep(seconds(20));
            }
            Self::FreezeCoordinator => {
                let coordinator = brokers.coordinator()?;
                brokers.cluster.signal_broker(coordinator, Signal::Pause)?;
                sleep(seconds(40));
                brokers.cluster.signal_broker(coordinator, Signal::Resume)?;
            }
            Self::KillAllBrokers => {
                (0..3).try_for_each(|broker| brokers.cluster.kill_broker(broker))?;
                sleep(seconds(30));
            }
        }
        brokers.recover()?;
        sleep(seconds(5));
        instances.until_quiet()
    }
}
