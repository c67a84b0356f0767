//! Forwarders for callers that still use the former interface.

use super::*;

/// `FailureDetector`
pub type Hearing = FailureDetector;
/// `PeerState`
pub type Standing = PeerState;
/// `PeerAddress`
pub type Address = PeerAddress;
/// `PeerClient`
pub type Client = PeerClient;
impl FailureDetector {
    /// `has_heartbeat_from`
    pub fn hears(&self, disk: DiskId) -> bool {
        self.has_heartbeat_from(disk)
    }
    /// `has_lease_from`
    pub fn is_heard_by(&self, disk: DiskId) -> bool {
        self.has_lease_from(disk)
    }
    /// `had_recent_lease_from`
    pub fn was_heard_lately_by(&self, disk: DiskId) -> bool {
        self.had_recent_lease_from(disk)
    }
    /// `is_reachable_indirectly`
    pub fn is_heard_elsewhere(&self, disk: DiskId) -> bool {
        self.is_reachable_indirectly(disk)
    }
    /// `lease_expiries`
    pub fn lapses(&self) -> u64 {
        self.lease_expiries()
    }
}

impl Peers {
    /// `detector().subscribe()`
    pub fn standings(&self) -> tokio::sync::watch::Receiver<PeerStates> {
        self.detector().subscribe()
    }
    /// `request`
    pub async fn ask(&self, to: DiskId, body: Body, timeout: Duration) -> Result<Body, CallError> {
        self.request(to, body, timeout).await
    }
}
/// `PeerServerContext`; then drop `impl Into` from `RpcListener::serve` and `TunnelAcceptor::add_to`
#[derive(Clone)]
pub struct Served {
    pub household: Arc<dyn PeerRequestHandler>,
    pub hearing: Hearing,
    pub exchange: Exchange,
}
impl From<Served> for PeerServerContext {
    fn from(s: Served) -> Self {
        Self {
            handler: s.household,
            detector: s.hearing,
            exchange: s.exchange,
        }
    }
}
/// `PeerRequestHandler`, with the method names below
pub trait Household: Send + Sync + 'static {
    fn identity(&self) -> Identity;
    fn known_start(&self, disk: DiskId) -> u64;
    fn vouch(&self, names: &[String], disk: DiskId, address: Option<&str>) -> Result<(), String>;
    fn known_of_us(&self, start: u64);
    fn surpassed_by(&self, generation: u32);
    fn join(&self, request: JoinRequest, witness: bool) -> BoxFuture<'static, JoinResponse>;
    fn propose(
        &self,
        request: ProposeRequest,
        by: Option<Arc<[String]>>,
    ) -> BoxFuture<'static, ProposeResponse>;
    fn leaders(&self, leaders: Leaders);
    fn outlooks(&self, orphans: Orphans) -> Outlooks;
    fn acknowledged(&self, from: DiskId, said: Acknowledged) -> BoxFuture<'static, ()>;
    fn asked(&self, question: Body) -> Option<BoxFuture<'static, Body>>;
}
impl<T: Household> PeerRequestHandler for T {
    fn identity(&self) -> Identity {
        Household::identity(self)
    }
    fn known_start(&self, disk: DiskId) -> u64 {
        Household::known_start(self, disk)
    }
    fn check_certificate(
        &self,
        names: &[String],
        disk: DiskId,
        address: Option<&str>,
    ) -> Result<(), String> {
        Household::vouch(self, names, disk, address)
    }
    fn on_known_start(&self, start: u64) {
        Household::known_of_us(self, start)
    }
    fn on_newer_generation(&self, generation: u32) {
        Household::surpassed_by(self, generation)
    }
    fn join(&self, request: JoinRequest, witness: bool) -> BoxFuture<'static, JoinResponse> {
        Household::join(self, request, witness)
    }
    fn propose(
        &self,
        request: ProposeRequest,
        by: Option<Arc<[String]>>,
    ) -> BoxFuture<'static, ProposeResponse> {
        Household::propose(self, request, by)
    }
    fn on_claims(&self, leaders: Leaders) {
        Household::leaders(self, leaders)
    }
    fn pre_vote(&self, orphans: Orphans) -> Outlooks {
        Household::outlooks(self, orphans)
    }
    fn on_acknowledged(&self, from: DiskId, said: Acknowledged) -> BoxFuture<'static, ()> {
        Household::acknowledged(self, from, said)
    }
    fn handle(&self, question: Body) -> Option<BoxFuture<'static, Body>> {
        Household::asked(self, question)
    }
}
