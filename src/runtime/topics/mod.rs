//! The internal topics of an application, on a cluster that may refuse or override their settings.
//!
//! - `kinds` is the table of the topics, with what each needs from Kafka.
//! - `create` creates them, without the settings that the cluster refuses and the topic can do without.
//! - `settings` reads the settings back, and repairs those that can lose records.
//! - `completeness` keeps a reader from building state out of a topic that has lost some. `consumer` applies it to a consumer.

mod completeness;
mod consumer;
mod create;
mod kinds;
mod settings;

pub(crate) use completeness::Completeness;
pub(in crate::runtime) use consumer::CheckedConsumer;
pub(in crate::runtime) use create::{create, create_or_repair, rejects_settings};
pub(in crate::runtime) use kinds::{Kind, Topic};
pub(in crate::runtime) use settings::{
    Settings, SettingsByTopic, effect, format_settings, read, repair, set_retention,
};
