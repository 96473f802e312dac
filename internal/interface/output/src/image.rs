//! Formats the output of `image list`, `image outdated` and `image prune`.

use jaco_proto::v1::{ClusterImage, ImageStore, ListImagesResponse, PruneImagesResponse, PrunedImages};
use jaco_types::size_text;

use super::facts::{ImageFacts, ImagePrune, ImageStoreFacts, ImageUserFacts, Images, OutdatedImages, PrunedNode};
use super::simple::{Listing, list_or_dash};

fn text_or_none(text: String) -> Option<String> {
    (!text.is_empty()).then_some(text)
}

fn short_digest(digest: &str) -> String {
    format!("{:.12}", digest.trim_start_matches("sha256:"))
}

pub fn list(ListImagesResponse { images, nodes }: ListImagesResponse) -> Listing {
    let notes = Vec::from_iter(images.iter().filter_map(image_note).chain(nodes.iter().filter_map(node_note)));
    let store = |ImageStore { hostname, stored_bytes, free_bytes, error }| {
        let has_responded = String::is_empty(&error);
        ImageStoreFacts {
            hostname,
            stored_bytes: has_responded.then_some(stored_bytes),
            free_bytes: has_responded.then_some(free_bytes),
            error: text_or_none(error),
        }
    };
    let nodes = nodes.into_iter().map(store).collect();
    let headings = ["IMAGE", "DIGEST", "ARCH", "COPIES", "USED_BY"];
    Listing::new(|images| Images { images, nodes }, headings, images.into_iter().map(row)).with_notes(notes.into_iter())
}

/// Lists the images of active revisions whose tags have moved.
pub fn outdated(images: Vec<ClusterImage>, has_checked_all: bool) -> Listing {
    let moved = Vec::from_iter(images.into_iter().filter(|image| !image.moved_to.is_empty()));
    let advice = (!moved.is_empty()).then_some("to update a service, run `jaco restart DEPLOYMENT/SERVICE`");
    let notes = advice.or(has_checked_all.then_some("all images are up to date")).map(|note| (false, note.to_owned()));
    let outdated_row = |mut image: ClusterImage| {
        image.users.retain(|user| user.is_active);
        let latest = short_digest(&image.moved_to);
        let (facts, [name, running, _, _, users]) = row(image);
        (facts, [name, running, latest, users])
    };
    let headings = ["IMAGE", "RUNNING", "LATEST", "USED_BY"];
    Listing::new(|images| OutdatedImages { images }, headings, moved.into_iter().map(outdated_row))
        .with_notes(notes.into_iter())
}

fn row(image: ClusterImage) -> (ImageFacts, [String; 5]) {
    let users = Vec::from_iter(image.users.iter().map(|user| {
        let newest = if user.is_active { None } else { user.revisions.iter().max() };
        let revision = newest.map(|revision| format!(" (rev {revision})")).unwrap_or_default();
        format!("{}/{}{revision}", user.deployment, user.service)
    }));
    let architectures = match image.architectures.len() {
        ..=2 => list_or_dash(&image.architectures),
        count => format!("{count} kinds"),
    };
    let name = image.image.split('@').next().unwrap_or_default().to_owned();
    let cells =
        [name, short_digest(&image.digest), architectures, image.copies.len().to_string(), list_or_dash(&users)];
    let users = image.users.into_iter().map(|user| ImageUserFacts {
        deployment: user.deployment,
        service: user.service,
        revisions: user.revisions,
        active: user.is_active,
    });
    let view = ImageFacts {
        image: image.image,
        digest: image.digest,
        source: if image.is_only_in_cluster { "cluster" } else { "registry" }.to_owned(),
        architectures: image.architectures,
        copies: image.copies,
        users: users.collect(),
        pushed_by: text_or_none(image.pushed_by),
        moved_to: text_or_none(image.moved_to),
        lookup_error: text_or_none(image.lookup_error),
    };
    (view, cells)
}

fn image_note(image: &ClusterImage) -> Option<(bool, String)> {
    let name = &image.image;
    if image.is_only_in_cluster && image.copies.is_empty() {
        return Some((
            true,
            format!("image {name} {} is not stored on any reachable node", short_digest(&image.digest)),
        ));
    }
    if !image.moved_to.is_empty() {
        return Some((
            false,
            format!(
                "the tag {name} now points to {}; run `jaco apply --pull` to update",
                short_digest(&image.moved_to)
            ),
        ));
    }
    (!image.lookup_error.is_empty()).then(|| (false, format!("cannot resolve {name}: {}", image.lookup_error)))
}

fn node_note(node: &ImageStore) -> Option<(bool, String)> {
    (!node.error.is_empty()).then(|| (true, format!("the images on {} are not counted: {}", node.hostname, node.error)))
}

pub fn pruned(PruneImagesResponse { nodes, tags }: &PruneImagesResponse, dry_run: bool) -> Listing {
    let row = |node: &PrunedImages| {
        let PrunedImages { hostname, names, blobs, bytes: freed, cache_bytes, error } = node.clone();
        let cells =
            [hostname.clone(), names.len().to_string(), blobs.to_string(), size_text(freed), size_text(cache_bytes)];
        (PrunedNode { hostname, names, blobs, bytes: freed, cache_bytes, error: text_or_none(error) }, cells)
    };
    let has_removed =
        !tags.is_empty() || nodes.iter().any(|node| !node.names.is_empty() || node.blobs > 0 || node.cache_bytes > 0);
    let note = match (dry_run, has_removed) {
        (true, _) => "dry run: nothing was removed; `-o json` lists the names",
        (false, true) => "everything listed was removed",
        (false, false) => "nothing was removed",
    };
    let headings = ["NODE", "ENGINE_NAMES", "BLOBS", "SIZE", "BUILD_CACHE"];
    let tags_note =
        (!tags.is_empty()).then(|| (false, format!("pushed but not used by any revision: {}", list_or_dash(tags))));
    let view = |nodes| ImagePrune { dry_run, nodes, tags: tags.clone() };
    Listing::new(view, headings, nodes.iter().map(row))
        .with_notes(tags_note.into_iter().chain([(false, note.to_owned())]))
}

#[cfg(test)]
mod tests {
    use jaco_proto::v1::ImageUser;

    use super::*;
    use crate::printable::Printable;

    #[test]
    fn prune_reports_whether_anything_was_removed() {
        let last_line = |(blobs, dry_run)| {
            let response =
                PruneImagesResponse { nodes: vec![PrunedImages { blobs, ..Default::default() }], tags: vec![] };
            pruned(&response, dry_run).table().lines().last().unwrap().to_owned()
        };
        let expected = [
            "… everything listed was removed",
            "… nothing was removed",
            "… dry run: nothing was removed; `-o json` lists the names",
        ];
        assert_eq!([(3, false), (0, false), (3, true)].map(last_line), expected);
    }

    #[test]
    fn list_shows_old_revisions_moved_tags_and_unresponsive_nodes() {
        let image = |digit: &str, is_active| ClusterImage {
            image: "nginx:1".to_owned(),
            digest: format!("sha256:{}", digit.repeat(64)),
            architectures: vec!["amd64".to_owned()],
            copies: vec!["n1".to_owned(), "n2".to_owned()],
            users: vec![ImageUser {
                deployment: "shop".into(),
                service: "web".into(),
                revisions: vec![3, 4],
                is_active,
            }],
            ..Default::default()
        };
        let moved = ClusterImage { moved_to: format!("sha256:{}", "c".repeat(64)), ..image("b", true) };
        let nodes = vec![ImageStore { hostname: "n3".into(), error: "the node is down".into(), ..Default::default() }];
        let text = list(ListImagesResponse { images: vec![moved, image("a", false)], nodes }).table();
        let lines = Vec::from_iter(text.lines().map(|line| Vec::from_iter(line.split_whitespace()).join(" ")));
        let expected = [
            "IMAGE DIGEST ARCH COPIES USED_BY",
            "nginx:1 bbbbbbbbbbbb amd64 2 shop/web",
            "nginx:1 aaaaaaaaaaaa amd64 2 shop/web (rev 4)",
            "… the tag nginx:1 now points to cccccccccccc; run `jaco apply --pull` to update",
            "✗ the images on n3 are not counted: the node is down",
        ];
        assert_eq!(lines, expected);
    }
}
