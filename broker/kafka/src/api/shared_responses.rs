//! Lets identical requests that wait for their turn together share one encoded response.
//!
//! A group of requests is closed before its computation begins, so the response reflects all that the broker knew when any of
//! them arrived. Nothing is kept for later requests, so nothing has to be invalidated.

use super::{ClientQuirks, RequestContext};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use logd_base::access::Principal;
use logd_network::{RequestPanicked, RequestQueue};
use logd_proto::api::served::ApiKey;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use tokio::sync::OnceCell;

/// A group's responses are written at the same moment, and on the broker's runtime.
const GROUP_SIZE_MAX: usize = 16;

/// Everything about a request and its client that the response may depend on.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct RequestKey {
    api: ApiKey,
    version: i16,
    body: Bytes,
    listener: Arc<str>,
    principal: Principal,
    host: Option<IpAddr>,
    quirks: ClientQuirks,
}

#[derive(Debug, Default)]
struct Group {
    frame: Arc<OnceCell<Bytes>>,
    size: usize,
}

/// The groups that a request can still join. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct SharedResponses(Arc<Mutex<HashMap<RequestKey, Group>>>);

impl SharedResponses {
    /// Adds a request to an open group, or to a new one. ACLs can name hosts, so with ACLs a group has only one host.
    pub fn join(&self, context: &RequestContext, body: &Bytes, has_acls: bool) -> SharedResponse {
        let key = RequestKey {
            api: context.api,
            version: context.version,
            body: body.clone(),
            listener: context.listener.clone(),
            principal: context.principal.clone(),
            host: has_acls.then_some(context.peer.ip()),
            quirks: context.quirks,
        };
        let mut groups = self.0.lock();
        let group = groups.entry(key.clone()).or_default();
        if group.size == GROUP_SIZE_MAX {
            *group = Group::default();
        }
        group.size += 1;
        SharedResponse {
            groups: self.clone(),
            key,
            frame: group.frame.clone(),
        }
    }
}

/// A request's place in a group. Dropping it closes the group to further requests.
#[derive(Debug)]
pub struct SharedResponse {
    groups: SharedResponses,
    key: RequestKey,
    frame: Arc<OnceCell<Bytes>>,
}

impl SharedResponse {
    /// The group's response frame, with the correlation ID of the request that has computed it. One request of the group runs
    /// its `work`. If that fails or is cancelled, the next one does.
    ///
    /// # Errors
    /// If this request's own work fails.
    pub async fn get_or_compute<E: From<RequestPanicked> + Send + 'static>(
        self,
        queue: RequestQueue,
        work: BoxFuture<'static, Result<Bytes, E>>,
    ) -> Result<Bytes, E> {
        let frame = self.frame.clone();
        let work: BoxFuture<'static, Result<Bytes, E>> = Box::pin(async move {
            drop(self);
            work.await
        });
        let computing = async move {
            let result = queue.run(work).await;
            result.unwrap_or_else(|panicked| Err(E::from(panicked)))
        };
        frame.get_or_try_init(move || computing).await.cloned()
    }
}

impl Drop for SharedResponse {
    fn drop(&mut self) {
        let mut groups = self.groups.0.lock();
        let open = groups.get(&self.key);
        if open.is_some_and(|group| Arc::ptr_eq(&group.frame, &self.frame)) {
            groups.remove(&self.key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use logd_network::RequestPool;
    use tokio::sync::oneshot;

    fn context() -> RequestContext {
        RequestContext {
            client_id: None,
            principal: Principal::user("ann"),
            peer: ([10, 0, 0, 1], 1).into(),
            connection: 0,
            listener: "inside".into(),
            api: ApiKey::Metadata,
            version: 12,
            request_bytes: 0,
            quirks: ClientQuirks::default(),
        }
    }

    fn are_grouped(a: &SharedResponse, b: &SharedResponse) -> bool {
        Arc::ptr_eq(&a.frame, &b.frame)
    }

    #[test]
    fn only_requests_that_must_get_the_same_response_share_it() {
        let shares = |has_acls: bool, change: fn(&mut RequestContext)| {
            let (shared, mut other) = (SharedResponses::default(), context());
            change(&mut other);
            let [a, b] = [context(), other].map(|c| shared.join(&c, &Bytes::new(), has_acls));
            are_grouped(&a, &b)
        };
        assert!(shares(true, |c| c.peer.set_port(2)));
        assert!(shares(false, |c| c.peer.set_ip([10, 0, 0, 2].into())));
        assert!(!shares(true, |c| c.peer.set_ip([10, 0, 0, 2].into())));
        assert!(!shares(false, |c| c.principal = Principal::user("bob")));
        assert!(!shares(false, |c| c.listener = "outside".into()));
        assert!(!shares(false, |c| c.version = 11));
    }

    #[test]
    fn groups_are_bounded_and_end_with_their_requests() {
        let shared = SharedResponses::default();
        let join = |_| shared.join(&context(), &Bytes::new(), false);
        let all = Vec::from_iter((0..=GROUP_SIZE_MAX).map(join));
        let grouped = all.iter().filter(|other| are_grouped(&all[0], other));
        assert_eq!(grouped.count(), GROUP_SIZE_MAX);
        drop(all);
        assert!(shared.0.lock().is_empty());
    }

    #[tokio::test]
    async fn a_request_gets_no_response_whose_computation_began_before_it_arrived() {
        let (shared, queue) = (SharedResponses::default(), RequestPool::new(1).queue());
        let join = || shared.join(&context(), &Bytes::new(), false);
        let frame = |text: &'static str| Ok::<_, RequestPanicked>(Bytes::from(text));
        let (first, second) = (join(), join());
        let ((begin, begun), (finish, finished)) = (oneshot::channel(), oneshot::channel());
        let slow = async move {
            begin.send(()).unwrap();
            finished.await.unwrap()
        };
        let first = tokio::spawn(first.get_or_compute(queue.clone(), slow.boxed()));
        begun.await.unwrap();
        let late = join();
        finish.send(frame("old")).unwrap();
        assert_eq!(first.await.unwrap(), frame("old"));
        for (request, expected) in [(second, "old"), (late, "new")] {
            let work = std::future::ready(frame("new")).boxed();
            let response = request.get_or_compute(queue.clone(), work).await;
            assert_eq!(response, frame(expected));
        }
    }
}
