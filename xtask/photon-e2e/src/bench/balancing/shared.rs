//! FiberLB on a shared port, compared with FiberLB on an exclusive one. The target is at most 1.1 times the
//! CPU per keep-alive request.

use std::path::Path;

use anyhow::Result;

use super::{Connections, FrontendProtocol, Load, Options, Row, compare_balancers, peers};

const OTHER_SITES: usize = 20;
const HTTP: Load = Load::Requests(&["--header", "Host: bench.test"]);
const HTTPS: Load = Load::Tls(Connections::KeepAlive);

pub(super) async fn measure(dir: &Path, identity: &Path, options: &Options) -> Result<Vec<Row>> {
    let cases = [
        ("shared port, http keep-alive", FrontendProtocol::Http, HTTP, "false"),
        ("shared port, https keep-alive", FrontendProtocol::Https(identity), HTTPS, "false"),
        ("shared port, https keep-alive, replaced headers", FrontendProtocol::Https(identity), HTTPS, "true"),
    ];
    let mut rows = Vec::new();
    for (index, (name, protocol, load, replaces_headers)) in cases.into_iter().enumerate() {
        if !name.contains(&options.filter) {
            continue;
        }
        let dir = dir.join(format!("shared-{index}"));
        let (_backend, backend_port) = peers::start_backend(&dir).await?;
        let mut exclusive =
            peers::start_fiberlb(&dir.join("exclusive"), protocol, false, backend_port).await?;
        exclusive.name = "exclusive port";
        let shared = peers::start_fiberlb(&dir.join("shared"), protocol, false, backend_port).await?;
        let port = shared.port.to_string();
        let listener = format!("bench-{port}");
        shared.photon(&[
            "lb",
            "listener",
            "update",
            &listener,
            "--host",
            "bench.test",
            "--replace-forwarded-headers",
            replaces_headers,
        ])?;
        for site in 0..OTHER_SITES {
            let host = format!("site-{site}.test");
            shared.photon(&["lb", "create", &host, "--listen", &port, "--host", &host])?;
        }
        let servers = [shared, exclusive];
        for &clients in &options.clients {
            rows.extend(compare_balancers(name, load, clients, &servers, options).await?);
        }
    }
    Ok(rows)
}
