//! The task that drives a client's connection.

/// Ends the task when dropped, so that the socket closes even if the server never responds to a pending request.
pub(crate) struct ConnectionTask(tokio::task::AbortHandle);

impl ConnectionTask {
    pub(crate) fn spawn(connection: impl Future<Output: Send> + Send + 'static) -> Self {
        Self(tokio::spawn(connection).abort_handle())
    }
}

impl Drop for ConnectionTask {
    fn drop(&mut self) {
        self.0.abort();
    }
}
