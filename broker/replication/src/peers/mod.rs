//! The other brokers: a few streams to each carry everything that groups say to each other.
//!
//! Promise: a call is answered, or fails within its patience; a peer that is gone fails its calls
//! at once. Only brokers of our own cluster that speak our protocol are called.
//! Invariant: one `link` per peer, dialled by us; what a peer asks comes over the one it dialled.
//! Not here: what messages mean (`raft`, `cluster`), and what a death leads to.

mod address_book;
mod body;
mod call;
mod connector;
mod endpoint;
mod fit;
mod hearing;
mod incoming;
mod link;
mod listener;
mod reachable;
mod server;
mod silence;
mod tunnel;
mod tunnel_service;

pub use address_book::AddressBook;
pub use call::Client;
pub use connector::{Connector, Security};
pub use endpoint::RpcError;
pub use fit::{Misfit, fit};
pub use hearing::{Hearing, SILENCE};
pub use incoming::{Caller, Certified};
pub use link::Standing;
pub use listener::RpcListener;
pub use silence::{HEARTBEAT_CHECK, SilentPeers};
pub use tunnel::{TUNNEL_MESSAGE_BYTES_MAX, TunnelClosed, TunnelReceiver, TunnelSender};
pub use tunnel_service::{TunnelAcceptor, TunnelDialer};

use crate::raft::{self, CallError, DiskId, Exchange, Transport};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use link::Link;
use logd_proto::rpc::peer::envelope::Body;
use logd_proto::rpc::v1::group_message::Kind;
use logd_proto::rpc::v1::{
    Acknowledged, GroupMessage, IdentifyRequest, Identity, JoinRequest, JoinResponse, Leaders,
    Orphans, Outlooks, ProposeRequest, ProposeResponse,
};
use parking_lot::RwLock;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// Bytes of one message between brokers: the largest batch that goes to an older build in one piece, with room.
const MESSAGE_BYTES_MAX: usize = 96 << 20;

/// The half of a disk's random identity that stands for it in Raft groups: openraft counts in 64
/// bits, and half of a random 128-bit number is as unique as a cluster needs.
pub fn disk_id(disk: u128) -> DiskId {
    (disk as u64).max(1)
}

/// What the rest of this broker answers to others.
pub trait Household: Send + Sync + 'static {
    /// Who this broker is.
    fn identity(&self) -> Identity;

    /// The last start of a disk that this broker knows of; 0 for none.
    fn known_start(&self, disk: DiskId) -> u64;

    /// Whether who shows a certificate with these names may speak for a disk, and, to join, for an address.
    ///
    /// # Errors
    /// Whose it is.
    fn vouch(&self, names: &[String], disk: DiskId, address: Option<&str>) -> Result<(), String>;

    /// Where peers' announced addresses are recorded. `None` while this broker accepts none.
    fn address_book(&self) -> Option<Arc<AddressBook>> {
        None
    }

    /// Receives a gossip message from the authenticated disk `from`. It must not block.
    fn gossip(&self, _from: DiskId, _message: Bytes) {}

    /// A peer says that it knows this start of our own disk.
    fn known_of_us(&self, start: u64);

    /// A peer's metadata is of a later generation than ours.
    fn surpassed_by(&self, generation: u32);

    fn join(&self, request: JoinRequest, witness: bool) -> BoxFuture<'static, JoinResponse>;
    /// `by`: the names in the caller's certificate, if it has to speak for itself.
    fn propose(
        &self,
        request: ProposeRequest,
        by: Option<Arc<[String]>>,
    ) -> BoxFuture<'static, ProposeResponse>;
    fn leaders(&self, leaders: Leaders);
    fn outlooks(&self, orphans: Orphans) -> Outlooks;

    /// A peer says what this broker's disk had acknowledged of the partitions that the peer leads.
    fn acknowledged(&self, from: DiskId, said: Acknowledged) -> BoxFuture<'static, ()>;
    /// Answers a peer's question that may take a while; `None` if the message is no question.
    fn asked(&self, question: Body) -> Option<BoxFuture<'static, Body>>;
}

/// Where a peer is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Address {
    pub node_id: i32,
    /// `host:port` of its broker-to-broker port.
    pub rpc: String,
}

/// The state of every peer.
pub type Standings = BTreeMap<DiskId, Standing>;

/// The connections to the other brokers. Clones share them.
#[derive(Clone)]
pub struct Peers(Arc<Inner>);

struct Inner {
    household: Arc<dyn Household>,
    hearing: Hearing,
    connector: Connector,
    address_book: Arc<AddressBook>,
    links: RwLock<BTreeMap<DiskId, Link>>,
    standings: watch::Sender<Standings>,
}

impl std::fmt::Debug for Peers {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Peers")
            .field(&self.0.links.read().keys())
            .finish()
    }
}

impl Peers {
    pub fn new(household: Arc<dyn Household>, hearing: Hearing) -> Self {
        Self::with(Connector::default(), household, hearing)
    }

    /// Links that are made in this way.
    pub fn with(connector: Connector, household: Arc<dyn Household>, hearing: Hearing) -> Self {
        Self(Arc::new(Inner {
            household,
            hearing,
            connector,
            address_book: Arc::default(),
            links: RwLock::default(),
            standings: watch::channel(Standings::new()).0,
        }))
    }

    /// Keeps a link to each of these and to nobody else.
    pub fn set(&self, wanted: &BTreeMap<DiskId, Address>) {
        let mut links = self.0.links.write();
        links.retain(|disk, link| wanted.get(disk) == Some(link.address()));
        self.0.address_book.track(wanted.keys().copied());
        for (disk, address) in wanted {
            links.entry(*disk).or_insert_with(|| {
                let (household, standings) = (self.0.household.clone(), self.0.standings.clone());
                let hearing = self.0.hearing.clone();
                let ways = (self.0.connector.clone(), address.clone());
                let book = self.0.address_book.clone();
                Link::open(*disk, ways, household, standings, hearing, book)
            });
        }
        self.0.standings.send_if_modified(|standings| {
            let before = standings.len();
            standings.retain(|disk, _| links.contains_key(disk));
            standings.len() != before
        });
    }

    pub fn address_book(&self) -> &Arc<AddressBook> {
        &self.0.address_book
    }

    /// The address for a single call to a peer, given the one in the metadata. `None` while the
    /// peer's link does not find it there: the address may belong to another broker by now.
    pub fn resolve(&self, disk: DiskId, registered: Option<Address>) -> Option<String> {
        self.0.address_book.verified(disk).or_else(|| {
            let links = self.0.links.read();
            let dialled = links.get(&disk).map(|link| &link.address().rpc);
            registered.map(|a| a.rpc).filter(|rpc| Some(rpc) != dialled)
        })
    }

    /// The registered addresses of all peers, and the addresses where peers were found.
    pub fn addresses(&self) -> Vec<String> {
        let links = self.0.links.read();
        let registered = links.values().map(|link| link.address().rpc.clone());
        registered
            .chain(self.0.address_book.verified_addresses())
            .collect()
    }

    /// Announces this broker's address to the broker at `address`. Returns the addresses of that
    /// broker's peers, if it belongs to this cluster.
    ///
    /// # Errors
    /// If no broker answers in time.
    pub async fn announce(
        &self,
        address: &str,
        timeout: Duration,
    ) -> Result<Vec<String>, RpcError> {
        let client = Client::connect(address, self.connector()).await?;
        let caller = Some(self.0.household.identity());
        let own = self.0.address_book.own_address();
        let answer = client.announce(IdentifyRequest { caller }, own, timeout);
        Ok(answer.await?.1)
    }

    /// How brokers are reached that there is no link to.
    pub fn connector(&self) -> &Connector {
        &self.0.connector
    }

    /// The state of each peer, to look at and to wait on.
    pub fn standings(&self) -> watch::Receiver<Standings> {
        self.0.standings.subscribe()
    }

    /// Sends a message that belongs to no Raft group, and waits until the peer has taken it.
    ///
    /// # Errors
    /// If the peer is not there, or does not answer in time.
    pub async fn tell(&self, to: DiskId, body: Body, patience: Duration) -> Result<(), CallError> {
        self.call_body(to, body, patience).await.map(drop)
    }

    /// Asks a peer what it knows of groups that seem to have no leader.
    ///
    /// # Errors
    /// As [`Peers::tell`].
    pub async fn outlooks(
        &self,
        of: DiskId,
        orphans: Orphans,
        patience: Duration,
    ) -> Result<Outlooks, CallError> {
        match self.call_body(of, Body::Orphans(orphans), patience).await? {
            Body::Outlooks(outlooks) => Ok(outlooks),
            _ => Err(CallError::Refused {
                to: of,
                why: "it answers something else".into(),
            }),
        }
    }

    /// Tells a peer what it has acknowledged; returns when it has noted that.
    ///
    /// # Errors
    /// As [`Peers::tell`].
    pub async fn acknowledged(
        &self,
        to: DiskId,
        said: Acknowledged,
        patience: Duration,
    ) -> Result<(), CallError> {
        self.tell(to, Body::Acknowledged(said), patience).await
    }

    /// Asks a peer something that its household answers.
    ///
    /// # Errors
    /// As [`Peers::tell`].
    pub async fn ask(
        &self,
        whom: DiskId,
        question: Body,
        patience: Duration,
    ) -> Result<Body, CallError> {
        self.call_body(whom, question, patience).await
    }

    /// Which peers were heard lately, and which of them heard us.
    pub fn hearing(&self) -> &Hearing {
        &self.0.hearing
    }

    fn call_body(
        &self,
        to: DiskId,
        body: Body,
        patience: Duration,
    ) -> BoxFuture<'static, Result<Body, CallError>> {
        match self.0.links.read().get(&to) {
            Some(link) => link.caller().call(body, patience),
            None => {
                let why = "it is no broker of this cluster".into();
                Box::pin(std::future::ready(Err(CallError::Unreachable { to, why })))
            }
        }
    }
}

impl Transport for Peers {
    fn call(
        &self,
        message: GroupMessage,
        patience: Duration,
    ) -> BoxFuture<'static, Result<Kind, CallError>> {
        let to = message.to;
        let answer = self.call_body(to, Body::Group(message), patience);
        Box::pin(async move {
            let refused = |why: &str| CallError::Refused {
                to,
                why: why.to_owned(),
            };
            match answer.await? {
                Body::Group(GroupMessage {
                    kind: Some(Kind::Refused(why)),
                    ..
                }) => Err(refused(&why)),
                Body::Group(GroupMessage {
                    kind: Some(kind), ..
                }) => Ok(kind),
                _ => Err(refused("its answer does not belong to a Raft group")),
            }
        })
    }

    fn together_bytes_max(&self, to: DiskId) -> usize {
        let standings = self.0.standings.borrow();
        let features = match standings.get(&to) {
            Some(Standing::Alive { features, .. }) => *features,
            _ => 0,
        };
        raft::together_bytes_max(features)
    }
}

/// What the server side hands messages to.
#[derive(Clone)]
pub struct Served {
    pub household: Arc<dyn Household>,
    pub hearing: Hearing,
    pub exchange: Exchange,
}
