//! Tests the network faults, using real sockets.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use jaco_lab::{Capability, Host, eventually, need};

use super::Rig;

const SHORT_TIMEOUT: Duration = Duration::from_millis(400);
const LONG_TIMEOUT: Duration = Duration::from_secs(15);

/// Starts an echo server on one host, and connects to it from another.
fn echo(server: &Host, client: &Host) -> anyhow::Result<TcpStream> {
    let listener = server.inside(|| TcpListener::bind((server.address(), 0)))??;
    let address = listener.local_addr()?;
    let stream = client.inside(|| TcpStream::connect_timeout(&address, LONG_TIMEOUT))??;
    let (mut accepted, _) = listener.accept()?;
    // The thread exits when the connection closes.
    std::thread::spawn(move || {
        let mut byte = [0];
        while accepted.read_exact(&mut byte).and_then(|()| accepted.write_all(&byte)).is_ok() {}
    });
    Ok(stream)
}

/// Waits for one byte.
fn receive(stream: &mut TcpStream, timeout: Duration) -> std::io::Result<u8> {
    let mut byte = [0];
    stream.set_read_timeout(Some(timeout))?;
    stream.read_exact(&mut byte)?;
    Ok(byte[0])
}

/// While the link is cut, a connection stays open but carries no data. No data is lost afterward.
pub(crate) fn a_cut_stalls_connections_and_healing_lets_them_go_on(rig: &mut Rig) -> anyhow::Result<()> {
    let lab = rig.lab()?;
    let mut stream = echo(lab.host(1), lab.host(2))?;
    stream.write_all(&[1])?;
    ensure!(receive(&mut stream, LONG_TIMEOUT)? == 1);
    for round in [2, 3] {
        if round == 2 {
            lab.network().cut(lab.host(1), lab.host(2))?;
        } else {
            lab.network().partition(&[lab.host(1)], &[lab.host(2)])?;
        }
        stream.write_all(&[round])?;
        let error = receive(&mut stream, SHORT_TIMEOUT).err().context("a byte came through a cut")?;
        ensure!(error.kind() == std::io::ErrorKind::WouldBlock, "the connection broke: {error}");
        if round == 2 {
            lab.network().heal()?
        } else {
            lab.network().restore_link(lab.host(2), lab.host(1))?
        }
        ensure!(receive(&mut stream, LONG_TIMEOUT)? == round);
    }
    Ok(())
}

/// Sends datagrams from one host to another, and returns how many arrive.
fn count_delivered(from: &Host, to: &Host, count: u32) -> anyhow::Result<u32> {
    let server = to.inside(|| UdpSocket::bind((to.address(), 0)))??;
    let address = server.local_addr()?;
    let client = from.inside(|| UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)))??;
    for _ in 0..count {
        client.send_to(b"x", address)?;
    }
    server.set_read_timeout(Some(SHORT_TIMEOUT))?;
    let mut received = 0;
    while received < count && server.recv(&mut [0]).is_ok() {
        received += 1;
    }
    Ok(received)
}

/// Only one direction is cut.
pub(crate) fn a_one_way_cut_leaves_the_reverse_direction_open(rig: &mut Rig) -> anyhow::Result<()> {
    let lab = rig.lab()?;
    let (a, b) = (lab.host(1), lab.host(2));
    lab.network().cut_one_way(a, b)?;
    ensure!(count_delivered(a, b, 3)? == 0, "host1 reaches host2");
    ensure!(count_delivered(b, a, 3)? == 3, "host2 does not reach host1");
    lab.network().heal()?;
    ensure!(count_delivered(a, b, 3)? == 3, "host1 does not reach host2 after healing");
    Ok(())
}

/// An isolated host cannot exchange traffic with other hosts or with the switch, in either direction.
pub(crate) fn an_isolated_host_reaches_nobody(rig: &mut Rig) -> anyhow::Result<()> {
    let lab = rig.lab()?;
    let server = lab.host(1).inside(|| TcpListener::bind((lab.host(1).address(), 0)))??;
    let address: SocketAddr = server.local_addr()?;
    let connect = || TcpStream::connect_timeout(&address, SHORT_TIMEOUT).map(|_| ());
    lab.network().inside(connect)?.context("the switch's client reaches the host")?;
    lab.network().isolate(lab.host(1))?;
    ensure!(lab.network().inside(connect)?.is_err(), "the switch's client still reaches the host");
    ensure!(count_delivered(lab.host(1), lab.host(2), 3)? == 0 && count_delivered(lab.host(2), lab.host(1), 3)? == 0);
    lab.network().heal()?;
    lab.network().inside(connect)?.context("the switch's client reaches the host again")
}

/// About half of the datagrams arrive. The accepted range is ten standard deviations on each side, so the test does not
/// fail by chance.
pub(crate) fn loss_drops_some_frames_and_not_all(rig: &mut Rig) -> anyhow::Result<()> {
    let lab = rig.lab()?;
    lab.network().loss(lab.host(1), 10)?;
    lab.network().loss(lab.host(1), 50)?;
    for (from, to) in [(1, 2), (2, 1)] {
        let received = count_delivered(lab.host(from), lab.host(to), 500)?;
        ensure!((140..=360).contains(&received), "{received} of 500 with a loss of 50 %");
    }
    lab.network().loss(lab.host(1), 0)?;
    ensure!(count_delivered(lab.host(1), lab.host(2), 100)? == 100);
    Ok(())
}

/// A round trip takes twice the delay. On a kernel without netem, the error says that the fault is not available.
pub(crate) fn delay_holds_frames_back(rig: &mut Rig) -> anyhow::Result<()> {
    let lab = rig.lab()?;
    let delay = Duration::from_millis(100);
    if let Err(skipped) = need(&[Capability::Netem]) {
        let error = lab.network().delay(lab.host(1), delay).err().context("a delay without netem")?;
        ensure!(error.to_string().contains("not available here"), "{error:#}");
        return Err(skipped);
    }
    let mut stream = echo(lab.host(1), lab.host(2))?;
    lab.network().delay(lab.host(1), delay)?;
    let begin = Instant::now();
    stream.write_all(&[1])?;
    receive(&mut stream, LONG_TIMEOUT)?;
    ensure!(begin.elapsed() >= delay * 2, "{:?}", begin.elapsed());
    lab.network().heal()?;
    eventually(LONG_TIMEOUT, "the delay ends", || {
        let begin = Instant::now();
        stream.write_all(&[2]).and_then(|()| receive(&mut stream, LONG_TIMEOUT)).map_err(|error| error.to_string())?;
        if begin.elapsed() < delay { Ok(()) } else { Err(format!("{:?}", begin.elapsed())) }
    })
}
