//! What HAProxy and nginx are told, and the server behind all balancers.
//!
//! With these settings they are fast: nothing is logged or checked, and of the client they tell `X-Forwarded-For` alone. Each has one thread,
//! and keeps its connections to the server. Clients get session tickets from all balancers, which is what each does by itself.

use std::path::Path;

use super::{Speech, downloads::FILE, peers::ANSWER_BYTES};

/// Where Debian has nginx's part for TCP.
pub(super) const STREAMS: &str = "/usr/lib/nginx/modules/ngx_stream_module.so";

/// What nginx has in every place.
const PROCESS: &str = "user root; daemon off; worker_processes 1; pid pid; error_log stderr crit;
events { worker_connections 8192; multi_accept on; }
";
const WEB: &str = "http {
    access_log off; tcp_nodelay on; keepalive_requests 100000000; keepalive_timeout 300; default_type text/plain;
    client_body_temp_path body; proxy_temp_path proxy; fastcgi_temp_path fastcgi; uwsgi_temp_path uwsgi; scgi_temp_path scgi;
";

/// The server: short answers, and a long file in this folder.
pub(super) fn server(port: u16, files: &Path) -> String {
    let (answer, root) = ("x".repeat(ANSWER_BYTES), files.display());
    format!(
        "{PROCESS}{WEB}    sendfile on;
    server {{
        listen 127.0.0.1:{port} backlog=4096;
        location / {{ return 200 {answer}; }}
        location = /{FILE} {{ root {root}; }}
    }}\n}}\n"
    )
}

pub(super) fn nginx(speech: Speech<'_>, port: u16, behind_port: u16) -> String {
    let (tls, identity) = match speech {
        Speech::Http => ("", String::new()),
        Speech::Https(file) => (" ssl", certificate(file)),
        Speech::Tcp => return nginx_streams(port, behind_port),
    };
    format!(
        "{PROCESS}{WEB}    upstream behind {{ server 127.0.0.1:{behind_port}; keepalive 1024; keepalive_requests 100000000; }}
    server {{
        listen 127.0.0.1:{port}{tls} backlog=4096; {identity}
        location / {{
            proxy_pass http://behind; proxy_http_version 1.1;
            proxy_set_header Connection \"\"; proxy_set_header X-Forwarded-For $remote_addr;
        }}
    }}\n}}\n"
    )
}

/// By itself, Debian's nginx does not speak TLS 1.3.
fn certificate(file: &Path) -> String {
    let file = file.display();
    format!("ssl_certificate {file}; ssl_certificate_key {file}; ssl_protocols TLSv1.2 TLSv1.3;")
}

fn nginx_streams(port: u16, behind_port: u16) -> String {
    format!(
        "load_module {STREAMS};
{PROCESS}stream {{
    tcp_nodelay on; proxy_buffer_size 64k;
    server {{ listen 127.0.0.1:{port} backlog=4096; proxy_pass 127.0.0.1:{behind_port}; }}
}}\n"
    )
}

pub(super) fn haproxy(speech: Speech<'_>, port: u16, behind_port: u16) -> String {
    let (mode, to_server) = match speech {
        Speech::Http | Speech::Https(_) => {
            ("http\n    http-reuse always\n    option forwardfor", " pool-max-conn -1")
        }
        Speech::Tcp => ("tcp\n    option splice-auto", ""),
    };
    let tls = match speech {
        Speech::Https(file) => format!(" ssl crt {}", file.display()),
        Speech::Http | Speech::Tcp => String::new(),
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
    server one 127.0.0.1:{behind_port}{to_server}\n"
    )
}

/// HAProxy's standard HTTP log, written to a file through its standard output.
pub(super) fn haproxy_with_log(speech: Speech<'_>, port: u16, behind_port: u16) -> String {
    haproxy(speech, port, behind_port).replace(
        "frontend clients\n",
        "frontend clients\n    log stdout format raw local0\n    option httplog\n",
    )
}
