//! Serves one catch-all route, to be driven by a load generator.
//!
//! Usage: `ingress_bench <listen address> <upstream address> <workers>`. Requests must use the listen address as their
//! host.

use std::net::SocketAddr;

use jaco_ingress::{Backend, Endpoint, HttpListener, Ingress, Options, RouteRule, Table, UpstreamProtocol};
use jaco_types::{DeploymentName, ServiceName};

/// The same allocator as the daemon uses.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut arguments = std::env::args().skip(1);
    let usage = "usage: ingress_bench <listen address> <upstream address> <workers>";
    let listen: SocketAddr = arguments.next().ok_or(usage)?.parse()?;
    let upstream: SocketAddr = arguments.next().ok_or(usage)?.parse()?;
    let workers = arguments.next().ok_or(usage)?.parse()?;
    let ingress = Ingress::start(Options { workers, ..Options::new(vec![HttpListener::Bind(listen)]) })?;
    ingress.apply(&Table {
        down_nodes: Vec::new(),
        routes: vec![RouteRule {
            domain: listen.ip().to_string(),
            path: String::new(),
            strip_path: false,
            backend: 0,
            ..RouteRule::default()
        }],
        ports: Vec::new(),
        backends: vec![Backend {
            deployment: DeploymentName::new("bench")?,
            service: ServiceName::new("upstream")?,
            port: upstream.port(),
            protocol: UpstreamProtocol::Http1,
            endpoints: vec![Endpoint {
                remote: None,
                protocol: None,
                address: upstream,
                container: "upstream".to_owned(),
            }],
            is_starting: false,
            may_sleep: false,
            is_gateway: false,
        }],
        ..Table::default()
    });
    // Runs until the process is killed.
    loop {
        std::thread::park();
    }
}
