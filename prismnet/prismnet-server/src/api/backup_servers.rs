//! The `BackupServers` service: resolves the backup targets of other services, and stores the addresses that
//! are closed to guests.
//!
//! A public provider stays open. Its addresses change, are shared with services that guests use, and admit
//! callers by their keys.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    time::Duration,
};

use futures::future::join_all;
use http::Uri;
use metadata_store::Version;
use photon_addresses::link::is_routable;
use photon_runtime::{Action, Resource};
use prismnet_proto::v1::{self, backup_servers_server};
use tokio::{net::lookup_host, time::timeout};
use tonic::{Request, Response, Status};

use super::{Api, Caller};
use crate::{
    access::AccessState,
    editor::{ACCESS_ENTRIES_MAX, EditError},
    metadata::isolation::BackupServers,
    spec::{InvalidField, quoted, validate_len},
};

const SERVICES: [&str; 2] = ["photon-join", "plasmavmc"];
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);
/// Further addresses of a name stay open.
const ADDRESSES_MAX: usize = 16;

/// Addresses by host name. `None` if the lookup failed.
type Lookups = BTreeMap<String, Option<BTreeSet<IpAddr>>>;

/// Returns the distinct hosts of the URLs. An invalid URL has no server to close.
fn hosts(endpoints: &[String]) -> BTreeSet<String> {
    let urls = endpoints.iter().filter_map(|endpoint| endpoint.parse::<Uri>().ok());
    urls.filter_map(|url| Some(url.host()?.trim_matches(['[', ']']).to_ascii_lowercase())).collect()
}

async fn resolve(host: String) -> (String, Option<BTreeSet<IpAddr>>) {
    let lookup = timeout(LOOKUP_TIMEOUT, lookup_host(format_authority(&host))).await;
    let sockets = lookup.ok().and_then(Result::ok);
    let addresses = sockets.map(|sockets| sockets.map(|socket| socket.ip().to_canonical()).collect());
    (host, addresses)
}

fn format_authority(host: &str) -> String {
    if host.contains(':') { format!("[{host}]:0") } else { format!("{host}:0") }
}

/// Selects the addresses to close. Neither a failed lookup nor a route that is down opens a known server.
fn select(state: &AccessState, previous: &BackupServers, lookups: Lookups) -> BackupServers {
    let mut servers = BackupServers::new();
    for (host, lookup) in lookups {
        let known = previous.get(&host).cloned().unwrap_or_default();
        let addresses = lookup.unwrap_or_else(|| known.clone()).into_iter();
        let is_closed = |address: &IpAddr| {
            is_routable(*address) && (known.contains(address) || state.is_on_site(*address))
        };
        let addresses: BTreeSet<IpAddr> = addresses.filter(is_closed).take(ADDRESSES_MAX).collect();
        if !addresses.is_empty() {
            servers.insert(host, addresses);
        }
    }
    servers
}

#[tonic::async_trait]
impl backup_servers_server::BackupServers for Api {
    async fn report_backup_servers(
        &self,
        request: Request<v1::ReportBackupServersRequest>,
    ) -> Result<Response<v1::ReportBackupServersResponse>, Status> {
        let v1::ReportBackupServersRequest { service, endpoints } = request.get_ref();
        let reporter = SERVICES.into_iter().find(|name| *name == service.as_str());
        let resource = reporter.map_or(Resource::Cluster, Resource::Namespace);
        Caller::admit_to(&request, Action::Write, &resource)?;
        if reporter.is_none() {
            let invalid = InvalidField::new("service", quoted(service), SERVICES.join(" or "));
            return Err(EditError::from(invalid).into());
        }
        let endpoints = validate_len("endpoints", endpoints, ACCESS_ENTRIES_MAX).map_err(EditError::from)?;
        let lookups: Lookups =
            join_all(hosts(endpoints).into_iter().map(resolve)).await.into_iter().collect();
        let is_resolved = lookups.values().all(Option::is_some);
        let (version, state) = self.editor.access().await.map_err(EditError::from)?;
        let previous = state.policy.backup_servers.get(service).cloned().unwrap_or_default();
        let servers = select(&state, &previous, lookups);
        if servers != previous {
            if version == Version::ABSENT {
                return Err(Status::failed_precondition("the cloud has no node access policy yet"));
            }
            self.editor.set_backup_servers(service, servers).await.map_err(EditError::from)?;
        }
        if !is_resolved {
            return Err(Status::unavailable("the host name of a backup target does not resolve"));
        }
        Ok(Response::new(v1::ReportBackupServersResponse {}))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addresses(texts: &[&str]) -> BTreeSet<IpAddr> {
        texts.iter().map(|text| text.parse().unwrap()).collect()
    }

    #[tokio::test]
    async fn literal_hosts_resolve_to_themselves() {
        let endpoints = ["https://10.0.0.9:9000/", "http://[fd00::9]", "http://10.0.0.9", "not a URL"];
        let lookups = join_all(hosts(&endpoints.map(str::to_owned)).into_iter().map(resolve)).await;
        let resolved: Vec<_> = lookups.into_iter().map(|(_, lookup)| lookup.unwrap()).collect();
        assert_eq!(resolved, [addresses(&["10.0.0.9"]), addresses(&["fd00::9"])]);
    }

    #[test]
    fn public_provider_stays_open_and_failed_lookup_opens_nothing() {
        let previous = BackupServers::from([
            ("down".to_owned(), addresses(&["192.0.2.9"])),
            ("removed".to_owned(), addresses(&["10.0.0.7"])),
        ]);
        let lookups = Lookups::from([
            ("down".to_owned(), None),
            ("nas".to_owned(), Some(addresses(&["10.0.0.9", "127.0.0.1"]))),
            ("provider".to_owned(), Some(addresses(&["198.51.100.7"]))),
        ]);
        let expected = BackupServers::from([
            ("down".to_owned(), addresses(&["192.0.2.9"])),
            ("nas".to_owned(), addresses(&["10.0.0.9"])),
        ]);
        assert_eq!(select(&AccessState::default(), &previous, lookups), expected);
    }
}
