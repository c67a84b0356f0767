//! Brokers whose addresses changed while they were down, and brokers on IPv6.

use crate::common::pki::{ADMIN, Pki, tls};
use crate::common::traffic::{consume_all, produce_all};
use crate::common::{Addresses, Broker, PATIENCE, free_addresses, until, until_seen};
use logd_client::{Client, RetryPolicy};
use rcgen::SanType;
use std::collections::BTreeSet;
use std::net::{Ipv6Addr, SocketAddr, TcpListener};

fn seeds(places: &[Addresses]) -> String {
    let all: Vec<String> = places.iter().map(|p| p[2].to_string()).collect();
    all.join(",")
}

fn place_of(member: &Broker) -> Addresses {
    [member.kafka, member.admin, member.rpc]
}

/// Kills all brokers, starts them at `places`, and waits until they serve.
fn relocate(members: &mut [Broker], places: &[Addresses], seeds: &str) {
    members.iter_mut().for_each(Broker::kill);
    for (member, place) in members.iter_mut().zip(places) {
        member.respawn_at(*place, seeds);
    }
    members.iter().for_each(Broker::wait);
}

/// Waits until the metadata has three voters and every broker has stored the addresses of all others.
async fn wait_until_formed(members: &[Broker]) {
    let voters = async || members[0].quorum().await.0.len();
    until_seen("three brokers vote", voters, |count| *count >= 3).await;
    wait_until_addresses_are_stored(members);
}

fn wait_until_addresses_are_stored(members: &[Broker]) {
    for member in members {
        for peer in members.iter().filter(|peer| peer.rpc != member.rpc) {
            until("a peer's address is stored", || {
                member.membership_file().contains(&peer.rpc.to_string())
            });
        }
    }
}

async fn assert_records_survive(mut members: Vec<Broker>, places: &[Addresses], seeds: &str) {
    wait_until_formed(&members).await;
    members[0].create("kept", &[&[1, 2, 3]]).await;
    produce_all(&[members[0].kafka], "kept", 0..10);
    relocate(&mut members, places, seeds);
    wait_until_formed(&members).await;
    let bootstrap = [members[0].kafka];
    produce_all(&bootstrap, "kept", 10..20);
    assert_eq!(consume_all(&bootstrap, "kept"), Vec::from_iter(0..20));
}

/// Waits until the client is told exactly these addresses.
async fn wait_until_advertised(client: &Client, places: &[Addresses]) {
    let expected: BTreeSet<String> = places.iter().map(|p| p[0].to_string()).collect();
    let look = async || {
        let brokers = client.admin().describe_cluster().await.ok()?.brokers;
        Some(brokers.into_iter().map(|b| b.addr).collect::<BTreeSet<_>>())
    };
    until_seen("the addresses are advertised", look, |seen| {
        seen.as_ref() == Some(&expected)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn five_moved_brokers_find_each_other_through_one_seed() {
    let places = [(); 5].map(|()| free_addresses());
    assert_records_survive(
        Broker::cluster(5).start().await,
        &places,
        &seeds(&places[4..]),
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_moved_broker_rejoins_a_full_restart_without_seeds() {
    let members = Broker::cluster(3).start().await;
    let places = [
        free_addresses(),
        place_of(&members[1]),
        place_of(&members[2]),
    ];
    assert_records_survive(members, &places, "").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn brokers_of_a_secured_cluster_swap_addresses_and_move() {
    let (pki, first) = (
        Pki::new(),
        [free_addresses(), free_addresses(), free_addresses()],
    );
    let begin = |number: usize| {
        let settings = pki.closed(&pki.broker(&format!("kafka-{number}")));
        Broker::spawn_with(first[number], &seeds(&first), &settings)
    };
    let mut members = [0, 1, 2].map(begin);
    members.iter().for_each(Broker::wait);
    for number in 0..3 {
        pki.until_said(&format!("identity=\"logd://broker/kafka-{number}\""));
    }
    let admin = pki.user(ADMIN);
    for places in [
        [first[1], first[2], first[0]],
        [free_addresses(), free_addresses(), free_addresses()],
    ] {
        wait_until_addresses_are_stored(&members);
        relocate(&mut members, &places, &seeds(&places));
        let client = Client::builder([places[0][0].to_string()]).tls(tls(&admin));
        let client = client.retry(RetryPolicy::until(PATIENCE)).build();
        wait_until_advertised(&client, &places).await;
    }
}

/// Places for three brokers on `::1`; `None` if IPv6 is disabled, as in many containers.
fn ipv6_places() -> Option<[Addresses; 3]> {
    if let Err(error) = TcpListener::bind((Ipv6Addr::LOCALHOST, 0)) {
        eprintln!("skipped: this machine has no IPv6 loopback address: {error}");
        return None;
    }
    let on_ipv6 = |free: SocketAddr| SocketAddr::from((Ipv6Addr::LOCALHOST, free.port()));
    Some([(); 3].map(|()| free_addresses().map(on_ipv6)))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_moves_to_advertised_ipv6_addresses() {
    let Some(places) = ipv6_places() else { return };
    let mut members = Broker::cluster(3).start().await;
    for member in &mut members {
        member.set_all(&[("LOGD_RPC__ADVERTISE", "[::1]:0")]);
    }
    assert_records_survive(members, &places, &seeds(&places)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_secured_cluster_advertises_the_ipv6_addresses_of_its_certificates() {
    let Some(places) = ipv6_places() else { return };
    let pki = Pki::new();
    let members = [0, 1, 2].map(|number| {
        let name = format!("kafka-{number}");
        let identity = format!("logd://broker/{name}").try_into().expect("a URI");
        let names = [
            SanType::IpAddress(Ipv6Addr::LOCALHOST.into()),
            SanType::URI(identity),
        ];
        let settings = pki.closed(&pki.issue(&name, &name, &names));
        Broker::spawn_with(places[number], &seeds(&places), &settings)
    });
    members.iter().for_each(Broker::wait);
    let client = Client::builder([places[0][0].to_string()]).tls(tls(&pki.user(ADMIN)));
    let client = client.retry(RetryPolicy::until(PATIENCE)).build();
    wait_until_advertised(&client, &places).await;
}

#[test]
fn brokers_warn_if_they_advertise_the_same_address() {
    let folder = tempfile::tempdir().expect("a directory");
    let log = folder.path().join("log").display().to_string();
    let places = [(); 2].map(|()| free_addresses());
    let seeds = places.map(|place| place[2].to_string()).join(",");
    let shared = places[0][0].to_string();
    let settings = [
        ("LOGD_KAFKA__ADVERTISE", &shared),
        (crate::common::LOG, &log),
    ];
    let _brokers = places.map(|at| Broker::spawn_with(at, &seeds, &settings));
    until("both brokers warn", || {
        let logged = std::fs::read_to_string(&log).unwrap_or_default();
        logged.matches(&format!("also advertises {shared}")).count() == 2
    });
}
