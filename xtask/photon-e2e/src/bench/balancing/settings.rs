//! Configuration files for HAProxy, nginx and the backend.
//!
//! The proxies are tuned for speed: no logging, no health checks, and only `X-Forwarded-For` is added. Each
//! uses one thread and keeps its backend connections alive. All balancers issue session tickets, which is
//! their default.

use std::{
    env,
    path::{Path, PathBuf},
};

use super::{FrontendProtocol, downloads::FILE, peers::RESPONSE_BYTES};

/// Directives common to all nginx configurations.
const NGINX_MAIN: &str = "user root; daemon off; worker_processes 1; pid pid; error_log stderr crit;
events { worker_connections 8192; multi_accept on; }
";
const NGINX_HTTP: &str = "http {
    access_log off; tcp_nodelay on; keepalive_requests 100000000; keepalive_timeout 300; default_type text/plain;
    client_body_temp_path body; proxy_temp_path proxy; fastcgi_temp_path fastcgi; uwsgi_temp_path uwsgi; scgi_temp_path scgi;
";

/// Configures the backend to serve a small fixed response and the large file in `files`.
pub(super) fn backend(port: u16, files: &Path) -> String {
    let body = "x".repeat(RESPONSE_BYTES);
    let root = files.display();
    format!(
        "{NGINX_MAIN}{NGINX_HTTP}    sendfile on;
    server {{
        listen 127.0.0.1:{port} backlog=4096;
        location / {{ return 200 {body}; }}
        location = /{FILE} {{ root {root}; }}
    }}\n}}\n"
    )
}

pub(super) fn nginx(protocol: FrontendProtocol<'_>, port: u16, backend_port: u16) -> String {
    let (tls, identity) = match protocol {
        FrontendProtocol::Http => ("", String::new()),
        FrontendProtocol::Https(file) => (" ssl", nginx_tls(file)),
        FrontendProtocol::Tcp => return nginx_streams(port, backend_port),
    };
    format!(
        "{NGINX_MAIN}{NGINX_HTTP}    upstream behind {{ server 127.0.0.1:{backend_port}; keepalive 1024; keepalive_requests 100000000; }}
    server {{
        listen 127.0.0.1:{port}{tls} backlog=4096; {identity}
        location / {{
            proxy_pass http://behind; proxy_http_version 1.1;
            proxy_set_header Connection \"\"; proxy_set_header X-Forwarded-For $remote_addr;
        }}
    }}\n}}\n"
    )
}

/// Returns nginx's TLS directives. Debian's nginx does not enable TLS 1.3 by default.
fn nginx_tls(file: &Path) -> String {
    let file = file.display();
    format!("ssl_certificate {file}; ssl_certificate_key {file}; ssl_protocols TLSv1.2 TLSv1.3;")
}

/// Returns the path of nginx's TCP proxy module: that of the nginx that xtask has fetched, or else Debian's.
pub(super) fn nginx_stream_module() -> PathBuf {
    let fetched = env::var_os("NGINX_STREAM_MODULE");
    fetched.unwrap_or_else(|| "/usr/lib/nginx/modules/ngx_stream_module.so".into()).into()
}

fn nginx_streams(port: u16, backend_port: u16) -> String {
    let module = nginx_stream_module().display().to_string();
    format!(
        "load_module {module};
{NGINX_MAIN}stream {{
    tcp_nodelay on; proxy_buffer_size 64k;
    server {{ listen 127.0.0.1:{port} backlog=4096; proxy_pass 127.0.0.1:{backend_port}; }}
}}\n"
    )
}

pub(super) fn haproxy(protocol: FrontendProtocol<'_>, port: u16, backend_port: u16) -> String {
    let (mode, server_options) = match protocol {
        FrontendProtocol::Http | FrontendProtocol::Https(_) => {
            ("http\n    http-reuse always\n    option forwardfor", " pool-max-conn -1")
        }
        FrontendProtocol::Tcp => ("tcp\n    option splice-auto", ""),
    };
    let tls = match protocol {
        FrontendProtocol::Https(file) => format!(" ssl crt {}", file.display()),
        FrontendProtocol::Http | FrontendProtocol::Tcp => String::new(),
    };
    format!(
        "global
    nbthread 1
    maxconn 4000
defaults
    mode {mode}
    timeout client 300s
    timeout server 300s
    timeout connect 5s
frontend clients
    bind 127.0.0.1:{port}{tls} backlog 4096
    default_backend servers
backend servers
    balance roundrobin
    server one 127.0.0.1:{backend_port}{server_options}\n"
    )
}

/// HAProxy's standard HTTP log, written to a file through its standard output.
pub(super) fn haproxy_with_log(protocol: FrontendProtocol<'_>, port: u16, backend_port: u16) -> String {
    haproxy(protocol, port, backend_port).replace(
        "frontend clients\n",
        "frontend clients\n    log stdout format raw local0\n    option httplog\n",
    )
}
