//! Shows the cluster's images and the disk space that they use on each node.

use jaco_proto::v1;
use jaco_types::{UserError, size_text};
use maud::{Markup, html};

use crate::components::{
    Row, Tone, empty_state, empty_value, formatted_message, section, state, table, text, truncation_notice,
};
use crate::request_context::{RequestContext, deadline};
use crate::urls;

const MAX_ROWS: usize = 500;

pub(super) async fn load(context: &RequestContext) -> Result<Markup, UserError> {
    Ok(render(&context.client.image_list(v1::ListImagesRequest {}, deadline()).await?))
}

fn render(response: &v1::ListImagesResponse) -> Markup {
    let store = |node: &v1::ImageStore| {
        let size = |bytes| if node.error.is_empty() { text(size_text(bytes)) } else { empty_value() };
        let cells = [text(&node.hostname), size(node.stored_bytes), size(node.free_bytes)];
        Row { cells, note: (!node.error.is_empty()).then(|| formatted_message(&node.error)) }
    };
    let mut stores = Vec::from_iter(&response.nodes);
    stores.sort_by(|a, b| jaco_text::natural(&a.hostname, &b.hostname));
    html! {
        h1 { "Images" }
        div.card {
            @if response.images.is_empty() {
                (empty_state("No images yet. The cluster stores the images that an apply pulls or \
                        builds, and the images that you push:", "jaco push IMAGE"))
            } @else {
                (table(["Image", "State", "Used by", "Stored on"], response.images.iter().take(MAX_ROWS).map(image)))
                (truncation_notice(response.images.len(), MAX_ROWS, "jaco image list"))
            }
        }
        @if !response.nodes.is_empty() {
            (section("Image store", &table(["Node", "Used", "Free"], stores.into_iter().map(store))))
        }
    }
}

fn image(image: &v1::ClusterImage) -> Row<4> {
    let (tone, label) = if !image.moved_to.is_empty() {
        (Tone::Busy, "update available")
    } else if image.users.iter().any(|user| user.is_active) {
        (Tone::Good, "in use")
    } else if image.users.is_empty() {
        (Tone::Off, "unused")
    } else {
        (Tone::Off, "kept for rollback")
    };
    let cells = [
        html! { span.name { (image.image) } " " span.faint title=(image.digest) { (image.digest.get(7..19).unwrap_or_default()) } },
        state(tone, label),
        html! { @for user in &image.users { a href=(urls::deployment(&user.deployment)) { (user.deployment) "/" (user.service) } " " } },
        text(image.copies.join(", ")),
    ];
    Row { cells, note: (!image.lookup_error.is_empty()).then(|| formatted_message(&image.lookup_error)) }
}
