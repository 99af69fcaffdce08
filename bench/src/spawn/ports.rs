//! The ports of child stores. A port is free until its store has started, and again while that store is down, so
//! another load generator or demo on the same machine could choose it too.

use std::{
    hash::{BuildHasher, RandomState},
    net::{TcpListener, UdpSocket},
};

use anyhow::{Result, ensure};

use crate::limits::STORE_PORTS;

/// Ports that [`free_addresses`] gives to nobody else, in any process, until this value is dropped.
#[must_use]
pub struct ReservedPorts {
    /// Only one socket can bind a UDP port, and the store can still bind the TCP port of that number.
    _sockets: Vec<UdpSocket>,
}

/// Returns free addresses on the loopback interface for child stores. They ascend, so the first store bootstraps the cluster.
pub fn free_addresses(count: usize) -> Result<(Vec<String>, ReservedPorts)> {
    let mut ports: Vec<u16> = STORE_PORTS.collect();
    // The clients of a cluster that has just ended should not find the next one at its addresses.
    let order = RandomState::new();
    ports.sort_by_cached_key(|port| order.hash_one(port));
    let reserve = |port| {
        let address = format!("127.0.0.1:{port}");
        let socket = UdpSocket::bind(&address).ok()?;
        TcpListener::bind(&address).is_ok().then_some((address, socket))
    };
    let (mut addresses, sockets): (Vec<_>, _) = ports.into_iter().filter_map(reserve).take(count).unzip();
    ensure!(addresses.len() == count, "fewer than {count} of the ports {STORE_PORTS:?} are free");
    addresses.sort();
    Ok((addresses, ReservedPorts { _sockets: sockets }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_clusters_get_different_ports_although_no_store_listens_yet() {
        // By chance alone they would share about eight.
        let [(one, _of_one), (other, _of_other)] = [(); 2].map(|()| free_addresses(300).unwrap());
        assert_eq!(one.iter().find(|address| other.contains(address)), None);
    }
}
