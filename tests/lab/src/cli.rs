//! Parses and runs the `jaco-lab` commands.

use std::ffi::OsString;
use std::io::Write;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::Context;
use clap::{Parser, Subcommand};
use jaco_lab::{Capabilities, DataDisk, Host, JacodOptions, Lab, LabOptions, agent};

/// Run test hosts, each with its own network, Docker and jacod
///
/// JACO_LAB selects the lab. Labs with different names can run side by side.
#[derive(Debug, Parser)]
#[command(name = "jaco-lab")]
pub(crate) struct Arguments {
    #[command(subcommand)]
    command: Task,
}

#[derive(Debug, Subcommand)]
enum Task {
    /// Start a lab with jacod on each host; it runs until `down`
    Up {
        /// Number of hosts
        #[arg(default_value_t = 3)]
        hosts: usize,
        /// Do not start Docker
        #[arg(long)]
        no_docker: bool,
        /// Do not start jacod
        #[arg(long)]
        no_jacod: bool,
        /// Put /var/lib/jaco on an ext4 file system of this size
        #[arg(long, value_name = "MIB")]
        data_disk: Option<u32>,
    },
    /// Run a command on a host, or in the network of the `switch`
    Exec {
        /// host1, host2, … or switch
        host: String,
        /// The command and its arguments
        #[arg(required = true, trailing_var_arg = true, allow_hyphen_values = true)]
        command: Vec<OsString>,
    },
    /// Kill a host immediately, keeping its disks
    Kill {
        /// Host name
        host: String,
    },
    /// Boot a killed host and start its jacod
    Boot {
        /// Host name
        host: String,
    },
    /// Kill a host's jacod, and start it again
    Restart {
        /// Host name
        host: String,
    },
    /// Suspend all processes of a host
    Freeze {
        /// Host name
        host: String,
    },
    /// Resume a frozen host
    Thaw {
        /// Host name
        host: String,
    },
    /// Cut the link between two hosts
    Cut {
        /// First host
        from: String,
        /// Second host
        to: String,
        /// Drop only traffic from the first host to the second
        #[arg(long)]
        one_way: bool,
    },
    /// Disconnect a host from the network
    Isolate {
        /// Host name
        host: String,
    },
    /// Drop a host's frames at random, in each direction
    Loss {
        /// Host name
        host: String,
        /// Loss in percent; 0 removes the fault
        percent: u8,
    },
    /// Delay a host's frames, in each direction
    Delay {
        /// Host name
        host: String,
        /// Delay in milliseconds; 0 removes the fault
        milliseconds: u64,
    },
    /// Remove all network faults
    Heal,
    /// Show the state of the lab and its hosts
    Status,
    /// Show which lab features this machine supports
    Capabilities,
    /// Stop the lab and remove everything it created
    Down,
    #[command(hide = true)]
    Keep { request: String },
    #[command(hide = true)]
    Launch { folder: PathBuf },
    #[command(hide = true)]
    Init { folder: PathBuf },
    #[command(hide = true)]
    Enter {
        folder: PathBuf,
        #[arg(required = true, trailing_var_arg = true, allow_hyphen_values = true)]
        command: Vec<OsString>,
    },
    #[command(hide = true)]
    Serve {
        folder: PathBuf,
        #[arg(required = true, trailing_var_arg = true, allow_hyphen_values = true)]
        command: Vec<OsString>,
    },
}

/// Runs the command and returns the exit code.
pub(crate) fn run(arguments: Arguments) -> anyhow::Result<u8> {
    match arguments.command {
        Task::Up { hosts, no_docker, no_jacod, data_disk } => {
            let data_disk = data_disk.map_or(DataDisk::Folder, |mib| DataDisk::Ext4 { mib });
            up(&LabOptions { hosts, docker: !no_docker, data_disk, ..LabOptions::default() }, !no_jacod)?;
        }
        Task::Exec { host, command } if host == "switch" => return agent::enter_switch(&command),
        Task::Exec { host, command } => {
            let folder = lab()?.host_named(&host)?.dir().to_owned();
            return agent::enter(&folder, false, &command);
        }
        Task::Kill { host } => lab()?.host_named(&host)?.kill()?,
        Task::Boot { host } => boot(lab()?.host_named(&host)?)?,
        Task::Restart { host } => {
            let lab = lab()?;
            let host = lab.host_named(&host)?;
            host.jacod().kill9()?;
            host.start_jacod(&JacodOptions::default())?;
        }
        Task::Freeze { host } => lab()?.host_named(&host)?.freeze()?,
        Task::Thaw { host } => lab()?.host_named(&host)?.thaw()?,
        Task::Cut { from, to, one_way } => {
            let lab = lab()?;
            let (from, to) = (lab.host_named(&from)?, lab.host_named(&to)?);
            if one_way { lab.network().cut_one_way(from, to)? } else { lab.network().cut(from, to)? }
        }
        Task::Isolate { host } => {
            let lab = lab()?;
            lab.network().isolate(lab.host_named(&host)?)?;
        }
        Task::Loss { host, percent } => {
            let lab = lab()?;
            lab.network().loss(lab.host_named(&host)?, percent)?;
        }
        Task::Delay { host, milliseconds } => {
            let lab = lab()?;
            lab.network().delay(lab.host_named(&host)?, Duration::from_millis(milliseconds))?;
        }
        Task::Heal => lab()?.network().heal()?,
        Task::Status => status()?,
        Task::Capabilities => print_text(&Capabilities::detect().to_string())?,
        Task::Down => down()?,
        Task::Keep { request } => agent::keep(&request)?,
        Task::Launch { folder } => agent::launch(&folder)?,
        Task::Init { folder } => agent::init(&folder)?,
        Task::Enter { folder, command } => return agent::enter(&folder, true, &command),
        Task::Serve { folder, command } => return agent::serve(&folder, &command),
    }
    Ok(0)
}

fn lab() -> anyhow::Result<Lab> {
    Lab::attach()?.context("no lab is up: start one with `jaco-lab up`")
}

fn up(options: &LabOptions, with_jacod: bool) -> anyhow::Result<()> {
    let begin = Instant::now();
    let lab = Lab::start(options.clone())?;
    if options.docker {
        lab.each(|host| host.wait_for_docker(Duration::from_secs(60)))?;
        print_text(&format!("Docker is ready after {:.1} s\n", begin.elapsed().as_secs_f64()))?;
        if std::path::Path::new("/bin/busybox").exists() {
            lab.build_web_image()?;
            print_text(&format!(
                "image {} is on every host: a busybox web server on port 8080\n",
                jaco_lab::WEB_IMAGE
            ))?;
        }
    }
    if with_jacod {
        lab.each(|host| host.start_jacod(&JacodOptions::default()).map(|_| ()))?;
        print_text(&format!("jacod is ready on every host after {:.1} s\n", begin.elapsed().as_secs_f64()))?;
    }
    let program = std::env::current_exe()?.display().to_string();
    print_text(&format!(
        "\nWhat to try next (as root):\n  {program} exec host1 bash                      # a shell on a host; jaco and docker use its daemons\n  \
         {program} exec host1 jaco cluster init --no-systemd-enable\n  {program} kill host2; {program} boot host2\n  \
         {program} cut host1 host3; {program} heal\n  {program} down\n"
    ))?;
    print_status(&lab)?;
    lab.detach()
}

fn boot(host: &Host) -> anyhow::Result<()> {
    host.boot()?;
    // Start jacod only if it ran before, because `up --no-jacod` starts none.
    if host.log_dir().join("jacod.log").exists() {
        host.start_jacod(&JacodOptions::default())?;
    }
    Ok(())
}

fn status() -> anyhow::Result<()> {
    match Lab::attach()? {
        Some(lab) => print_status(&lab),
        None => print_text("no lab is up\n"),
    }
}

fn print_status(lab: &Lab) -> anyhow::Result<()> {
    let (keeper, owner) = lab.processes();
    let mut text = format!("lab in {}, kept by process {keeper}, started by process {owner}\n", lab.dir().display());
    for host in lab.hosts() {
        let state = match (host.is_running(), host.jacod().pid()) {
            (false, _) => "off".to_owned(),
            (true, Ok(pid)) => format!("running, jacod is process {pid}"),
            (true, Err(_)) => "running, no jacod".to_owned(),
        };
        text += &format!("{:<8} {:<14} {state}\n", host.name(), host.address().to_string());
    }
    print_text(&text)
}

fn down() -> anyhow::Result<()> {
    match Lab::attach()? {
        Some(lab) => lab.down(),
        None => Lab::remove_stale(),
    }
}

fn print_text(text: &str) -> anyhow::Result<()> {
    let mut stdout = std::io::stdout().lock();
    stdout.write_all(text.as_bytes())?;
    stdout.flush().context("standard output")
}
