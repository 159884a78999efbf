//! Implements [`Cluster`], which creates the clients of a [`MemoryCluster`].
use std::sync::Arc;

use millstream_cluster::{
    Admin, Cluster, GroupAdmin, Result,
    internal::{
        ClassicMember, Consumer, ConsumerConfig, GroupClient, Producer, ProducerConfig, Waker,
        codes::{INVALID_GROUP_ID, INVALID_REQUEST},
    },
};

use crate::{
    admin::MemoryAdmin, classic_member::MemoryClassicMember, consumer::MemoryConsumer, dispatch::MemoryCluster,
    errors::ToError, group_client::MemoryGroupClient, producer::MemoryProducer,
};

impl Cluster for MemoryCluster {
    fn consumer(&self, config: &ConsumerConfig, waker: Arc<dyn Waker>) -> Result<Box<dyn Consumer>> {
        Ok(Box::new(MemoryConsumer::new(self.clone(), config.isolation, waker)))
    }

    fn producer(&self, config: &ProducerConfig, waker: Arc<dyn Waker>) -> Result<Box<dyn Producer>> {
        Ok(Box::new(MemoryProducer::new(self.clone(), config, waker)))
    }

    fn group(&self, _client_id: &str, group_id: &str, waker: Arc<dyn Waker>) -> Result<Box<dyn GroupClient>> {
        if group_id.is_empty() {
            return Err(INVALID_REQUEST.error("the group id is empty"));
        }
        Ok(Box::new(MemoryGroupClient::new(self.clone(), group_id, waker)))
    }

    fn classic_member(&self, client_id: &str, group_id: &str, waker: Arc<dyn Waker>) -> Result<Box<dyn ClassicMember>> {
        if group_id.is_empty() {
            return Err(INVALID_GROUP_ID.error("the group id is empty"));
        }
        let member = MemoryClassicMember::new(self.clone(), client_id, group_id, waker);
        Ok(Box::new(member))
    }

    fn admin(&self, _client_id: &str) -> Result<Box<dyn Admin>> {
        Ok(Box::new(MemoryAdmin(self.clone())))
    }

    fn group_admin(&self, _client_id: &str) -> Result<Box<dyn GroupAdmin>> {
        Ok(Box::new(MemoryAdmin(self.clone())))
    }
}
