//! Tests which of this host's addresses other servers can reach, before `jaco cluster init --ssh` installs anything.
//!
//! The probe listens on the cluster's ports and prints an [`Offer`] as one line of JSON. It then reads a line with a
//! list of [`Target`]s, prints those that responded, and keeps listening until its input ends.

use std::io::{self, BufRead, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::path::Path;
use std::thread;
use std::time::Duration;

use anyhow::Context;
use jaco_types::Protocol;
use jaco_types::probe::{Offer, Reached, Target};

use crate::config::{Config, HostEnvironment, Interface, candidates, public_interfaces};

const TIMEOUT: Duration = Duration::from_secs(2);
const UDP_ATTEMPTS: u32 = 4;

pub(crate) fn run(path: &Path, host: &HostEnvironment) -> anyhow::Result<()> {
    let offer = offer(path, host)?;
    // The threads end with the process.
    for (protocol, port) in offer.ports {
        let (address, id) = ((Ipv4Addr::UNSPECIFIED, port), offer.id.clone());
        let in_use = || format!("cannot listen on port {port}/{}", protocol.as_str());
        match protocol {
            Protocol::Tcp => {
                let listener = TcpListener::bind(address).with_context(in_use)?;
                thread::spawn(move || listener.incoming().flatten().for_each(|mut own| _ = own.write(id.as_bytes())));
            }
            Protocol::Udp => {
                let socket = UdpSocket::bind(address).with_context(in_use)?;
                thread::spawn(move || {
                    while let Ok((_, sender)) = socket.recv_from(&mut [0]) {
                        socket.send_to(id.as_bytes(), sender).ok();
                    }
                });
            }
        }
    }
    writeln!(io::stdout(), "{}", serde_json::to_string(&offer)?)?;
    for line in io::stdin().lock().lines() {
        let targets: Vec<Target> = serde_json::from_str(&line?)?;
        let threads = Vec::from_iter(targets.into_iter().map(|target| thread::spawn(|| reach(target).ok())));
        let reached = Vec::from_iter(threads.into_iter().filter_map(|thread| thread.join().ok()?));
        writeln!(io::stdout(), "{}", serde_json::to_string(&reached)?)?;
    }
    Ok(())
}

fn offer(path: &Path, host: &HostEnvironment) -> anyhow::Result<Offer> {
    let private = candidates(&host.interfaces);
    let mut environment = host.clone();
    // The configuration is invalid without a private address, but the caller may yet choose a public one.
    let placeholder = Interface { name: String::new(), address: Ipv4Addr::new(10, 0, 0, 1) };
    environment.interfaces.extend(private.is_empty().then_some(placeholder));
    let config = Config::load(path, &environment)?;
    let is_configured = !config.is_address_auto_selected || config.advertise_ip.is_some();
    let configured = config.advertised(config.cluster_addr).ip();
    let own = private.iter().copied().chain(public_interfaces(&host.interfaces)).map(|own| own.address.into());
    Ok(Offer {
        id: format!("{:016x}", rand::random::<u64>()),
        hostname: config.hostname.to_string(),
        addresses: if is_configured { vec![configured] } else { own.collect() },
        default_address: (is_configured || !private.is_empty()).then_some(configured),
        ports: [
            (Protocol::Tcp, config.listen_addr.port()),
            (Protocol::Tcp, config.cluster_addr.port()),
            (Protocol::Udp, config.wg_port),
        ],
    })
}

fn reach(target: Target) -> io::Result<Reached> {
    let mut response = vec![0; target.id.len()];
    let source = match target.protocol {
        Protocol::Tcp => {
            let mut stream = TcpStream::connect_timeout(&target.address, TIMEOUT)?;
            stream.set_read_timeout(Some(TIMEOUT))?;
            stream.read_exact(&mut response)?;
            stream.local_addr()?
        }
        Protocol::Udp => exchange(target.address, &mut response)?,
    };
    if response != target.id.as_bytes() {
        return Err(io::Error::other("another host has this address"));
    }
    Ok(Reached { target, source: source.ip() })
}

/// Accepts the response from any address, as WireGuard does.
fn exchange(address: SocketAddr, response: &mut [u8]) -> io::Result<SocketAddr> {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
    socket.set_read_timeout(Some(TIMEOUT / UDP_ATTEMPTS))?;
    let mut attempt = || socket.send_to(&[0; 16], address).and_then(|_| socket.recv(response));
    (0..UDP_ATTEMPTS).find_map(|_| attempt().ok()).ok_or(io::ErrorKind::TimedOut)?;
    socket.local_addr()
}
