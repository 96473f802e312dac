//! Implements `push`, which uploads an image from the local Docker daemon to the cluster.

use clap::Args;
use jaco_proto::v1::PushStart;
use jaco_types::{UserError, repository_and_tag};

use crate::failure::Failure;
use crate::files::push::push;
use crate::invocation::Invocation;
use crate::text::one_line;
use crate::view::facts::Push;
use crate::view::simple::Sentence;

/// Arguments of `push`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Image name, as written in the compose file.
    image: String,
}

pub async fn run(Arguments { image }: &Arguments, invocation: &Invocation<'_>) -> Result<(), Failure> {
    let client = invocation.connect().await?;
    let (repository, tag) = repository_and_tag(image);
    let start = PushStart { image: image.clone(), ..Default::default() };
    let summary = push(&client, &format!("{repository}:{tag}"), start, invocation).await.map_err(|error| {
        UserError { message: format!("cannot push {image:.80}: {}", error.message), ..error }.with("image", image)
    })?;
    let text =
        format!("{summary}\nPushed {} as {:.19}; the next apply will use it.", one_line(image), summary.pushed.digest);
    let view = Push {
        image: image.clone(),
        digest: summary.pushed.digest,
        layers: summary.layers,
        sent_layers: summary.sent_layers,
        sent_bytes: summary.sent_bytes,
    };
    invocation.printer().show(&Sentence::new(text, &view.digest, &view))
}
