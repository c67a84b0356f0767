//! Translates to and from the messages of release 0.1.5, during a rolling upgrade. Pure.
//!
//! Such a peer also fetches no claims, so it is sent them like a peer whose connections fail.

use logd_proto::rpc::peer::envelope::Body;
use logd_proto::rpc::peer::{CommitIndexRequest, Heartbeat, LeadershipLost, Ping, PreVoteRequest};

pub(super) const PROTOCOL_VERSION: u32 = 2;

/// On a pre-vote request, a leader of that release sends its heartbeats, and a follower forgets that the sender led.
pub(super) fn translate_outgoing(request: Body) -> Body {
    match request {
        Body::CommitIndexRequest(CommitIndexRequest { disk, groups })
        | Body::LeadershipLost(LeadershipLost { disk, groups }) => {
            Body::PreVoteRequest(PreVoteRequest { disk, groups })
        }
        other => other,
    }
}

/// That release sends the ping alone unless it is stopping.
pub(super) fn heartbeat_of(ping: Ping) -> Body {
    Body::Heartbeat(Heartbeat {
        ping: Some(ping),
        ..Heartbeat::default()
    })
}
