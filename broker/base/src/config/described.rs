//! A broker, topic or group setting as DescribeConfigs reports it.

/// What a value is, as Kafka tells its clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Boolean,
    String,
    Int,
    Short,
    Long,
    Double,
    List,
}

/// Where a value comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Source {
    /// The topic says so.
    Topic,
    /// The group says so.
    Group,
    /// It was set for this broker while it ran.
    BrokerNow,
    /// It was set for all brokers while they ran.
    AllBrokersNow,
    /// This broker's settings say so, since it started.
    Broker,
    /// Nobody has set it.
    Default,
}

/// One of the values that a configuration has or would have.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Layer {
    /// Its name at that source: brokers have other names for most.
    pub name: String,
    pub value: String,
    pub source: Source,
}

/// One configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigEntry {
    pub name: String,
    pub kind: Kind,
    /// No other value can be set.
    pub read_only: bool,
    pub documentation: String,
    /// The value that applies, then the one that would apply without it, and so on; at least one.
    pub layers: Vec<Layer>,
}

impl ConfigEntry {
    /// The value that applies.
    pub fn value(&self) -> &str {
        self.layers.first().map_or("", |l| &l.value)
    }

    /// Where that comes from.
    pub fn source(&self) -> Source {
        self.layers.first().map_or(Source::Default, |l| l.source)
    }
}
