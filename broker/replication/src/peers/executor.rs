//! Spawns the tasks of the HTTP/2 connections between brokers.
//!
//! The task of a hyper stream wakes itself whenever it sends a frame, because it reserves capacity after registering for
//! resets. On tokio that [wakes a second thread](logd_base::wakeups) for each append and each response.

use logd_base::wakeups::WakerProxy;
use std::future::poll_fn;

#[derive(Debug, Clone, Copy)]
pub(super) struct PeerExecutor;

impl<F: Future<Output: Send> + Send + 'static> hyper::rt::Executor<F> for PeerExecutor {
    fn execute(&self, future: F) {
        let (mut future, proxy) = (Box::pin(future), WakerProxy::default());
        tokio::spawn(poll_fn(move |cx| {
            proxy.poll(cx, |cx| future.as_mut().poll(cx))
        }));
    }
}
