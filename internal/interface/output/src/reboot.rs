//! Formats the output of `node reboot`.

use jaco_proto::v1;
use serde::Serialize;

use super::simple::Sentence;
use crate::text::one_line;

#[derive(Serialize)]
pub struct Reboot {
    pub step: String,
    pub rebooted: Vec<String>,
    /// Starts with the node that `step` refers to.
    pub remaining: Vec<String>,
}

/// Returns the lines that tell what a reboot would interrupt.
pub fn preview(reboot: &v1::Reboot) -> Vec<String> {
    let mut lines = vec!["These nodes will reboot, one at a time:".to_owned()];
    for v1::reboot::Node { hostname, interruptions } in &reboot.nodes {
        lines.push(format!("  {hostname}{}", if interruptions.is_empty() { ": no service pauses" } else { "" }));
        lines.extend(interruptions.iter().map(|(name, reason)| format!("    {name} {}", one_line(reason))));
    }
    if !reboot.ignored_services.is_empty() {
        lines.push(format!("Already unhealthy, and not waited for: {}", reboot.ignored_services.join(", ")));
    }
    lines
}

/// Describes the step of the current node, such as `b (2 of 3): draining; waiting for …`.
pub fn progress(reboot: &v1::Reboot) -> Option<String> {
    let node = reboot.nodes.get(reboot.completed as usize)?;
    let detail = if reboot.message.is_empty() { String::new() } else { format!("; {}", one_line(&reboot.message)) };
    Some(format!("{} ({} of {}): {}{detail}", node.hostname, reboot.completed + 1, reboot.nodes.len(), reboot.step))
}

pub fn result(reboot: v1::Reboot) -> Sentence {
    let mut rebooted = Vec::from_iter(reboot.nodes.into_iter().map(|node| node.hostname));
    let remaining = rebooted.split_off(rebooted.len().min(reboot.completed as usize));
    let text = match reboot.step.as_str() {
        "succeeded" => format!("Rebooted {}.", rebooted.join(", ")),
        "canceled" => format!("The reboot of {} was {}.", remaining.join(", "), one_line(&reboot.message)),
        _ => format!(
            "Rebooting {}, one at a time. To follow the progress: jaco node reboot --wait",
            remaining.join(", ")
        ),
    };
    Sentence::new(text, reboot.step.clone(), &Reboot { step: reboot.step, rebooted, remaining })
}
