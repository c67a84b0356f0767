//! `listeners`, `advertised.listeners` and `listener.security.protocol.map`.

use super::properties::Property;
use super::translator::Translator;
use crate::config::address::{join_host_port, split_host_port};
use crate::config::start::origin::Origin;
use std::collections::BTreeMap;
use std::net::IpAddr;
use toml::{Table, Value};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Protocol {
    pub tls: bool,
    pub sasl: bool,
}

impl Protocol {
    fn parse(name: &str) -> Option<Self> {
        let (tls, sasl) = match name.trim().to_uppercase().as_str() {
            "PLAINTEXT" => (false, false),
            "SSL" => (true, false),
            "SASL_PLAINTEXT" => (false, true),
            "SASL_SSL" => (true, true),
            _ => return None,
        };
        Some(Self { tls, sasl })
    }

    pub fn is_plaintext(self) -> bool {
        !self.tls && !self.sasl
    }
}

#[derive(Clone)]
pub(super) struct Address {
    pub host: String,
    pub port: u16,
}

impl Address {
    /// `HOST:PORT`, where a missing host means all interfaces.
    pub fn parse(text: &str) -> Option<Self> {
        let (host, port) = match text.strip_prefix(':').map(str::parse) {
            Some(Ok(port)) => ("0.0.0.0", port),
            _ => split_host_port(text)?,
        };
        let allowed = |c: char| c.is_ascii_alphanumeric() || "._-:%".contains(c);
        let host = Some(host.to_owned()).filter(|host| host.chars().all(allowed))?;
        Some(Self { host, port })
    }

    /// With this machine's name in place of a wildcard.
    pub fn reachable(&self, t: &Translator<'_>) -> Self {
        let host = self.is_wildcard().then(|| t.host.name());
        Self {
            host: host.unwrap_or_else(|| self.host.clone()),
            port: self.port,
        }
    }

    pub fn is_wildcard(&self) -> bool {
        self.host
            .parse()
            .is_ok_and(|ip: IpAddr| ip.is_unspecified())
    }

    pub fn is_loopback(&self) -> bool {
        self.host == "localhost" || self.host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
    }

    pub fn text(&self) -> String {
        join_host_port(&self.host, self.port)
    }
}

#[derive(Clone)]
pub(super) struct Listener {
    pub name: String,
    pub protocol: Protocol,
    pub bind: Address,
    pub advertised: Address,
    /// The property that declares it.
    pub source: Property,
}

#[derive(Default)]
pub(super) struct Listeners {
    pub client: Vec<Listener>,
    pub controller: Option<Listener>,
    pub inter_broker: Option<Listener>,
    /// The names and protocols of the listeners that Kafka's nodes use among themselves, the inter-broker one first.
    pub internal: Vec<(String, Protocol)>,
}

const MAP: &str = "listener.security.protocol.map";

/// `None` after an error.
pub(super) fn parse(t: &mut Translator<'_>) -> Option<Listeners> {
    let map = protocol_map(t)?;
    let controllers = t.properties.get("controller.listener.names");
    let controllers = controllers.iter().flat_map(Property::items);
    let controllers: Vec<String> = controllers.map(str::to_uppercase).collect();
    let protocol_of = |name: &String| {
        let is_controller = controllers.contains(name) && map.is_empty();
        let default =
            Protocol::parse(name).or(Protocol::parse("PLAINTEXT").filter(|_| is_controller));
        map.get(name).copied().or(default)
    };
    let advertised = t.properties.get("advertised.listeners");
    let public = match &advertised {
        Some(property) => endpoints(t, property)?,
        None => Vec::new(),
    };
    let (source, bound) = match (t.properties.get("listeners"), advertised) {
        (Some(source), _) => (source.clone(), endpoints(t, &source)?),
        // As in the images: every advertised port, on all interfaces.
        (None, Some(source)) => {
            let mut bound = public.clone();
            bound.iter_mut().for_each(|e| e.1.host = "0.0.0.0".into());
            (source, bound)
        }
        (None, None) => return without_listeners(t, &map),
    };
    let mut listeners = Listeners::default();
    for (name, bind) in bound {
        let Some(protocol) = protocol_of(&name) else {
            t.refuse(&source, format!("add the listener {name} to {MAP}"));
            return None;
        };
        let advertised = public.iter().find(|(known, _)| *known == name);
        let listener = Listener {
            advertised: advertised.map_or(&bind, |e| &e.1).reachable(t),
            source: source.clone(),
            name,
            protocol,
            bind,
        };
        match controllers.contains(&listener.name) {
            true => listeners.controller = listeners.controller.or(Some(listener)),
            false => listeners.client.push(listener),
        }
    }
    let is_known =
        |name| controllers.contains(name) || listeners.client.iter().any(|l| l.name == *name);
    if let Some((name, _)) = public.iter().find(|(name, _)| !is_known(name)) {
        t.refuse(&source, format!("{name} is advertised, but missing here"));
        return None;
    }
    let named = t.properties.get("inter.broker.listener.name");
    let named = named.or(t.properties.get("security.inter.broker.protocol"));
    let name = named.map_or("PLAINTEXT".to_owned(), |p| p.value.to_uppercase());
    let found = listeners.client.iter().find(|l| l.name == name);
    listeners.inter_broker = found.or(listeners.client.first()).cloned();
    let name = listeners.inter_broker.as_ref().map_or(&name, |l| &l.name);
    let internal = [name].into_iter().chain(controllers.first());
    let internal = internal.filter_map(|name| Some((name.clone(), protocol_of(name)?)));
    listeners.internal = internal.collect();
    Some(listeners)
}

/// logd's default listener stays, unless the configuration restricts Kafka's default one.
fn without_listeners(
    t: &mut Translator<'_>,
    map: &BTreeMap<String, Protocol>,
) -> Option<Listeners> {
    // Before Kafka 3.0, it was the address to bind.
    let host = t.properties.peek("host.name");
    if let Some(host) = host.filter(|_| t.native.is_from_image("kafka.addr")) {
        t.refuse(&host, "write the address in `listeners` instead");
        return None;
    }
    if map.get("PLAINTEXT").is_none_or(|p| p.is_plaintext()) {
        return Some(Listeners::default());
    }
    let source = t.properties.get(MAP)?;
    t.refuse(&source, "it secures a listener: set `listeners` too");
    None
}

fn protocol_map(t: &mut Translator<'_>) -> Option<BTreeMap<String, Protocol>> {
    let Some(property) = t.properties.get(MAP) else {
        return Some(BTreeMap::new());
    };
    let entries = property.items().map(|item| {
        let (name, protocol) = item.split_once(':')?;
        Some((name.trim().to_uppercase(), Protocol::parse(protocol)?))
    });
    let map = entries.collect::<Option<BTreeMap<_, _>>>();
    if map.is_none() {
        let expected = "NAME:PROTOCOL, ... with PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL";
        t.refuse(&property, format!("expected {expected}"));
    }
    map
}

fn endpoints(t: &mut Translator<'_>, property: &Property) -> Option<Vec<(String, Address)>> {
    let is_name = |name: &str| {
        name.chars()
            .all(|c| c.is_alphanumeric() || "_-".contains(c))
    };
    let mut endpoints = Vec::new();
    for item in property.items() {
        let parts = item.split_once("://").filter(|(name, _)| is_name(name));
        let parsed = parts.and_then(|(name, at)| Some((name.to_uppercase(), Address::parse(at)?)));
        let Some(endpoint) = parsed else {
            t.refuse(property, format!("{item:?} is not NAME://HOST:PORT"));
            return None;
        };
        endpoints.push(endpoint);
    }
    Some(endpoints)
}

/// One `[[kafka.listeners]]` for each client listener, without TLS and SASL so far.
pub(super) fn tables(t: &mut Translator<'_>, listeners: &Listeners) -> Vec<Table> {
    let mut tables = Vec::new();
    for listener in &listeners.client {
        let addr = t.native.get("kafka.addr").map(str::to_owned);
        let advertise = t.native.get("kafka.advertise").map(str::to_owned);
        let fields = [
            ("name", listener.name.clone()),
            ("addr", addr.unwrap_or(listener.bind.text())),
            ("advertise", advertise.unwrap_or(listener.advertised.text())),
        ];
        let mut table = Table::from_iter(fields.map(|(key, text)| (key.to_owned(), text.into())));
        let rate = "max.connection.creation.rate";
        if let Some(mut rate) = t.properties.prefixed(&listener.name, rate) {
            // To logd, 0 means no limit.
            if rate.value == "0" {
                rate.value = "1".to_owned();
            }
            set_number(t, &mut table, "kafka.connection_rate_max", &rate);
        }
        tables.push(table);
    }
    tables
}

/// Sets the listener's form of the setting `key`, unless the user has set that for all listeners.
pub(super) fn set_field(t: &Translator<'_>, table: &mut Table, key: &str, value: impl Into<Value>) {
    let field = match key {
        "tls.mode" => "tls",
        _ => key.split_once('.').map_or(key, |(_, field)| field),
    };
    if !t.native.has(key) {
        table.insert(field.to_owned(), value.into());
    }
}

pub(super) fn set_number(t: &mut Translator<'_>, table: &mut Table, key: &str, source: &Property) {
    match source.value.parse::<i64>() {
        Ok(_) if t.native.has(key) => t.overridden(source, key),
        Ok(number @ 0..) => set_field(t, table, key, number),
        _ => t.refuse(source, "expected a non-negative number"),
    }
}

/// Sets `kafka.listeners`. The translation never turns `node.insecure` on.
pub(super) fn set(
    t: &mut Translator<'_>,
    listeners: &Listeners,
    tables: Vec<Table>,
    rpc_is_exposed: bool,
) {
    let Some(source) = listeners.client.first().map(|l| &l.source) else {
        return;
    };
    let is_secured = listeners.client.iter().any(|l| !l.protocol.is_plaintext());
    if t.native.has("kafka.listeners") && is_secured {
        let why = "logd's own `kafka.listeners` would replace listeners with TLS or SASL: remove one of the two";
        return t.refuse(source, why);
    }
    let for_one = ["kafka.addr", "kafka.advertise"];
    let for_one = for_one.into_iter().find(|key| t.native.has(key));
    if let Some(key) = for_one.filter(|_| tables.len() > 1 && !t.native.has("kafka.listeners")) {
        let why = format!("logd's own `{key}` cannot apply to several listeners: remove it");
        return t.refuse(source, why);
    }
    let authenticates = |table: &Table| table.get("required") == Some(&Value::Boolean(true));
    let is_local = |table: &Table| {
        let addr = table.get("addr").and_then(Value::as_str);
        let addr = addr.and_then(Address::parse);
        !t.native.has("kafka.listeners") && addr.is_some_and(|addr| addr.is_loopback())
    };
    let any_authenticates = tables.iter().any(authenticates);
    let is_closed = tables.iter().all(|l| authenticates(l) || is_local(l));
    t.result.restricts_access |= any_authenticates || is_closed;
    // These services may rely on the image's `node.insecure`, which no variable can turn on again.
    let services = ["s3.listen", "schema_registry.listen", "zookeeper.listen"];
    let has_services = services.iter().any(|key| t.native.has(key));
    let is_secure = match has_services {
        true => tables.iter().all(authenticates),
        false => any_authenticates && is_closed,
    };
    if t.native.is_from_image("node.insecure") && is_secure && !rpc_is_exposed {
        t.imply("node.insecure", false, &source.origin);
    }
    let tables = tables.into_iter().map(Value::Table).collect::<Vec<_>>();
    t.set("kafka.listeners", tables, source);
}

/// A witness serves no clients, but every node has a Kafka listener.
pub(super) fn set_for_witness(t: &mut Translator<'_>, origin: &Origin) {
    t.imply("kafka.addr", "127.0.0.1:0", origin);
    t.imply("kafka.advertise", "", origin);
}
