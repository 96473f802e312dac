//! Tests that a scoped token can use only the project files whose content it has.

use jaco_types::BlobId;

use super::*;

const CONTENT: &[u8] = b"content";

/// No other node has any blob.
impl jaco_project_store::BlobPeers for FakeDaemon {
    fn read<'a>(&'a self, _: &'a Node, _: &'a BlobId, _: u64) -> BoxFuture<'a, Result<Vec<u8>, UserError>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    fn fetch<'a>(&'a self, _: &'a Node, _: &'a [BlobId]) -> BoxFuture<'a, Result<(), UserError>> {
        Box::pin(async { Err(UserError::new(ErrorCode::Unreachable, "the node is not responding")) })
    }
}

fn blob() -> String {
    let digest = "ed7002b439e9ac845f22357d822bac1444730fbdb6016d3ec9432297b9ec9f73";
    BlobId::new(format!("{digest}-7")).unwrap().to_string()
}

fn list() -> v1::BlobList {
    v1::BlobList { blobs: vec![blob()] }
}

async fn write(client: &Client, offset: u64, data: &[u8]) -> Result<u64, ErrorCode> {
    let written = client.write_blob(v1::BlobPiece { blob: blob(), offset, data: data.to_vec() }, soon()).await;
    written.map(|response| response.offset).map_err(|error| error.code)
}

fn mounting(name: &str, target: &str, found: v1::project_path::Found) -> v1::ApplyRequest {
    let paths = [("./conf".to_owned(), v1::ProjectPath { found: Some(found), may_merge: false })].into();
    v1::ApplyRequest { paths, ..project(name, [&format!("volumes: ['./conf:{target}']"), "", ""]) }
}

#[tokio::test]
async fn a_blob_must_be_uploaded_and_no_response_reveals_whether_the_node_has_it() {
    use v1::project_path::Found::{CopiedData, Directory, File, KeptSeed, Seed};
    // The node has none of the blob, a part that ends in the middle of a chunk, or all of it.
    for known in [0, 2, CONTENT.len()] {
        let Fixture { server, root, ci, .. } = Fixture::start().await;
        assert_eq!(write(&root, 0, &CONTENT[..known]).await, Ok(known as u64));
        if known == CONTENT.len() {
            root.apply(mounting("blog", "/c:ro", File(blob())), soon()).await.unwrap();
        }
        assert_eq!(write(&ci, 7, b"").await, Ok(0));
        assert_eq!(write(&ci, 0, b"guessed").await, Err(ErrorCode::DigestMismatch));
        assert_eq!(write(&ci, 0, &CONTENT[..4]).await, Ok(4));
        assert_eq!(write(&ci, 0, &CONTENT[..4]).await, Ok(4), "a piece that is sent again");

        assert_eq!(ci.missing_blobs(list(), soon()).await.unwrap(), list());
        assert_eq!(ci.replicate_blobs(list(), soon()).await.unwrap_err().code, ErrorCode::BlobMissing);
        for (target, found) in [
            ("/c:ro", File(blob())),
            ("/c:ro", Directory(blob())),
            ("/c", Seed(blob())),
            ("/c", KeptSeed(blob())),
            ("/c", CopiedData(blob())),
        ] {
            let request = mounting("shop", target, found);
            ci.apply(v1::ApplyRequest { dry_run: true, ..request.clone() }, soon()).await.unwrap();
            assert_eq!(ci.apply(request, soon()).await.unwrap_err().code, ErrorCode::BlobMissing);
        }

        assert_eq!(write(&ci, 4, &CONTENT[4..]).await, Ok(7));
        assert!(ci.missing_blobs(list(), soon()).await.unwrap().blobs.is_empty());
        assert!(ci.replicate_blobs(list(), soon()).await.unwrap().done);
        ci.apply(mounting("shop", "/c", Seed(blob())), soon()).await.unwrap();
        server.shutdown().await;
    }
}

#[tokio::test]
async fn the_files_of_its_own_revisions_are_not_sent_again() {
    let Fixture { server, root, ci, .. } = Fixture::start().await;
    let request = mounting("shop", "/c:ro", v1::project_path::Found::File(blob()));
    write(&root, 0, CONTENT).await.unwrap();
    root.apply(request.clone(), soon()).await.unwrap();
    assert!(ci.missing_blobs(list(), soon()).await.unwrap().blobs.is_empty());
    ci.apply(request, soon()).await.unwrap();
    server.shutdown().await;
}
