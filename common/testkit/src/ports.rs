//! Reserves TCP ports on loopback.
//!
//! A server that binds port 0 and keeps its socket needs none of this. Reserve a port if it must be
//! known beforehand, or must stay unused while its server is down.
//!
//! Ports are reserved in blocks. The lock of a block is a UDP socket on its first port: every
//! process of every user sees it, and the kernel releases it however the test ends.

use crate::wait::Deadline;
use socket2::{Domain, Socket, Type};
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::ops::Range;
use std::sync::Mutex;
use std::time::Duration;

/// The size of a block, and the distance between the ports of two nodes of `consigner dev`.
pub const PORTS_PER_NODE: u16 = 10;

/// Below the ports of the released directories, of `consigner bench` and of outgoing connections.
const PORTS: Range<u16> = 10_000..18_000;

/// Consecutive blocks of ports, released on drop.
#[derive(Debug)]
pub struct Reservation {
    _locks: Vec<UdpSocket>,
}

impl Reservation {
    /// Waits for exactly these ports, for a cluster whose addresses are part of its stored data.
    pub fn wait_for(base: u16, nodes: u16) -> Self {
        let what = format!("the ports from {base} to be free");
        Deadline::after(Duration::from_secs(300)).eventually(&what, || Self::try_new(base, nodes))
    }

    fn try_new(base: u16, nodes: u16) -> Option<Self> {
        let mut ports = base..base + nodes * PORTS_PER_NODE;
        let blocks = ports.clone().step_by(PORTS_PER_NODE.into());
        let locks = blocks
            .map(|port| UdpSocket::bind((Ipv4Addr::LOCALHOST, port)).ok())
            .collect::<Option<_>>()?;

        ports.all(is_unused).then_some(Self { _locks: locks })
    }
}

/// Reserves a block for each of `nodes` until this process ends, and returns the first port.
pub fn reserve_nodes(nodes: u16) -> u16 {
    static HELD: Mutex<Vec<Reservation>> = Mutex::new(Vec::new());

    // Each process starts elsewhere, so that a client that outlives its test does not meet the next
    // test's server.
    let mut bases: Vec<u16> = (PORTS.start..PORTS.end - nodes * PORTS_PER_NODE)
        .step_by(PORTS_PER_NODE.into())
        .collect();
    let start = std::process::id() as usize * 31 % bases.len();
    bases.rotate_left(start);

    for base in bases {
        if let Some(reservation) = Reservation::try_new(base, nodes) {
            HELD.lock().unwrap().push(reservation);
            return base;
        }
    }

    panic!(
        "no ports for {nodes} nodes are free in {PORTS:?}; stop other test runs, or raise `ulimit -n`"
    );
}

/// Reserves one port until this process ends.
pub fn reserve_port() -> u16 {
    static SPARE: Mutex<Range<u16>> = Mutex::new(0..0);

    let mut spare = SPARE.lock().unwrap();
    if spare.is_empty() {
        let base = reserve_nodes(1);
        *spare = base..base + PORTS_PER_NODE;
    }
    spare.next().unwrap()
}

/// Binds without listening. A child that another thread forks meanwhile holds a copy of the socket
/// for a moment, and a listening copy would keep the real server out.
fn is_unused(port: u16) -> bool {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    socket.set_reuse_address(true).unwrap();
    socket
        .bind(&SocketAddr::from((Ipv4Addr::UNSPECIFIED, port)).into())
        .is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;
    use std::net::TcpListener;

    #[test]
    fn every_block_of_a_reservation_is_locked() {
        let base = reserve_nodes(3);
        for node in 0..3 {
            assert!(
                Reservation::try_new(base + node * PORTS_PER_NODE, 1).is_none(),
                "node {node}"
            );
        }
    }

    #[test]
    fn no_port_is_handed_out_twice() {
        let ports: BTreeSet<u16> = (0..25).map(|_| reserve_port()).collect();
        assert_eq!(ports.len(), 25);
    }

    #[test]
    fn a_block_with_a_listener_is_not_reserved() {
        // Off the grid of blocks, so that only the listener can be in the way.
        let base = reserve_nodes(3);
        let _listener = TcpListener::bind(("127.0.0.2", base + 5)).unwrap();
        assert!(Reservation::try_new(base + 1, 1).is_none());
        assert!(Reservation::try_new(base + 11, 1).is_some());
    }
}
