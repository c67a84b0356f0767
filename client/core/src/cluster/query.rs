//! Sends a Metadata request that one broker has answered to further brokers. [`super::views`]
//! merges the responses.
//!
//! A broker that hangs delays one query briefly, and is left out of later ones until its request
//! ends.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use logd_proto::messages::{MetadataRequest, MetadataResponse};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, timeout_at};

use super::views::MetadataView;

/// Further brokers get twice the time that the first took, within these bounds. They may need a new connection.
const WAIT_MIN: Duration = Duration::from_millis(500);
const WAIT_MAX: Duration = Duration::from_secs(2);

/// How long a broker may take if the result is useless without it.
const REQUIRED_WAIT: Duration = Duration::from_secs(5);

/// How long a second broker may take before a third is asked as well.
const NEXT_BROKER_DELAY: Duration = Duration::from_millis(200);

/// Bounds the wait in a large cluster of which only one broker is reachable.
const ATTEMPTS_MAX: usize = 4;

/// The second broker changes this often, since it may be cut off together with the first. Each
/// change needs a connection.
const ROTATION_INTERVAL: Duration = Duration::from_secs(30);

/// A request whose caller has stopped waiting. It continues, so that a distant broker is connected
/// by the next query.
#[derive(Debug)]
pub(super) struct LateRequest(AbortHandle);

impl LateRequest {
    pub fn is_pending(&self) -> bool {
        !self.0.is_finished()
    }
}

impl Drop for LateRequest {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// What a query needs of the client's connections.
pub(super) trait BrokerConnections: Sync {
    /// How long the client has existed.
    fn age(&self) -> Duration;
    fn known_addrs(&self) -> Vec<String>;
    /// Whether a request to this broker is still in flight after its caller has timed out.
    fn is_slow(&self, addr: &str) -> bool;
    fn request_metadata(
        &self,
        addr: &str,
        request: Arc<MetadataRequest>,
    ) -> BoxFuture<'static, Option<MetadataResponse>>;
    fn keep_late_request(&self, addr: String, request: LateRequest);
}

pub(super) struct MetadataQuery<'a> {
    /// Never empty. All are of the first one's cluster.
    pub views: Vec<MetadataView>,
    cluster: &'a dyn BrokerConnections,
    request: Arc<MetadataRequest>,
    wait: Duration,
    last_sent: Instant,
    queried: HashSet<String>,
    tasks: JoinSet<(String, Option<MetadataResponse>)>,
    pending: HashMap<String, AbortHandle>,
}

impl<'a> MetadataQuery<'a> {
    /// `first` is the response to `request`, and took `elapsed`.
    pub fn new(
        cluster: &'a dyn BrokerConnections,
        mut request: MetadataRequest,
        first: MetadataView,
        elapsed: Duration,
    ) -> MetadataQuery<'a> {
        request.allow_auto_topic_creation = false;
        MetadataQuery {
            cluster,
            request: Arc::new(request),
            wait: (2 * elapsed).clamp(WAIT_MIN, WAIT_MAX),
            last_sent: Instant::now(),
            queried: HashSet::from([first.addr.clone()]),
            views: vec![first],
            tasks: JoinSet::new(),
            pending: HashMap::new(),
        }
    }

    /// Gets the view of a second broker, if one responds in time.
    pub async fn query_another(&mut self) {
        let (first, mut candidates) = (&self.views[0], self.candidates(false));
        // An address that the cluster does not list may lead to the same broker as any that it lists.
        let views_needed = if first.broker.is_some() { 2 } else { 3 };
        if first.response.brokers.len() == 1 {
            candidates.retain(|addr| first.brokers().all(|only| only.addr != *addr));
        }
        let mut candidates = candidates.into_iter().take(ATTEMPTS_MAX);
        while self.views.len() < views_needed {
            let missing = (views_needed - self.views.len()).saturating_sub(self.pending.len());
            for addr in candidates.by_ref().take(missing) {
                self.send(addr);
            }
            let wait = match candidates.len() {
                0 => self.wait,
                _ => NEXT_BROKER_DELAY,
            };
            if !self.receive(self.last_sent + wait).await {
                match candidates.next() {
                    Some(addr) => self.send(addr),
                    None => return,
                }
            }
        }
    }

    /// Gets the views of all brokers that respond in time. With `needs_all`, the cluster's members
    /// get more time.
    pub async fn query_all(&mut self, needs_all: bool) {
        loop {
            for addr in self.candidates(needs_all) {
                self.send(addr);
            }
            let is_required = needs_all && self.awaits_member();
            let wait = if is_required {
                REQUIRED_WAIT
            } else {
                self.wait
            };
            if !self.receive(self.last_sent + wait).await {
                return;
            }
        }
    }

    fn awaits_member(&self) -> bool {
        let mut listed = self.views.iter().flat_map(MetadataView::brokers);
        listed.any(|broker| self.pending.contains_key(&broker.addr))
    }

    /// The addresses that were not queried yet: first the listed brokers, in rotation, then the
    /// client's other addresses.
    fn candidates(&self, includes_slow: bool) -> Vec<String> {
        let mut addrs = Vec::from_iter(self.views[0].brokers().map(|broker| broker.addr));
        addrs.retain(|addr| !self.queried.contains(addr));
        addrs.sort();
        let rotation = (self.cluster.age().as_secs() / ROTATION_INTERVAL.as_secs()) as usize;
        let start = rotation.checked_rem(addrs.len()).unwrap_or(0);
        addrs.rotate_left(start);
        let listed = self.views[1..].iter().flat_map(MetadataView::brokers);
        addrs.extend(listed.map(|broker| broker.addr));
        addrs.extend(self.cluster.known_addrs());
        let mut seen = self.queried.clone();
        addrs.retain(|addr| {
            seen.insert(addr.clone()) && (includes_slow || !self.cluster.is_slow(addr))
        });
        addrs
    }

    fn send(&mut self, addr: String) {
        let response = self
            .cluster
            .request_metadata(&addr, Arc::clone(&self.request));
        let to = addr.clone();
        let task = self.tasks.spawn(async move { (to, response.await) });
        self.last_sent = Instant::now();
        self.queried.insert(addr.clone());
        self.pending.insert(addr, task);
    }

    /// Waits for a request to end. False if none does by the deadline, or none is under way.
    async fn receive(&mut self, deadline: Instant) -> bool {
        let Ok(Some(Ok((addr, response)))) = timeout_at(deadline, self.tasks.join_next()).await
        else {
            return false;
        };
        self.pending.remove(&addr);
        let cluster_id = &self.views[0].response.cluster_id;
        if let Some(response) = response.filter(|response| response.cluster_id == *cluster_id) {
            self.views.push(MetadataView::new(addr, response));
        }
        true
    }
}

impl Drop for MetadataQuery<'_> {
    fn drop(&mut self) {
        self.tasks.detach_all();
        for (addr, task) in self.pending.drain() {
            self.cluster.keep_late_request(addr, LateRequest(task));
        }
    }
}
