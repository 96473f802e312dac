//! Controls one emulated machine.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, ensure};
use jaco_types::NodeId;
use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};
use tokio::time::timeout;

const COMMAND_TIMEOUT: Duration = Duration::from_secs(180);

pub(crate) struct Machine {
    pub(crate) node: NodeId,
    /// Contains the kernel and the shared images, and receives the machine's own files.
    directory: PathBuf,
    emulator: Option<Child>,
}

/// Runs a program outside the machines, and returns its output.
pub(crate) async fn run(command: &mut Command) -> anyhow::Result<String> {
    let output = command.kill_on_drop(true).output().await?;
    let [stdout, stderr] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    ensure!(output.status.success(), "{:?} failed: {stdout}{stderr}", command.as_std());
    Ok(stdout.into_owned())
}

impl Machine {
    /// Creates a machine with an empty disk.
    pub(crate) async fn new(directory: &Path, node: NodeId) -> anyhow::Result<Machine> {
        let machine = Machine { node, directory: directory.to_owned(), emulator: None };
        std::fs::write(machine.file("console"), "")?;
        std::fs::write(machine.file("disk"), "")?;
        run(Command::new("mkfs.ext4").args(["-qF", "-E", "lazy_itable_init=0"]).arg(machine.file("disk")).arg("1G"))
            .await?;
        Ok(machine)
    }

    fn file(&self, name: &str) -> PathBuf {
        self.directory.join(format!("{name}{}", self.node.0))
    }

    pub(crate) fn address(&self) -> String {
        format!("10.96.0.{}", self.node.0)
    }

    pub(crate) fn power_on(&mut self, database: &str) -> anyhow::Result<()> {
        let n = self.node.0;
        // One of the databases covers disks with large sectors.
        let sector = if database == "sqlite" { 4096 } else { 512 };
        // The cloud kernel has NVMe and ext4 built in, so it needs no initramfs. Changes to the root are discarded.
        // If only one CPU is possible, QEMU 7 omits the guest's memory barriers, and a virtio queue can stall forever.
        let options = format!(
            "-m 384 -smp 1,maxcpus=2 -cpu qemu64,+rdrand -display none -no-reboot -kernel vmlinuz -monitor stdio \
             -chardev file,id=console,path=console{n},append=on -serial chardev:console \
             -drive file=root.img,format=raw,if=none,id=root,snapshot=on -device nvme,serial=root,drive=root \
             -drive file=test.img,format=raw,if=none,id=test,readonly=on -device virtio-blk-pci,drive=test \
             -drive file=disk{n},format=raw,if=none,id=disk \
             -device virtio-blk-pci,drive=disk,logical_block_size={sector},physical_block_size={sector} \
             -nic tap,ifname=tap{n},script=no,downscript=no,model=virtio-net-pci,mac=52:54:00:00:00:0{n}"
        );
        let kernel_options = format!(
            "root=/dev/nvme0n1 rw rootwait init=/init console=ttyS0 quiet panic=-1 mitigations=off MACHINE={n} \
             DATABASE={database}"
        );
        let mut command = Command::new("qemu-system-x86_64");
        command.current_dir(&self.directory).args(options.split(' ')).args(["-append", &kernel_options]);
        self.emulator = Some(command.stdin(Stdio::piped()).stdout(Stdio::null()).kill_on_drop(true).spawn()?);
        Ok(())
    }

    /// Loses everything that the machine has not sent to its disk.
    pub(crate) async fn power_off(&mut self) -> anyhow::Result<()> {
        if let Some(mut emulator) = self.emulator.take() {
            emulator.kill().await?;
        }
        Ok(())
    }

    pub(crate) fn set_paused(&self, is_paused: bool) -> anyhow::Result<()> {
        let pid = self.emulator.as_ref().and_then(|emulator| Pid::from_raw(emulator.id()?.try_into().ok()?));
        Ok(kill_process(pid.context("the machine is off")?, if is_paused { Signal::STOP } else { Signal::CONT })?)
    }

    /// Makes all I/O on the disk fail until the machine is powered on again.
    pub(crate) async fn fail_disk(&mut self) -> anyhow::Result<()> {
        self.send_to_monitor("drive_del disk").await
    }

    /// Makes all I/O on the disk hang, or lets it complete.
    pub(crate) async fn set_disk_hung(&mut self, is_hung: bool) -> anyhow::Result<()> {
        let bytes_per_second = u8::from(is_hung);
        self.send_to_monitor(&format!("block_set_io_throttle disk {bytes_per_second} 0 0 0 0 0")).await
    }

    async fn send_to_monitor(&mut self, command: &str) -> anyhow::Result<()> {
        let monitor = self.emulator.as_mut().and_then(|emulator| emulator.stdin.as_mut());
        Ok(monitor.context("the machine is off")?.write_all(format!("{command}\n").as_bytes()).await?)
    }

    pub(crate) async fn take_snapshot(&self) -> anyhow::Result<()> {
        self.set_paused(true)?;
        run(Command::new("cp").arg(self.file("disk")).arg(self.file("snapshot"))).await?;
        self.set_paused(false)
    }

    pub(crate) async fn restore_snapshot(&mut self) -> anyhow::Result<()> {
        self.power_off().await?;
        Ok(std::fs::rename(self.file("snapshot"), self.file("disk"))?)
    }

    /// Stops the traffic to the other machine, if that one is isolated too. Clients still reach both.
    pub(crate) async fn set_isolated(&self, is_isolated: bool) -> anyhow::Result<()> {
        let (tap, value) = (format!("tap{}", self.node.0), if is_isolated { "on" } else { "off" });
        run(Command::new("bridge").args(["link", "set", "dev", &tap, "isolated", value])).await.map(drop)
    }

    /// Runs a shell script inside the machine, and returns its output.
    pub(crate) async fn shell(&self, script: &str) -> anyhow::Result<String> {
        let exchange = async {
            let mut stream = TcpStream::connect((self.address(), 23)).await?;
            stream
                .write_all(format!("(set -e; {script}\n) 2>&1 </dev/null; echo \"exit $?\"; exit\n").as_bytes())
                .await?;
            let mut output = String::new();
            stream.read_to_string(&mut output).await.map(|_| output)
        };
        let output = timeout(COMMAND_TIMEOUT, exchange).await.with_context(|| format!("{script}: no response"))??;
        Ok(output.strip_suffix("exit 0\n").with_context(|| format!("{script}: {output}"))?.to_owned())
    }

    pub(crate) fn console(&self) -> String {
        String::from_utf8_lossy(&std::fs::read(self.file("console")).unwrap_or_default()).into_owned()
    }
}
