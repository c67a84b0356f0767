//! The ZooKeeper port.

mod bad_clients;
pub mod client;
mod failures;
mod logins;
mod one_broker;
mod permissions;
mod private_topic;
mod relay;
pub mod secured;

use crate::common::{Broker, free_addresses, free_port, until_seen};
use client::{Client, SESSION_TIMEOUT_MS, command};
use std::net::SocketAddr;

pub const LISTEN: &str = "LOGD_ZOOKEEPER__LISTEN";

/// The settings of a broker with the port at `address`, and `more`.
pub fn settings(address: SocketAddr, more: &[(&'static str, &str)]) -> Vec<(&'static str, String)> {
    let mut settings = vec![
        (LISTEN, address.to_string()),
        (
            "LOGD_ZOOKEEPER__MAX_SESSION_TIMEOUT_MS",
            SESSION_TIMEOUT_MS.to_string(),
        ),
    ];
    settings.extend(
        more.iter()
            .map(|(name, value)| (*name, (*value).to_owned())),
    );
    settings
}

/// A broker that serves the tree, and its port.
pub async fn broker(more: &[(&'static str, &str)]) -> (Broker, SocketAddr) {
    let address = free_port();
    let broker = Broker::start_with(&settings(address, more));
    Client::connect(address)
        .await
        .call(&logd_proto::zookeeper::Request::CloseSession)
        .await
        .expect("closed");
    (broker, address)
}

/// A cluster whose brokers all have the port. `members` and `ports` have the same order.
pub struct Ensemble {
    pub members: Vec<Broker>,
    pub ports: Vec<SocketAddr>,
}

impl Ensemble {
    pub async fn start(brokers: usize, more: &[(&'static str, &str)]) -> Self {
        let places: Vec<_> = (0..brokers).map(|_| free_addresses()).collect();
        let ports: Vec<_> = (0..brokers).map(|_| free_port()).collect();
        let seeds: Vec<_> = places.iter().map(|place| place[2].to_string()).collect();
        let begin =
            |(place, port)| Broker::spawn_with(place, &seeds.join(","), &settings(port, more));
        let members: Vec<_> = places.into_iter().zip(ports.clone()).map(begin).collect();
        for (member, port) in members.iter().zip(&ports) {
            member.wait();
            Client::connect(*port).await;
        }
        for member in &members {
            member.until_formed().await;
        }
        // Otherwise the return to the preferred leader would disconnect a test's clients.
        let in_sync = async || members[0].describe("__tree").await;
        until_seen("the tree's replicas", in_sync, |tree| {
            tree.len() == 1 && tree[0].is_whole() && tree[0].leader == tree[0].replicas[0]
        })
        .await;
        Self { members, ports }
    }

    /// The index of the tree's leader, once it is one of `candidates`.
    pub async fn leader_among(&self, candidates: &[usize]) -> usize {
        let look = async || {
            for &index in candidates {
                if command(self.ports[index], "srvr")
                    .await
                    .contains("Mode: leader")
                {
                    return Some(index);
                }
            }
            None
        };
        until_seen("a leader of the tree", look, Option::is_some)
            .await
            .expect("a leader")
    }

    /// The indexes of the leader and of the other brokers.
    pub async fn roles(&self) -> (usize, Vec<usize>) {
        let mut others: Vec<_> = (0..self.members.len()).collect();
        let leader = self.leader_among(&others).await;
        others.remove(leader);
        (leader, others)
    }
}
