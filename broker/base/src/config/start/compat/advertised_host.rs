//! `advertised.host.name` and `advertised.port`, which Kafka had before 3.0, and the wurstmeister/kafka image uses.
//!
//! They name the address of the listener PLAINTEXT, or of logd's default listener if there are no `listeners`.

use super::listeners::{Address, Listeners};
use super::properties::Property;
use super::translator::Translator;
use crate::config::address::join_host_port;
use crate::config::sections::kafka::RawKafka;

const HOST: &str = "advertised.host.name";
const PORT: &str = "advertised.port";

pub(super) fn translate(t: &mut Translator<'_>, listeners: &mut Listeners) {
    let present = [HOST, PORT].map(|name| t.properties.peek(name));
    let Some(source) = present.iter().flatten().next() else {
        return;
    };
    if let Some(why) = why_ignored(t) {
        for property in present.iter().flatten() {
            t.properties.get(&property.name);
            t.ignore(property, why);
        }
    } else if listeners.client.is_empty() {
        if let Some(address) = bind_default_listener(t).and_then(|bind| advertised(t, bind)) {
            t.imply("kafka.advertise", address.text(), &source.origin);
        }
    } else if let Some(listener) = listeners.client.iter_mut().find(|l| l.name == "PLAINTEXT") {
        // Kafka 2 advertises 9092 instead, even if nothing listens there.
        let default = Address {
            host: listener.bind.host.clone(),
            port: port(t, "port").map_or(listener.bind.port, |(port, _)| port),
        };
        if let Some(address) = advertised(t, default) {
            listener.advertised = address;
        }
    }
}

fn why_ignored(t: &Translator<'_>) -> Option<&'static str> {
    if t.properties.peek("advertised.listeners").is_some() {
        Some("advertised.listeners takes precedence")
    } else if t.properties.peek("process.roles").is_some() {
        Some("Kafka 3 and later ignore it too")
    } else if t.native.has("kafka.listeners") || t.native.has("kafka.advertise") {
        Some("logd's own advertised address is set")
    } else {
        None
    }
}

/// The default listener's address. `port` moves it to another port, but nothing opens it to other interfaces.
fn bind_default_listener(t: &mut Translator<'_>) -> Option<Address> {
    if let Some(chosen) = t.native.get("kafka.addr") {
        return Address::parse(chosen);
    }
    let mut bind = Address::parse(&RawKafka::default().addr)?;
    if t.native.is_from_image("kafka.addr") {
        bind.host = "0.0.0.0".to_owned();
    }
    if let Some((port, source)) = port(t, "port") {
        bind.port = port;
        t.set("kafka.addr", bind.text(), &source);
    }
    Some(bind)
}

/// `default`, with the host and the port that are advertised instead.
fn advertised(t: &mut Translator<'_>, default: Address) -> Option<Address> {
    let port = port(t, PORT).map_or(default.port, |(port, _)| port);
    let Some(host) = t.properties.get(HOST) else {
        let host = match t.native.is_from_image("kafka.advertise") && default.is_wildcard() {
            // The image's default, because a container's own name means nothing outside it.
            true => "localhost".to_owned(),
            false => default.reachable(t).host,
        };
        return Some(Address { host, port });
    };
    let name = host.value.trim_matches(['[', ']']);
    let is_host = !name.contains(':') || name.parse::<std::net::Ipv6Addr>().is_ok();
    let address = Address::parse(&join_host_port(name, port)).filter(|_| is_host);
    if address.is_none() {
        warn_of_malformed(
            t,
            &host,
            "expected a host name or an IP address, without a port",
        );
    }
    Some(address?.reachable(t))
}

fn port(t: &mut Translator<'_>, name: &str) -> Option<(u16, Property)> {
    let property = t.properties.get(name)?;
    match property.value.parse() {
        Ok(port @ 1..) => Some((port, property)),
        _ => {
            warn_of_malformed(t, &property, "expected a port number");
            None
        }
    }
}

/// Not an error, because earlier releases started with any value.
fn warn_of_malformed(t: &mut Translator<'_>, property: &Property, why: &str) {
    let warning = format!("ignoring {}: {why}", property.label());
    t.result.warnings.push(warning);
}
