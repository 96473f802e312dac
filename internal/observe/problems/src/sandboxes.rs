//! Detects templates whose sandboxes cannot start. What happens inside a sandbox is its owner's responsibility.

use jaco_state::View;

use crate::DetectionInputs;
use crate::problem::{Kind, Problem};

pub(crate) fn find(view: &View, inputs: &DetectionInputs) -> Vec<Problem> {
    let problem = |(template, reason): (jaco_sandboxes::Template, String)| {
        let what = format!("cannot start sandboxes from template {}: {reason}", template.key());
        let advice = "fix the template in jaco.yaml and apply it, or make sure that a node meets its requirements";
        let problem = Problem::new(Kind::SandboxTemplate, template.key(), &what, advice);
        Problem { deployment: Some(template.deployment), is_critical: true, ..problem }
    };
    jaco_sandboxes::failing_templates(view, &inputs.vitals).into_iter().map(problem).collect()
}
