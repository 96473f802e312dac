//! Runs nginx, haproxy and caddy for comparison with the ingress, configured as a careful operator would for this
//! benchmark.
//!
//! Each has two workers, no access log, keep-alive connections to the upstream, and the three forwarding headers that
//! JACO's ingress sets.
//!
//! The curves are set explicitly, because a system's `openssl.cnf` may put P-384 first, and OpenSSL 3.0 takes 4 ms for
//! a key exchange on that curve.

use std::net::SocketAddr;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use crate::process::Process;

const CURVES: &str = "X25519:prime256v1";

/// Starts nginx in front of an upstream. With `pem`, it serves HTTPS.
pub(crate) fn nginx(
    dir: &Path,
    listen: SocketAddr,
    upstream: SocketAddr,
    pem: Option<&str>,
) -> anyhow::Result<Process> {
    let tls = pem
        .map(|pem| {
            format!(
                " ssl; ssl_protocols TLSv1.3; ssl_ecdh_curve {CURVES}; ssl_certificate {pem}; ssl_certificate_key {pem}"
            )
        })
        .unwrap_or_default();
    let path = |name: &str| dir.join(name).display().to_string();
    let configuration = format!(
        "user root;\ndaemon off;\nworker_processes 2;\nerror_log {error} warn;\npid {pid};\n\
         events {{ worker_connections 16384; }}\n\
         http {{\n  access_log off;\n  keepalive_requests 1000000000;\n  keepalive_timeout 1h;\n\
         client_body_temp_path {body};\n  proxy_temp_path {proxy};\n  fastcgi_temp_path {other};\n\
         uwsgi_temp_path {other};\n  scgi_temp_path {other};\n\
         upstream up {{ server {upstream}; keepalive 128; keepalive_requests 1000000000; keepalive_timeout 1h; }}\n\
         server {{\n  listen {listen} reuseport{tls};\n  location / {{\n    proxy_pass http://up;\n    proxy_http_version 1.1;\n\
         proxy_set_header Connection \"\";\n    proxy_set_header Host $http_host;\n\
         proxy_set_header X-Forwarded-For $remote_addr;\n    proxy_set_header X-Forwarded-Proto $scheme;\n\
         proxy_set_header X-Forwarded-Host $http_host;\n  }}\n  }}\n}}\n",
        error = path("nginx-error.log"),
        pid = path("nginx.pid"),
        body = path("nginx-body"),
        proxy = path("nginx-proxy"),
        other = path("nginx-other"),
    );
    std::fs::write(dir.join("nginx.conf"), configuration)?;
    let mut command = Command::new("nginx");
    command.arg("-p").arg(dir).arg("-c").arg(dir.join("nginx.conf"));
    Process::start(command, &dir.join("nginx.log"))
}

/// Starts haproxy in front of an upstream. With `pem`, it serves HTTPS.
pub(crate) fn haproxy(
    dir: &Path,
    listen: SocketAddr,
    upstream: SocketAddr,
    pem: Option<&str>,
) -> anyhow::Result<Process> {
    let tls = pem.map(|pem| format!(" ssl crt {pem} curves {CURVES}")).unwrap_or_default();
    let configuration = format!(
        "global\n  nbthread 2\n  maxconn 10500\n  no strict-limits\n\
         defaults\n  mode http\n  timeout connect 3s\n  timeout client 1h\n  timeout server 1h\n  option http-keep-alive\n\
         http-reuse always\n\
         frontend front\n  bind {listen}{tls}\n  http-request set-header X-Forwarded-For %[src]\n\
         http-request set-header X-Forwarded-Proto http\n  http-request set-header X-Forwarded-Host %[req.hdr(host)]\n\
         default_backend back\n\
         backend back\n  server upstream {upstream}\n"
    );
    std::fs::write(dir.join("haproxy.cfg"), configuration)?;
    let mut command = Command::new("haproxy");
    command.args(["-db", "-q", "-f"]).arg(dir.join("haproxy.cfg"));
    Process::start(command, &dir.join("haproxy.log"))
}

/// Starts the baseline HTTP proxy in front of an upstream.
pub(crate) fn baseline_proxy(dir: &Path, listen: SocketAddr, upstream: SocketAddr) -> anyhow::Result<Process> {
    let mut command = Command::new(jaco_lab::binary_path("jaco-floors"));
    // `tests/bench/run` kills only processes whose command line contains its scratch directory.
    command.arg0(dir.join("jaco-floors")).args(["proxy", &listen.to_string(), &upstream.to_string()]);
    Process::start(command, &dir.join("floor.log"))
}

/// Starts caddy with HTTPS in front of an upstream.
pub(crate) fn caddy(dir: &Path, listen: SocketAddr, upstream: SocketAddr, pem: &str) -> anyhow::Result<Process> {
    let configuration = format!(
        "{{\nadmin off\nauto_https off\n}}\nhttps://localhost:{} {{\nbind 127.0.0.1\ntls {pem} {pem}\n\
         reverse_proxy {upstream} {{\ntransport http {{\nkeepalive_idle_conns_per_host 128\n}}\n}}\n}}\n",
        listen.port()
    );
    std::fs::write(dir.join("Caddyfile"), configuration)?;
    let mut command = Command::new("caddy");
    command.args(["run", "--config"]).arg(dir.join("Caddyfile")).env_clear().env("HOME", dir).env("GOMAXPROCS", "2");
    Process::start(command, &dir.join("caddy.log"))
}
