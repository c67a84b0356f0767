//! The controller's check that a registration does not take the ID of a broker that still runs.
//!
//! The metadata cannot tell a restart from a copy that was taken while the broker ran, nor a replaced disk from a second
//! broker that advertises the same address. The running broker's own response can.

use crate::metadata::command::{BrokerInfo, Refusal};
use logd_proto::rpc::peer::{IdentifyRequest, Identity};
use logd_replication::peers::{PeerClient, PeerState, Peers, disk_id};
use std::time::Duration;

const IDENTIFY_TIMEOUT: Duration = Duration::from_secs(2);

/// Why `new` must not replace the registration `holder`, if the process that made that one still responds.
/// `controller` is the identity of this broker.
pub(crate) async fn refuse_takeover(
    holder: &BrokerInfo,
    new: &BrokerInfo,
    controller: &Identity,
    peers: &Peers,
) -> Option<Refusal> {
    let is_same_disk = holder.replica == new.replica;
    if is_same_disk && holder.start == new.start {
        return None;
    }
    let is_running = is_registered_as(controller, holder)
        || (may_be_running(holder, peers)
            && identify(&holder.rpc, peers)
                .await
                .is_some_and(|broker| is_registered_as(&broker, holder)));
    let (node, address, start) = (holder.id, holder.rpc.clone(), holder.start);
    is_running.then_some(match is_same_disk {
        true => Refusal::DiskInUse {
            node,
            address,
            start,
        },
        false => Refusal::AddressInUse { node, address },
    })
}

/// Spares an ordinary restart the request, and a broker that has moved the timeout of its old address.
fn may_be_running(holder: &BrokerInfo, peers: &Peers) -> bool {
    match peers.detector().states().get(&holder.replica) {
        Some(PeerState::Alive { start, .. }) => *start == holder.start,
        Some(PeerState::Unknown) => true,
        Some(PeerState::Dead { .. }) | None => false,
    }
}

/// A broker reports its ID only once it has registered.
fn is_registered_as(broker: &Identity, holder: &BrokerInfo) -> bool {
    let disk = <[u8; 16]>::try_from(&broker.disk_incarnation[..]);
    disk.is_ok_and(|disk| disk_id(u128::from_be_bytes(disk)) == holder.replica)
        && broker.start == holder.start
        && broker.node_id == Some(holder.id)
}

async fn identify(address: &str, peers: &Peers) -> Option<Identity> {
    let request = async {
        let client = PeerClient::connect(address, peers.connector()).await.ok()?;
        let response = client.identify(IdentifyRequest { caller: None }, IDENTIFY_TIMEOUT);
        response.await.ok()?.broker
    };
    tokio::time::timeout(IDENTIFY_TIMEOUT, request).await.ok()?
}
