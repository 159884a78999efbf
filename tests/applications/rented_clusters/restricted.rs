//! An in-process cluster with a topic policy and ACLs.

use std::{sync::Arc, time::Duration};

use millstream::{
    cluster::{self, Admin, Cluster, ClusterError, ErrorClass, GroupAdmin, TopicInfo},
    internal::cluster::{
        Consumer, ConsumerConfig, GroupClient, Producer, ProducerConfig, Throttling, Waker, classic::ClassicMember,
    },
    prelude::MemoryCluster,
};

use crate::support::forwarding::{AdminWrapper, Forwarding};

#[derive(Clone, Copy)]
pub(super) struct Rules {
    /// Whether the policy allows a setting with a value.
    pub(super) allows: fn(&str, &str) -> bool,
    pub(super) may_create: bool,
    pub(super) may_alter: bool,
    pub(super) may_describe: bool,
    /// Whether the principal has `WRITE` on the outputs.
    pub(super) may_write: bool,
    /// Whether the principal has any ACL on the progress topic.
    pub(super) sees_progress: bool,
}

pub(super) const FREE: Rules = Rules {
    allows: |_, _| true,
    may_create: true,
    may_alter: true,
    may_describe: true,
    may_write: true,
    sees_progress: true,
};
pub(super) const FIXED: Rules = Rules {
    may_alter: false,
    ..FREE
};
pub(super) const BLIND: Rules = Rules {
    may_describe: false,
    ..FIXED
};
pub(super) const SERVERLESS: Rules = Rules {
    allows: serverless,
    ..FREE
};

/// The topic settings of Amazon MSK Serverless.
fn serverless(name: &str, value: &str) -> bool {
    let editable = [
        "cleanup.policy",
        "compression.type",
        "message.timestamp.type",
        "retention.bytes",
        "retention.ms",
    ];
    editable.contains(&name) || (name == "max.message.bytes" && value.parse::<i64>().unwrap() <= 8 << 20)
}

#[derive(Clone)]
pub(super) struct Restricted(pub(super) MemoryCluster, pub(super) Rules, pub(super) Throttling);
struct RestrictedAdmin(Box<dyn Admin>, Rules);

impl Cluster for Restricted {
    fn consumer(&self, config: &ConsumerConfig, waker: Arc<dyn Waker>) -> cluster::Result<Box<dyn Consumer>> {
        self.0.consumer(config, waker)
    }
    fn producer(&self, config: &ProducerConfig, waker: Arc<dyn Waker>) -> cluster::Result<Box<dyn Producer>> {
        self.0.producer(config, waker)
    }
    fn group(&self, client: &str, group: &str, waker: Arc<dyn Waker>) -> cluster::Result<Box<dyn GroupClient>> {
        self.0.group(client, group, waker)
    }
    fn classic_member(
        &self,
        client: &str,
        group: &str,
        waker: Arc<dyn Waker>,
    ) -> cluster::Result<Box<dyn ClassicMember>> {
        self.0.classic_member(client, group, waker)
    }
    fn admin(&self, client: &str) -> cluster::Result<Box<dyn Admin>> {
        Ok(Box::new(Forwarding(RestrictedAdmin(self.0.admin(client)?, self.1))))
    }
    fn group_admin(&self, client: &str) -> cluster::Result<Box<dyn GroupAdmin>> {
        self.0.group_admin(client)
    }
    fn throttling(&self) -> Throttling {
        self.2.clone()
    }
}

impl AdminWrapper for RestrictedAdmin {
    fn inner(&self) -> &dyn Admin {
        &*self.0
    }
    fn inner_mut(&mut self) -> &mut dyn Admin {
        &mut *self.0
    }

    fn unwritable_topics(&mut self, topics: &[String], _: Duration) -> cluster::Result<Vec<String>> {
        Ok(topics.iter().filter(|_| !self.1.may_write).cloned().collect())
    }

    fn partition_counts(&mut self, topics: &[String], timeout: Duration) -> cluster::Result<Vec<(String, i32)>> {
        match self.1.sees_progress || !topics.iter().any(|topic| topic.ends_with("-progress")) {
            true => self.0.partition_counts(topics, timeout),
            false => Err(ClusterError::new(ErrorClass::Fatal, 29, "TOPIC_AUTHORIZATION_FAILED")),
        }
    }

    fn topic_setting(
        &mut self,
        topics: &[String],
        name: &str,
        timeout: Duration,
    ) -> cluster::Result<Vec<Option<String>>> {
        let values = self.0.topic_setting(topics, name, timeout)?.into_iter();
        Ok(values.map(|value| value.filter(|_| self.1.may_describe)).collect())
    }

    fn set_topic_configs(
        &mut self,
        topic: &str,
        configs: &[(String, String)],
        timeout: Duration,
    ) -> cluster::Result<()> {
        self.check(self.1.may_alter, topic, configs)?;
        self.0.set_topic_configs(topic, configs, timeout)
    }

    /// As in Kafka, each topic succeeds or fails by itself.
    fn create_topics(&mut self, topics: &[TopicInfo], timeout: Duration) -> cluster::Result<()> {
        let create = |topic: &TopicInfo| {
            self.check(self.1.may_create, &topic.name, &topic.configs)?;
            self.0.create_topics(std::slice::from_ref(topic), timeout)
        };
        Vec::from_iter(topics.iter().map(create)).into_iter().collect()
    }
}

impl RestrictedAdmin {
    /// The rejection of a policy does not name the setting.
    fn check(&self, has_acl: bool, topic: &str, configs: &[(String, String)]) -> cluster::Result<()> {
        let (code, name) = match configs.iter().all(|(name, value)| (self.1.allows)(name, value)) {
            _ if !has_acl => (29, "TOPIC_AUTHORIZATION_FAILED"),
            false => (44, "POLICY_VIOLATION"),
            true => return Ok(()),
        };
        Err(ClusterError::new(
            ErrorClass::Fatal,
            code,
            format!("topic {topic}: {name}"),
        ))
    }
}
