//! Starts brokers that bootstrap a cluster together.

use super::{Broker, free_addresses};
use crate::common::until_seen;

#[must_use]
pub struct ClusterBuilder {
    /// One for each broker; empty for a broker without a rack.
    racks: Vec<String>,
}

impl ClusterBuilder {
    pub(super) fn new(size: usize) -> Self {
        let racks = vec![String::new(); size];
        Self { racks }
    }

    pub fn racks(mut self, racks: &[&str]) -> Self {
        assert_eq!(racks.len(), self.racks.len(), "one rack for each broker");
        self.racks = racks.iter().map(ToString::to_string).collect();
        self
    }

    /// Waits until the cluster has formed, and returns its brokers in the order of their node ids.
    pub async fn start(self) -> Vec<Broker> {
        let addresses: Vec<_> = self.racks.iter().map(|_| free_addresses()).collect();
        let seeds: Vec<_> = addresses.iter().map(|[.., rpc]| rpc.to_string()).collect();
        let seeds = seeds.join(",");
        let mut brokers = Vec::new();
        for (at, rack) in addresses.into_iter().zip(&self.racks) {
            brokers.push(Broker::spawn_in_rack::<&str>(at, &seeds, rack, &[]));
        }
        brokers.iter().for_each(Broker::wait);
        let (size, mut known) = (brokers.len(), Vec::new());
        for broker in &brokers {
            let look = async || broker.addresses().await;
            known = until_seen("all brokers register", look, |all| all.len() == size).await;
            broker.until_formed().await;
        }
        brokers.sort_by_key(|b| known.iter().find(|(_, at)| *at == b.kafka).map(|k| k.0));
        brokers
    }
}
