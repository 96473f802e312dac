//! Formats the output of `top`.

use jaco_proto::v1;
use jaco_types::size_text;
use serde::Serialize;

use crate::printable::Printable;
use crate::screen::Screen;
use crate::table::Table;

/// The resource usage of a node or a replica.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct ResourceUsage {
    /// CPU usage in cores.
    pub processors: f64,
    pub memory_bytes: u64,
    /// For a replica without a limit, this is the machine's total memory.
    pub memory_limit_bytes: u64,
    pub received_per_second: u64,
    pub sent_per_second: u64,
}

#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Node {
    pub hostname: String,
    /// The number of CPUs; absent if the node does not respond.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub processors_total: Option<f64>,
    #[serde(flatten, skip_serializing_if = "Option::is_none")]
    pub used: Option<ResourceUsage>,
}

/// A replica with a running container.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Replica {
    pub id: String,
    pub deployment: String,
    pub service: String,
    pub host: String,
    #[serde(flatten)]
    pub used: ResourceUsage,
}

/// Nodes sorted by name, and replicas sorted busiest first.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Usage {
    pub nodes: Vec<Node>,
    pub replicas: Vec<Replica>,
}

impl From<&v1::Usage> for ResourceUsage {
    fn from(wire: &v1::Usage) -> Self {
        ResourceUsage {
            // More digits would be meaningless: the value comes from two samples taken one second apart.
            processors: (wire.processors * 1000.0).round() / 1000.0,
            memory_bytes: wire.memory_bytes,
            memory_limit_bytes: wire.memory_limit_bytes,
            received_per_second: wire.received_per_second,
            sent_per_second: wire.sent_per_second,
        }
    }
}

impl From<v1::UsageResponse> for Usage {
    fn from(wire: v1::UsageResponse) -> Self {
        let node = |node: v1::NodeUsage| Node {
            hostname: node.hostname,
            processors_total: node.usage.as_ref().map(|usage| usage.processors_limit),
            used: node.usage.as_ref().map(ResourceUsage::from),
        };
        let replica = |replica: v1::ReplicaUsage| {
            let used = replica.usage.as_ref().map(ResourceUsage::from)?;
            Some(Replica {
                id: replica.id,
                deployment: replica.deployment,
                service: replica.service,
                host: replica.host,
                used,
            })
        };
        let mut replicas: Vec<Replica> = wire.replicas.into_iter().filter_map(replica).collect();
        let load = |replica: &Replica| (replica.used.processors, replica.used.memory_bytes);
        replicas.sort_by(|a, b| load(b).partial_cmp(&load(a)).unwrap_or(std::cmp::Ordering::Equal));
        Usage { nodes: wire.nodes.into_iter().map(node).collect(), replicas }
    }
}

impl Usage {
    /// Returns the nodes and replicas whose name contains `text`, ignoring case.
    pub fn matching(&self, text: &str) -> Usage {
        let text = text.to_lowercase();
        let has = |name: &str| name.to_lowercase().contains(&text);
        let mut usage = self.clone();
        usage.nodes.retain(|node| has(&node.hostname));
        usage.replicas.retain(|replica| has(&replica.id) || has(&replica.host));
        usage
    }

    fn node_table(&self) -> Table {
        let mut table = Table::new(&["NODE", "CPU", "MEMORY", "NET IN", "NET OUT"]);
        for node in &self.nodes {
            let [cpu, memory, received, sent] = node.used.as_ref().map_or_else(unresponsive_cells, cells);
            let cpu = match node.processors_total {
                Some(total) => format!("{cpu} of {total:.0}"),
                None => cpu,
            };
            table.row([node.hostname.clone(), cpu, memory, received, sent]);
        }
        table
    }

    fn replica_table(&self) -> Table {
        let mut table = Table::new(&["REPLICA", "CPU", "MEMORY", "NET IN", "NET OUT", "HOST"]);
        for replica in &self.replicas {
            let [cpu, memory, received, sent] = cells(&replica.used);
            table.row([replica.id.clone(), cpu, memory, received, sent, replica.host.clone()]);
        }
        table
    }

    fn tables(&self, render: impl Fn(&Table) -> String) -> String {
        let mut parts = Vec::new();
        if !self.nodes.is_empty() {
            parts.push(render(&self.node_table()));
        }
        if !self.replicas.is_empty() {
            parts.push(render(&self.replica_table()));
        }
        parts.join("\n")
    }
}

fn cells(used: &ResourceUsage) -> [String; 4] {
    let memory = match used.memory_limit_bytes {
        // A value of 0 means that the node's kernel does not account for container memory.
        0 => "-".to_owned(),
        limit => format!("{} of {}", size_text(used.memory_bytes), size_text(limit)),
    };
    let rate = |count| format!("{}/s", size_text(count));
    [format!("{:.2}", used.processors), memory, rate(used.received_per_second), rate(used.sent_per_second)]
}

fn unresponsive_cells() -> [String; 4] {
    ["no answer", "-", "-", "-"].map(str::to_owned)
}

impl Printable for Usage {
    fn table(&self) -> String {
        self.tables(Table::render)
    }

    fn on_screen(&self, screen: &Screen) -> String {
        self.tables(|table| table.fit(screen))
    }

    fn quiet(&self) -> String {
        self.replicas.iter().map(|replica| format!("{}\n", replica.id)).collect()
    }
}
