//! The seeds that other brokers are told of.
//!
//! Older builds compare how seeds are written, and found a cluster if all lists are alike. So a
//! list must mean the same brokers to everybody who reads it. A broker that has been a member must
//! not look like one that waits for a cluster.

use crate::cluster::{BrokerSpec, DataDir, MembershipFile};
use std::net::IpAddr;

/// The seeds as others are told of them. None if the broker has been a member of a cluster: nobody
/// may count on it before it says which cluster that is.
pub(super) fn as_told(broker: &BrokerSpec, data_dir: &DataDir) -> Vec<String> {
    // A card that cannot be read ends the start a little later, and says why.
    match MembershipFile::read(data_dir) {
        Ok(None) => to_others(&broker.seeds, &broker.rpc_addr),
        Ok(Some(_)) | Err(_) => Vec::new(),
    }
}

/// Replaces loopback with this machine's own name, because loopback is another machine to each
/// reader.
fn to_others(seeds: &[String], own_address: &str) -> Vec<String> {
    let own_host = own_address.rsplit_once(':').map_or("", |(host, _)| host);
    let told = |seed: &String| match seed.rsplit_once(':') {
        Some((host, port)) if is_loopback(host) && !is_loopback(own_host) => {
            format!("{own_host}:{port}")
        }
        _ => seed.clone(),
    };
    seeds.iter().map(told).collect()
}

fn is_loopback(host: &str) -> bool {
    let ip = host.trim_start_matches('[').trim_end_matches(']').parse();
    host.eq_ignore_ascii_case("localhost") || ip.is_ok_and(|ip: IpAddr| ip.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loopback_is_told_by_the_name_that_others_know() {
        let seeds = ["localhost:1", "127.0.0.1:2", "[::1]:3", "b:1"].map(String::from);
        let told = to_others(&seeds, "a:1");
        assert_eq!(told, ["a:1", "a:2", "a:3", "b:1"]);
        assert_eq!(
            to_others(&seeds, "127.0.0.1:1"),
            seeds,
            "all are on this machine"
        );
    }
}
