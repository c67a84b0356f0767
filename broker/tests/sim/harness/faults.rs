//! Faults: what goes wrong, how often, and for how long.

use super::rng::Rng;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// Power goes: what was not synced may be lost, torn by sector.
    PowerCut {
        broker: usize,
    },
    /// Power goes in the middle of some operation to come.
    PowerAfter {
        broker: usize,
        operations: u64,
    },
    PowerCutEverywhere,
    /// The process is killed; the machine goes on.
    Kill {
        broker: usize,
    },
    /// It hands over what it leads.
    TransferLeaders {
        broker: usize,
    },
    /// The process is told to end: it hands over first.
    Stop {
        broker: usize,
    },
    /// Nothing of it is polled for a while.
    Pause {
        broker: usize,
    },
    Isolate {
        broker: usize,
    },
    /// It is heard and hears nobody, or hears and is heard by nobody.
    Deaf {
        broker: usize,
    },
    Mute {
        broker: usize,
    },
    /// Two do not hear each other; the third hears both.
    Split {
        a: usize,
        b: usize,
    },
    /// Its own calls to `peer`, or to all, are lost, while it still answers theirs.
    CannotCall {
        broker: usize,
        peer: Option<usize>,
    },
    /// The appends of one broker, or of all, arrive late.
    SlowReplication {
        broker: Option<usize>,
        delay_ms: u64,
    },
    HungDisk {
        broker: usize,
    },
    /// Loss and delay everywhere.
    PacketLoss,
    SlowDisk {
        broker: usize,
    },
    FullDisk {
        broker: usize,
    },
    /// A replica's files turn out to be damaged: it is thrown away, and the leader writes it again.
    Damage {
        broker: usize,
    },
    /// A sync fails, and the next one says that all is well.
    SyncFails {
        broker: usize,
        syncs: u64,
    },
}

impl Fault {
    pub fn draw(rng: &mut Rng, brokers: usize) -> Self {
        let broker = rng.index(brokers);
        match rng.range(0..27) {
            0..=2 => Fault::PowerCut { broker },
            3..=4 => Fault::PowerAfter {
                broker,
                operations: rng.range(1..60),
            },
            5 => Fault::PowerCutEverywhere,
            6 => Fault::Kill { broker },
            7 => Fault::Stop { broker },
            8..=9 => Fault::Pause { broker },
            10..=11 => Fault::Isolate { broker },
            12 => Fault::Deaf { broker },
            13 => Fault::Mute { broker },
            14 => Fault::Split {
                a: broker,
                b: (broker + 1) % brokers,
            },
            15..=16 => Fault::PacketLoss,
            17 => Fault::SlowDisk { broker },
            18 => Fault::FullDisk { broker },
            19 => Fault::TransferLeaders { broker },
            20..=22 => Fault::Damage { broker },
            24 => Fault::CannotCall {
                broker,
                peer: rng.pick(&[None, Some((broker + 1) % brokers)]),
            },
            25 => Fault::SlowReplication {
                broker: rng.pick(&[None, Some(broker)]),
                delay_ms: rng.range(500..7_000),
            },
            26 => Fault::HungDisk { broker },
            _ => Fault::SyncFails {
                broker,
                syncs: rng.range(1..10),
            },
        }
    }

    /// A fault that strikes during the leadership transfers that this one starts.
    pub fn draw_companion(self, rng: &mut Rng, brokers: usize) -> Option<Self> {
        if !matches!(self, Fault::Stop { .. } | Fault::TransferLeaders { .. }) {
            return None;
        }
        let broker = rng.index(brokers);
        rng.pick(&[
            None,
            Some(Fault::HungDisk { broker }),
            Some(Fault::SlowDisk { broker }),
            Some(Fault::Stop { broker }),
        ])
    }

    /// For how long, if it is something that passes.
    pub fn lasts_ms(self, rng: &mut Rng) -> u64 {
        match self {
            Fault::Pause { .. } => rng.range(500..20_000),
            Fault::Isolate { .. }
            | Fault::Deaf { .. }
            | Fault::Mute { .. }
            | Fault::CannotCall { .. }
            | Fault::SlowReplication { .. }
            | Fault::HungDisk { .. }
            | Fault::Split { .. } => rng.range(500..12_000),
            Fault::PacketLoss | Fault::SlowDisk { .. } | Fault::FullDisk { .. } => {
                rng.range(1_000..8_000)
            }
            _ => 0,
        }
    }
}

/// How long a broker that went down stays down.
pub fn down_ms(rng: &mut Rng) -> u64 {
    if rng.chance(700) {
        rng.range(50..2_000)
    } else {
        rng.range(2_000..10_000)
    }
}
