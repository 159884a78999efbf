//! Finds and connects to a group coordinator, and finds it again when it moves.
use millstream_cluster::{
    ClusterError, ErrorClass, Result,
    internal::codes::{LOST, MALFORMED, NOT_SENT, TIMED_OUT, UNKNOWN_SERVER_ERROR},
};
use tokio::time::{Instant, sleep_until};

use super::{
    Address, Pool,
    errors::{Call, broker_error, coordinator_may_have_moved},
};
use crate::{
    connection::{
        Connection,
        backoff::Backoff,
        codes::RetryBudget,
        errors::{malformed, retry},
    },
    protocol::coordinator,
};

/// The connection to a group's coordinator.
///
/// The coordinator is looked up again if the broker denies being the coordinator or does not respond. The current
/// request then fails with `Retry`, and the caller decides whether to repeat it.
pub(crate) struct Coordinator {
    pub(crate) group_id: String,
    pool: Pool,
    address: Option<Address>,
    /// The broker that the next lookup asks first. A coordinator also stalls while a follower of its partition is silent, and
    /// a lookup at that follower would outlast the session.
    former: Option<Address>,
    /// The value of `Directory::rebootstrap_count` when `address` was found.
    rebootstrap_count: u64,
    retry_budget: RetryBudget,
    backoff: Backoff,
    not_before: Instant,
}

impl Coordinator {
    pub(crate) fn new(pool: Pool, group_id: &str) -> Self {
        Self {
            group_id: group_id.into(),
            pool,
            address: None,
            former: None,
            rebootstrap_count: 0,
            retry_budget: RetryBudget::default(),
            backoff: Backoff::BROKER,
            not_before: Instant::now(),
        }
    }

    /// Returns the connection, looking up the coordinator and connecting if necessary.
    pub(crate) async fn connection(&mut self) -> Result<&mut Connection> {
        let rebootstrap_count = self.pool.directory().rebootstrap_count();
        let address = match &self.address {
            Some(address)
                if self.rebootstrap_count == rebootstrap_count && !self.pool.directory().has_departed(address) =>
            {
                address.clone()
            }
            _ => {
                sleep_until(self.not_before).await;
                if let Some(former) = (self.former.take()).filter(|former| !self.pool.directory().has_departed(former))
                {
                    self.pool.prefer(&former).await;
                }
                let mut found = find_coordinator(&mut self.pool, &self.group_id).await;
                self.limit_retries(&mut found);
                let found = found.map_err(as_not_sent)?;
                if !self.pool.directory().knows_brokers() {
                    // Learn the other brokers for a later failover, when the bootstrap servers may be gone.
                    let _ = self.pool.metadata([]).await;
                }
                self.rebootstrap_count = rebootstrap_count;
                self.address = Some(found.clone());
                found
            }
        };
        self.pool.connection_to(&address).await.map_err(as_not_sent)
    }

    fn limit_retries<T>(&mut self, response: &mut Result<T>) {
        if let Err(error) = response
            && (error.class, error.code) == (ErrorClass::Retry, UNKNOWN_SERVER_ERROR)
        {
            self.retry_budget.record_failure(error, Instant::now().into_std());
        }
    }

    /// Handles the result of a request. If the connection failed or the coordinator may have moved, the next request
    /// looks up the coordinator again after a backoff. A persistent UNKNOWN_SERVER_ERROR is changed to `Fatal`.
    pub(crate) fn handle_result<T>(&mut self, response: &mut Result<T>) {
        self.limit_retries(response);
        let code = match response {
            Ok(_) => {
                self.backoff.reset();
                self.retry_budget.reset();
                return;
            }
            Err(error) => error.code,
        };
        if [NOT_SENT, LOST, TIMED_OUT, MALFORMED].contains(&code) {
            self.address
                .iter()
                .for_each(|address| self.pool.close_connection(address));
        } else if !coordinator_may_have_moved(code) {
            return;
        }
        self.former = self.address.take().filter(|_| code != NOT_SENT);
        self.not_before = Instant::now() + self.backoff.next_delay();
    }

    /// Closes the connections after a request was cancelled, so that the next request uses a new one.
    pub(crate) fn disconnect(&mut self) {
        self.pool.disconnect();
    }
}

/// Marks a failure to reach the coordinator as `NOT_SENT`, because the caller's request was never written.
fn as_not_sent(error: ClusterError) -> ClusterError {
    match error.class {
        ErrorClass::Retry if error.code < 0 => retry(NOT_SENT, error.message),
        _ => error,
    }
}

pub(crate) async fn find_coordinator(pool: &mut Pool, group_id: &str) -> Result<Address> {
    find(pool, (coordinator::GROUP, group_id), "group").await
}

pub(crate) async fn find_transaction_coordinator(pool: &mut Pool, transactional_id: &str) -> Result<Address> {
    find(pool, (coordinator::TRANSACTION, transactional_id), "transactional ID").await
}

async fn find(pool: &mut Pool, key @ (_, name): (i8, &str), kind: &str) -> Result<Address> {
    let broker_address = pool.any_broker().await?;
    let response = request_coordinator(pool.connection_to(&broker_address).await?, key).await;
    let found = response.inspect_err(|_| pool.close_connection(&broker_address))?;
    if found.error_code != 0 {
        let what = format!("finding the coordinator of {kind} {name}");
        return Err(broker_error(
            Call::FindCoordinator,
            found.error_code,
            &what,
            found.error_message.as_deref(),
        ));
    }
    let port = u16::try_from(found.port).map_err(|_| malformed("a coordinator's port"))?;
    Ok((found.host.to_string(), port))
}

async fn request_coordinator(
    connection: &mut Connection,
    (key_type, key): (i8, &str),
) -> Result<coordinator::CoordinatorInfo> {
    let version = connection.version::<coordinator::Request>(coordinator::VERSIONS)?;
    let request = coordinator::request(version, key_type, key);
    let response = connection.request(&request, (version, version)).await?;
    coordinator::from_response(version, response).ok_or_else(|| malformed("FindCoordinator"))
}
