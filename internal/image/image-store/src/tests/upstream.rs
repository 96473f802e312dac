//! Mocks an upstream registry that records the blobs that it serves.

use std::net::SocketAddr;

use http_body_util::Full;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::task::JoinSet;

use super::*;

#[derive(Default)]
pub(super) struct Content {
    pub(super) blobs: BTreeMap<Digest, Bytes>,
    pub(super) sent: Vec<Digest>,
}

pub(super) struct MockUpstream {
    address: SocketAddr,
    pub(super) content: Arc<Mutex<Content>>,
    _server: JoinSet<()>,
}

impl MockUpstream {
    pub(super) async fn start() -> Self {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, content) = (listener.local_addr().unwrap(), Arc::new(Mutex::new(Content::default())));
        let served = Arc::clone(&content);
        let service = service_fn(move |request: http::Request<hyper::body::Incoming>| {
            let mut content = served.lock().unwrap();
            let digest = request.uri().path().rsplit('/').next().unwrap().parse().ok();
            let blob = digest.and_then(|digest| content.blobs.get(&digest)).cloned();
            content.sent.extend(digest.filter(|_| blob.is_some()));
            let response = http::Response::builder().status(if blob.is_some() { 200 } else { 404 });
            std::future::ready(response.body(Full::new(blob.unwrap_or_default())))
        });
        let mut server = JoinSet::new();
        server.spawn(async move {
            let mut connections = JoinSet::new();
            loop {
                let stream = TokioIo::new(listener.accept().await.unwrap().0);
                connections.spawn(hyper::server::conn::http1::Builder::new().serve_connection(stream, service.clone()));
            }
        });
        MockUpstream { address, content, _server: server }
    }

    /// Serves an index with the sample, and with an image for another CPU architecture whose blobs are missing.
    pub(super) fn add(&self, sample: &Sample) -> Image {
        let child = |manifest: &[u8], architecture| {
            let mut child = descriptor(manifest);
            child["platform"] = json!({"os": "linux", "architecture": architecture});
            child
        };
        let index = json!({"manifests": [child(b"other", "mips"), child(&sample.manifest, local_architecture())]});
        let index = Bytes::from(index.to_string());
        let all = sample.blobs.iter().chain([&sample.manifest, &index]);
        self.content.lock().unwrap().blobs.extend(all.map(|blob| (Digest::of(blob), blob.clone())));
        Image { digest: Digest::of(&index), repository: Repository::of(&format!("{}/team/app", self.address)) }
    }
}
