//! Implements `node label`, which shows and changes node labels.

use jaco_proto::v1::NodeLabelsRequest;
use jaco_types::{ErrorCode, UserError};

use crate::command::SHORT_TIMEOUT;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::view::facts::{Label, Labels};
use crate::view::simple::Listing;

pub(super) async fn run(hostname: &str, changes: &[String], invocation: &Invocation<'_>) -> Result<(), Failure> {
    let mut request = NodeLabelsRequest { hostname: hostname.to_owned(), ..Default::default() };
    for change in changes {
        match (change.split_once('='), change.strip_suffix('-')) {
            (Some((name, value)), _) => drop(request.set.insert(name.to_owned(), value.to_owned())),
            (None, Some(name)) => request.remove.push(name.to_owned()),
            (None, None) => {
                return Err(UserError::new(
                    ErrorCode::Usage,
                    format!("use {change}=VALUE to set the label, or {change}- to remove it"),
                )
                .into());
            }
        }
    }
    let client = invocation.connect().await?;
    let deadline = invocation.deadline(SHORT_TIMEOUT);
    let response = if changes.is_empty() {
        client.node_labels(request, deadline).await
    } else {
        client.label_node(request, deadline).await
    }?;
    let rows = response
        .labels
        .into_iter()
        .map(|(name, value)| (Label { name: name.clone(), value: value.clone() }, [name, value]));
    invocation.printer().show(&Listing::new(|labels| Labels { labels }, ["LABEL", "VALUE"], rows))
}
