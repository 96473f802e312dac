//! Tests the helper from the daemon's side: framed requests and responses, some of them truncated.

use std::io::{self, Read, Write};

use super::*;
use crate::frames::{BodyReader, BodyWriter, read_frame, read_json, write_frame, write_json};
use crate::helper::{MAX_FRAME_BYTES, Operation, Reply, Request, serve};

fn request(root: &TempDir, operation: Operation, body: &[u8]) -> Vec<u8> {
    let mut input = Vec::new();
    write_json(&mut input, &Request { root: root.path().to_owned(), operation }).unwrap();
    BodyWriter(&mut input).write_all(body).unwrap();
    write_frame(&mut input, &[]).unwrap();
    input
}

/// Returns the body of each response, or its error message.
fn responses(input: &[u8]) -> Vec<Result<Vec<u8>, String>> {
    let mut output = Vec::new();
    serve(input, &mut output).unwrap();
    let mut rest = &output[..];
    let mut responses = Vec::new();
    while !rest.is_empty() {
        let mut body = Vec::new();
        BodyReader::new(&mut rest).read_to_end(&mut body).unwrap();
        let reply: Reply = read_json(&mut rest).unwrap().unwrap();
        responses.push(reply.map(|_| body).map_err(|failure| failure.message));
    }
    responses
}

fn response(root: &TempDir, operation: Operation, body: &[u8]) -> Result<Vec<u8>, String> {
    responses(&request(root, operation, body)).remove(0)
}

#[test]
fn requests_are_served_in_order_and_none_after_a_failure() {
    let volume = tree("touch old");
    let archive = packed(&tree("echo 1 >a"));
    let requests = [
        request(&volume, Operation::Fill, &archive),
        request(&volume, Operation::Restore, &[0; 4096]),
        request(&volume, Operation::Clear, &[]),
    ];
    let rejection = "the input is not a tar archive, or is empty or damaged".to_owned();
    assert_eq!(responses(&requests.concat()), [Ok(Vec::new()), Err(rejection)]);
    assert_eq!(shell(&volume, "ls -A"), "a\n");
}

#[test]
fn complete_archive_replaces_nothing_without_the_end_frame() {
    let volume = tree("touch old");
    let complete = request(&volume, Operation::Restore, &packed(&tree("touch new")));
    let without_end = &complete[..complete.len() - 4];
    assert!(matches!(responses(without_end)[..], [Err(_)]));
    assert_eq!(shell(&volume, "ls -A"), "old\n");
    assert_eq!(responses(&complete), [Ok(Vec::new())]);
    assert_eq!(shell(&volume, "ls -A"), "new\n");
}

#[test]
fn truncated_pass_is_not_confirmed() {
    let changes = response(&tree("echo 1 >a; echo 2 >b"), Operation::SendChanges, &[]).unwrap();
    let target = tree("");
    for length in (0..changes.len()).step_by(50) {
        let part = request(&target, Operation::ReceiveChanges, &changes[..length]);
        assert!(matches!(responses(&part[..part.len() - 4])[..], [Err(_)]), "{length}");
    }
    assert_eq!(response(&target, Operation::ReceiveChanges, &changes), Ok(Vec::new()));
    assert_eq!(shell(&target, "cat a b"), "1\n2\n");
}

#[test]
fn the_directory_of_a_moved_file_keeps_its_mode_and_that_of_a_volume_gets_the_senders() {
    let changes = response(&tree("echo 1 >file; chmod 755 ."), Operation::SendChanges, &[]).unwrap();
    for (operation, expected) in [(Operation::ReceiveFileChanges, "700\n1\n"), (Operation::ReceiveChanges, "755\n1\n")]
    {
        let target = tree("chmod 700 .");
        response(&target, operation, &changes).unwrap();
        assert_eq!(shell(&target, "stat -c %a .; cat file"), expected);
    }
}

#[test]
fn a_secret_in_the_root_is_rewritten_in_place_and_one_below_it_is_replaced() {
    let secrets = tree("");
    let write = |value: &str| {
        let archive = packed(&tree(&format!("mkdir d; echo {value} | tee own d/shared")));
        response(&secrets, Operation::WriteSecrets, &archive).unwrap();
    };
    write("the-first");
    // An open file keeps its inode, as a single-file bind mount does.
    let opened = ["own", "d/shared"].map(|path| std::fs::File::open(secrets.path().join(path)).unwrap());
    write("second");
    assert_eq!(opened.map(|file| io::read_to_string(file).unwrap()), ["second\n", "the-first\n"]);
    assert_eq!(shell(&secrets, "ls -A d; cat d/shared"), "shared\nsecond\n");
}

#[test]
fn oversized_frame_is_rejected_by_its_length() {
    let kind = |length: usize| read_frame(&mut &(length as u32).to_be_bytes()[..], MAX_FRAME_BYTES).unwrap_err().kind();
    assert_eq!(kind(MAX_FRAME_BYTES + 1), io::ErrorKind::InvalidData);
    assert_eq!(kind(MAX_FRAME_BYTES), io::ErrorKind::UnexpectedEof);
}
