//! Tests uploads, downloads and file system calls.

use std::io::Write;

use super::*;

const GZIP: (&str, &str) = ("content-encoding", "gzip");

fn compressed(content: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(content).unwrap();
    encoder.finish().unwrap()
}

#[tokio::test]
async fn a_compressed_upload_is_downloaded_as_an_attachment() {
    let fixture = Fixture::start().await;
    let (sandbox, content) = (fixture.create(false).await, "<script>".repeat(100_000));
    let written = fixture
        .request_agent(&sandbox, "POST /files?path=deep/page.html", &[GZIP], compressed(content.as_bytes()))
        .await;
    assert_eq!(written.json()[0]["name"], "page.html");
    let read = fixture.request_agent(&sandbox, "GET /files?path=~/deep/page.html", &[], "").await;
    assert!(read.body == content.as_bytes());
    let fields = ["content-type", "content-disposition"].map(|name| read.headers[name].to_str().unwrap());
    assert_eq!(fields, ["application/octet-stream", "attachment"]);
}

#[tokio::test]
async fn a_corrupt_upload_leaves_the_file_unchanged() {
    let fixture = Fixture::start().await;
    let sandbox = fixture.create(false).await;
    let file = fixture.home(&sandbox).join("file");
    std::fs::write(&file, "before").unwrap();
    let complete = compressed(&Vec::from_iter((0..100_000_u32).flat_map(u32::to_be_bytes)));
    for damaged in [complete[..complete.len() / 2].to_vec(), b"no gzip at all, but long enough".to_vec()] {
        assert_eq!(fixture.request_agent(&sandbox, "POST /files?path=file", &[GZIP], damaged).await.status, 400);
        jaco_testkit::eventually("it is as before", async || std::fs::read(&file).unwrap() == b"before").await;
    }
}

#[tokio::test]
async fn a_streamed_upload_is_committed_only_if_its_client_stays_connected() {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    let fixture = Fixture::start().await;
    let sandbox = fixture.create(false).await;
    let home = fixture.home(&sandbox);
    std::fs::write(home.join("file"), "before").unwrap();
    let entries = || std::fs::read_dir(&home).unwrap().count();
    let (before, (field, token)) = (entries(), access(&sandbox));
    for (stays, expected) in [(false, "before"), (true, "part")] {
        let mut stream = TcpStream::connect(fixture.address).await.unwrap();
        let start = format!(
            "POST /files?path=file HTTP/1.1\r\nhost: 49983-{}.boxes.test\r\n{field}: {token}\r\nconnection: close\r\n\
             transfer-encoding: chunked\r\n\r\n4\r\npart\r\n",
            sandbox.id
        );
        stream.write_all(start.as_bytes()).await.unwrap();
        jaco_testkit::eventually("the upload has begun", async || entries() > before).await;
        stream.write_all(b"0\r\n\r\n").await.unwrap();
        if !stays {
            stream.shutdown().await.unwrap();
        }
        stream.read_to_end(&mut Vec::new()).await.unwrap();
        jaco_testkit::eventually("the upload has ended", async || entries() == before).await;
        assert_eq!(std::fs::read_to_string(home.join("file")).unwrap(), expected);
    }
}

#[tokio::test]
async fn a_form_may_have_several_files_unless_the_url_has_a_path() {
    let fixture = Fixture::start().await;
    let sandbox = fixture.create(false).await;
    let part = |name| {
        format!("--b\r\nContent-Disposition: form-data; name=\"file\"; filename=\"{name}\"\r\n\r\nof {name}\r\n")
    };
    let (form, kind) =
        (part("one") + &part("two") + "--b--\r\n", [("content-type", "multipart/form-data; boundary=b")]);
    assert_eq!(fixture.request_agent(&sandbox, "POST /files?path=only", &kind, form.clone()).await.status, 400);
    assert!(!fixture.home(&sandbox).join("two").exists());
    assert_eq!(fixture.request_agent(&sandbox, "POST /files", &kind, form).await.json()[1]["name"], "two");
    assert_eq!(std::fs::read(fixture.home(&sandbox).join("two")).unwrap(), b"of two");
}

#[tokio::test]
async fn each_file_error_has_its_own_code() {
    let fixture = Fixture::start().await;
    let sandbox = fixture.create(false).await;
    let call = async |name: &str, message| {
        fixture.call(&sandbox, &format!("filesystem.Filesystem/{name}"), message).await.json()
    };
    assert_eq!(call("MakeDir", json!({ "path": "a/b" })).await["entry"]["name"], "b");
    for (name, message, code) in [
        ("MakeDir", json!({ "path": "a/b" }), "already_exists"),
        ("Stat", json!({ "path": "missing" }), "not_found"),
        ("ListDir", json!({ "path": "missing" }), "not_found"),
        ("Move", json!({ "source": "missing", "destination": "c" }), "not_found"),
        ("Remove", json!({}), "invalid_argument"),
        ("GetWatcherEvents", json!({ "watcherId": "x" }), "not_found"),
    ] {
        assert_eq!(call(name, message).await["code"], code, "{name}");
    }
    assert_eq!(call("ListDir", json!({ "path": "a", "depth": 1 })).await["entries"][0]["name"], "b");
    for (line, status) in [("GET /files?path=missing", 404), ("GET /files?path=a", 400), ("GET /files", 400)] {
        assert_eq!(fixture.request_agent(&sandbox, line, &[], "").await.status, status, "{line}");
    }
}
