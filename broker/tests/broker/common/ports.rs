//! Ports for test brokers, unique across threads and across test processes.

use parking_lot::Mutex;
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::Range;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{self, UnixDatagram};
use tokio::net::TcpSocket;

/// Below the ephemeral range, so that no outgoing connection takes a port before the broker binds it.
const PORTS: Range<u16> = 16_000..32_000;
const BLOCK_SIZE: u16 = 100;

/// Returns an unused port that no other test gets, even while its broker is stopped.
pub fn free_port() -> SocketAddr {
    static UNUSED: Mutex<Range<u16>> = Mutex::new(0..0);
    let mut unused = UNUSED.lock();
    loop {
        let Some(port) = unused.next() else {
            *unused = reserve_block();
            continue;
        };
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        // The probe must not listen: a forked child holds a copy until exec, and would accept the broker's connections.
        let probe = TcpSocket::new_v4().expect("a socket");
        probe.set_reuseaddr(true).expect("SO_REUSEADDR");
        if probe.bind(address).is_ok() {
            return address;
        }
    }
}

/// Locks a block of ports by binding an abstract socket, which the kernel releases when the process exits.
fn reserve_block() -> Range<u16> {
    for first in PORTS.step_by(BLOCK_SIZE.into()) {
        let name = net::SocketAddr::from_abstract_name(format!("logd-test-ports-{first}"));
        if let Ok(lock) = UnixDatagram::bind_addr(&name.expect("a short name")) {
            std::mem::forget(lock);
            return first..first + BLOCK_SIZE;
        }
    }
    panic!("all ports of {PORTS:?} are reserved by running tests");
}
