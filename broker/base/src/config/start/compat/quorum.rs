//! KRaft's roles and voters, as logd's seeds and inter-broker listener.
//!
//! That listener carries both metadata and records, so it is never less protected than Kafka's controller listener or
//! its inter-broker listener: if either has TLS or SASL, it uses mTLS or stays on loopback. It also serves operators, so a
//! single broker keeps it on loopback unless Kafka's configuration opens it.

use super::listeners::{self, Address, Listener, Listeners};
use super::properties::Property;
use super::translator::Translator;
use crate::config::start::origin::Origin;

/// For nodes without a controller listener.
const RPC_PORT: u16 = 9645;

/// What the rest of the translation needs to know about the inter-broker listener.
#[derive(Default)]
pub(super) struct RpcPlan {
    pub mutual_tls: Option<MutualTls>,
    /// It accepts plaintext connections from other machines.
    pub is_exposed: bool,
}

pub(super) struct MutualTls {
    /// The Kafka listener whose protection requires it, and whose stores it uses.
    pub listener: String,
    pub source: Property,
}

struct Voter {
    id: Option<String>,
    address: Address,
}

/// This node's inter-broker listener, before it is secured.
struct Endpoint {
    bind: Address,
    advertised: Address,
}

pub(super) fn translate(t: &mut Translator<'_>, listeners: &Listeners) -> RpcPlan {
    let roles = t.properties.get("process.roles");
    let has_role = |role| roles.iter().flat_map(Property::items).any(|r| r == role);
    let is_controller = has_role("controller");
    match &roles {
        Some(roles) if roles.items().any(|r| r != "broker" && r != "controller") => {
            t.refuse(roles, "expected broker, controller, or both");
        }
        // Witnesses alone cannot form a cluster.
        Some(roles) if !has_role("broker") && !t.native.has("node.seeds") => {
            let why = "logd needs no dedicated controllers: remove these nodes, and set \
                       LOGD_NODE__SEEDS=HOST:9645,... on the brokers, with every broker's host";
            t.refuse(roles, why);
        }
        Some(roles) if !has_role("broker") => {
            t.set("node.role", "witness", roles);
            listeners::set_for_witness(t, &roles.origin);
        }
        _ => {}
    }
    let (voters, voters_source) = voters(t, roles.as_ref());
    let any_listener = listeners.controller.iter().chain(&listeners.client).next();
    let authorizer = t.properties.peek("authorizer.class.name");
    let source = voters_source.or(any_listener.map(|l| l.source.clone()));
    let Some(source) = source.or(authorizer.clone()) else {
        return RpcPlan::default();
    };
    let endpoint = match is_controller && !voters.is_empty() {
        true => controller_endpoint(t, listeners, &voters, &source),
        false => broker_endpoint(t, listeners),
    };
    let has_seeds = t.native.get("node.seeds").is_some_and(|s| !s.is_empty());
    let is_alone = !has_seeds && voters.len() <= usize::from(is_controller);
    if !is_alone && !voters.is_empty() {
        let seeds: Vec<String> = voters.iter().map(|v| v.address.text()).collect();
        t.imply("node.seeds", seeds, &source.origin);
    }

    let native_addr = t.native.get("rpc.addr").and_then(Address::parse);
    let protected = listeners.internal.iter().filter(|l| !l.1.is_plaintext());
    let protected = protected.min_by_key(|(_, protocol)| !protocol.tls);
    let mode = t.native.get("rpc.tls");
    let may_be_local = native_addr.as_ref().is_none_or(Address::is_loopback);
    // Without a controller listener, only the image's default would open the port.
    let is_image_default = voters.is_empty() && t.native.is_from_image("rpc.addr");
    // Other brokers can have joined one that advertises the port, although it has no seeds.
    let is_advertised = t.native.has("rpc.advertise");
    let is_open = |l: &Listener| {
        l.protocol.is_plaintext()
            && (l.bind.is_wildcard() || (is_advertised && !l.bind.is_loopback()))
    };
    let inter_broker = listeners.inter_broker.as_ref();
    let local = inter_broker.filter(|l| l.bind.is_loopback());
    let is_exposed = endpoint.as_ref().is_some_and(|e| !e.bind.is_loopback());
    let reason = match (protected, local) {
        (Some((name, _)), _) => Some(format!("Kafka's listener {name} is secured")),
        (None, Some(local)) if is_exposed || is_image_default => {
            Some(format!("Kafka's listener {} is on loopback", local.name))
        }
        _ if is_image_default
            && (authorizer.is_some() || !listeners.client.iter().any(is_open)) =>
        {
            Some("Kafka's configuration restricts access".to_owned())
        }
        _ => None,
    };
    if let Some(reason) = reason.filter(|_| is_alone && mode.is_none() && may_be_local) {
        let port = endpoint.map_or(RPC_PORT, |e| e.bind.port);
        t.imply("rpc.addr", format!("127.0.0.1:{port}"), &source.origin);
        set_plaintext(t, &source.origin);
        t.result.notes.push(format!(
            "the inter-broker listener stays on loopback, because {reason} and this is the only broker"
        ));
        return RpcPlan::default();
    }
    // A single broker without KRaft keeps logd's defaults.
    let endpoint = endpoint.filter(|_| !is_alone || !voters.is_empty());
    if let Some(endpoint) = &endpoint {
        t.imply("rpc.addr", endpoint.bind.text(), &source.origin);
        t.imply("rpc.advertise", endpoint.advertised.text(), &source.origin);
    }
    match protected.filter(|_| mode != Some("off")) {
        Some((name, _)) if mode.is_none() && listeners.internal.iter().any(|l| l.1.sasl) => {
            let why = format!(
                "{name} is secured, but logd's brokers do not use SASL among themselves. Set LOGD_RPC__TLS=on for mTLS \
                 with the keystore and truststore, whose certificates then also identify operators, or \
                 LOGD_RPC__TLS=off to leave the inter-broker port open to its network"
            );
            t.refuse(&source, why);
            RpcPlan::default()
        }
        Some((name, _)) => {
            t.imply("rpc.tls", "on", &source.origin);
            set_peers(t, &voters, is_controller, &source);
            let mutual_tls = MutualTls {
                listener: name.clone(),
                source,
            };
            RpcPlan {
                mutual_tls: Some(mutual_tls),
                is_exposed: mode == Some("optional"),
            }
        }
        None => {
            if !has_own_access_rules(t) {
                set_plaintext(t, &source.origin);
            }
            let bind = native_addr.or(endpoint.map(|e| e.bind));
            let in_image = t.native.is_from_image("rpc.addr");
            RpcPlan {
                mutual_tls: None,
                is_exposed: bind.map_or(in_image, |bind| !bind.is_loopback()),
            }
        }
    }
}

/// Kafka's plaintext listeners between nodes admit everybody too, unless an authorizer applies ACLs to them.
pub(super) fn check_if_open(t: &mut Translator<'_>, plan: &RpcPlan) {
    let is_chosen =
        t.native.has("rpc.tls") || t.native.has("tls.ca_file") || has_own_access_rules(t);
    if !plan.is_exposed || !t.result.restricts_access || is_chosen {
        return;
    }
    let authorizer = t.properties.get("authorizer.class.name");
    if let Some(class) = authorizer.filter(|_| !t.native.has("auth.acls")) {
        t.refuse(
            &class,
            "ACLs do not apply to logd's inter-broker port, and it would be plaintext, so anyone who can reach it could \
             replace passwords. Use SSL between the nodes, set tls.ca_file, or open the port with LOGD_RPC__TLS=off",
        );
    } else {
        t.result.warnings.push(
            "the inter-broker listener is plaintext, as Kafka's was: anyone who can reach it bypasses logins and ACLs. \
             Restrict its network, or use SSL between the nodes"
                .to_owned(),
        );
    }
}

/// Whether logd's own settings add logins or ACLs. Kafka's plaintext listeners then do not count as opening the port.
fn has_own_access_rules(t: &Translator<'_>) -> bool {
    let mechanisms = t.native.get("auth.mechanisms");
    mechanisms.is_some_and(|names| !names.is_empty()) || t.native.get("auth.acls") == Some("on")
}

/// Keeps Kafka's keystore and truststore from turning mTLS on. logd's own CA file still does.
fn set_plaintext(t: &mut Translator<'_>, origin: &Origin) {
    if !t.native.has("tls.ca_file") {
        t.imply("rpc.tls", "off", origin);
    }
}

/// The voters, and the property that lists them. None if logd's own seeds replace them.
fn voters(t: &mut Translator<'_>, roles: Option<&Property>) -> (Vec<Voter>, Option<Property>) {
    let zookeeper = t.properties.get("zookeeper.connect");
    let listed = t.properties.get("controller.quorum.voters");
    let listed = listed.or_else(|| t.properties.get("controller.quorum.bootstrap.servers"));
    if t.native.has("node.seeds") {
        for property in listed.iter().chain(&zookeeper) {
            t.overridden(property, "node.seeds");
        }
        return (Vec::new(), None);
    }
    let Some(listed) = listed else {
        let seeds = "LOGD_NODE__SEEDS=HOST:9645,... with every broker's host";
        if let Some(roles) = roles {
            t.refuse(roles, format!("set controller.quorum.voters, or {seeds}"));
        } else if let Some(zookeeper) = &zookeeper {
            let why = format!(
                "logd's brokers do not find each other through ZooKeeper: remove it for a single broker, or set {seeds}"
            );
            t.refuse(zookeeper, why);
        }
        return (Vec::new(), None);
    };
    if let Some(zookeeper) = &zookeeper {
        t.ignore(zookeeper, "brokers do not connect to ZooKeeper");
    }
    let mut voters = Vec::new();
    for item in listed.items() {
        let (id, address) = item.split_once('@').unwrap_or(("", item));
        match Address::parse(address.trim()) {
            Some(address) => voters.push(Voter {
                id: Some(id.trim().to_owned()).filter(|id| !id.is_empty()),
                address: address.reachable(t),
            }),
            None => t.refuse(&listed, format!("{item:?} is not ID@HOST:PORT")),
        }
    }
    (voters, Some(listed))
}

/// A controller serves other brokers where Kafka's controller listener was.
fn controller_endpoint(
    t: &mut Translator<'_>,
    listeners: &Listeners,
    voters: &[Voter],
    source: &Property,
) -> Option<Endpoint> {
    let Some(listener) = &listeners.controller else {
        let why = "a controller needs one of controller.listener.names in `listeners`";
        t.refuse(source, why);
        return None;
    };
    let mut advertised = listener.advertised.clone();
    if voters.iter().any(|voter| voter.id.is_some()) {
        let id = t.properties.get("node.id");
        let id = id
            .or_else(|| t.properties.get("broker.id"))
            .map(|p| p.value);
        match voters.iter().find(|voter| voter.id == id) {
            Some(voter) => advertised = voter.address.clone(),
            None => t.refuse(source, "this controller's node.id must be among the voters"),
        }
    }
    let bind = listener.bind.clone();
    Some(Endpoint { bind, advertised })
}

/// Any other broker does so on the hosts of Kafka's inter-broker listener, whose port stays with the clients.
fn broker_endpoint(t: &Translator<'_>, listeners: &Listeners) -> Option<Endpoint> {
    let listener = listeners.inter_broker.as_ref()?;
    let native = t.native.get("rpc.addr").and_then(Address::parse);
    let port = native.map_or(RPC_PORT, |address| address.port);
    let at_port = |address: &Address| Address {
        host: address.host.clone(),
        port,
    };
    Some(Endpoint {
        bind: at_port(&listener.bind),
        advertised: at_port(&listener.advertised),
    })
}

/// Kafka's certificates identify brokers by host name. Only the voters' names are known.
fn set_peers(t: &mut Translator<'_>, voters: &[Voter], is_controller: bool, source: &Property) {
    if t.native.has("rpc.peers") || t.native.has("tls.cert_file") {
        return;
    }
    if !is_controller || voters.is_empty() {
        let why = "brokers authenticate each other by certificate: set LOGD_RPC__PEERS=dns:HOST,... on every node, \
                   with the names of all nodes";
        return t.refuse(source, why);
    }
    let peers = voters.iter().map(|v| format!("dns:{}", v.address.host));
    t.imply("rpc.peers", peers.collect::<Vec<_>>(), &source.origin);
}
