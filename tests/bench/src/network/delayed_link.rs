//! Connects two hosts by a link that delays every packet, because many VM kernels lack netem.

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::AsRawFd;
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use jaco_lab::Host;

use super::shell;

const DEVICE: &str = "far0";
/// The usual MTU on the internet. With a larger one, the kernel grows its TCP window at a different rate.
const MTU: usize = 1500;
/// The address of the second host on the link.
pub(super) const FAR_END: &str = "192.0.2.2";

/// Creates the link. Its threads run until the process exits.
pub(super) fn join(near: &Host, far: &Host, one_way: Duration) -> anyhow::Result<()> {
    let open = |host: &Host, address: &str| {
        let device = host.inside(open_device)??;
        shell(
            host,
            &format!("ip address add {address}/30 dev {DEVICE}; ip link set {DEVICE} mtu {MTU} txqueuelen 10000 up"),
        )?;
        anyhow::Ok(device)
    };
    let (near, far) = (open(near, "192.0.2.1")?, open(far, FAR_END)?);
    delay(near.try_clone()?, far.try_clone()?, one_way);
    delay(far, near, one_way);
    Ok(())
}

#[allow(unsafe_code)]
fn open_device() -> io::Result<File> {
    let device = File::options().read(true).write(true).open("/dev/net/tun")?;
    // A `struct ifreq`: the name, and then the flags.
    let mut request = [0_u8; size_of::<libc::ifreq>()];
    request[..DEVICE.len()].copy_from_slice(DEVICE.as_bytes());
    request[libc::IFNAMSIZ..][..2].copy_from_slice(&((libc::IFF_TUN | libc::IFF_NO_PI) as u16).to_ne_bytes());
    // SAFETY: the kernel reads and writes at most one `ifreq`, which fits in the array.
    if unsafe { libc::ioctl(device.as_raw_fd(), libc::TUNSETIFF, request.as_mut_ptr()) } < 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(device)
}

fn delay(mut from: File, mut to: File, by: Duration) {
    let (sender, queue) = mpsc::channel::<(Instant, Vec<u8>)>();
    thread::spawn(move || {
        let mut packet = vec![0; MTU];
        while from
            .read(&mut packet)
            .is_ok_and(|length| sender.send((Instant::now() + by, packet[..length].to_vec())).is_ok())
        {}
    });
    thread::spawn(move || {
        for (due, packet) in queue {
            #[allow(clippy::disallowed_methods, reason = "the delay is what this thread is for")]
            thread::sleep(due.saturating_duration_since(Instant::now()));
            let _may_be_lost = to.write(&packet);
        }
    });
}
