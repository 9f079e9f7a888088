//! Reserves load balancers' host names in FlashDNS, so that one project's zone cannot take another's name.

use std::sync::Arc;

use flashdns_proto::v1::{CheckAcmeDomainRequest, ProjectHostNames, SetHostNamesRequest};
use photon_runtime::{Context, advice::from_service, next_tick};
use tokio::time::Instant;
use tonic::{Code, Status};

use super::{Hosts, POLL_INTERVAL, Publisher, RESYNC_INTERVAL};

impl Publisher {
    /// Reserves names for a project until [`Self::spawn_hosts`] reports them, for at most two minutes.
    ///
    /// # Errors
    /// `PERMISSION_DENIED` if a name is in another project's zone, `UNAVAILABLE` if FlashDNS is down.
    pub async fn claim_hosts(&self, project: &str, names: &[String]) -> Result<(), Status> {
        let Some(mut client) = self.hosts.clone().filter(|_| !names.is_empty()) else { return Ok(()) };
        let request = ProjectHostNames { project_id: project.to_owned(), names: names.to_vec() };
        match client.claim_host_names(request).await {
            // While an older FlashDNS runs, no project has a zone.
            Err(status) if status.code() != Code::Unimplemented => Err(with_flashdns_prefix(&status)),
            _ => Ok(()),
        }
    }

    /// Checks that a project's members may prove control of a name by ACME DNS-01.
    ///
    /// # Errors
    /// `PERMISSION_DENIED` if neither the zone nor a grant is the project's, `NOT_FOUND` without a zone.
    pub async fn check_dns01(&self, project: &str, name: &str) -> Result<(), Status> {
        let Some(mut client) = self.hosts.clone() else {
            return Err(Status::failed_precondition("DNS-01 challenges need the setting dns_api"));
        };
        let request = CheckAcmeDomainRequest { project_id: project.to_owned(), name: name.to_owned() };
        client.check_acme_domain(request).await.map(drop).map_err(|status| with_flashdns_prefix(&status))
    }

    /// Reports the names in use until the process ends. `desired` returns all of them, or `None` while
    /// another process is in charge.
    pub fn spawn_hosts<F: Future<Output = Option<Hosts>> + Send>(
        &self,
        context: &Context,
        desired: impl Fn() -> F + Send + 'static,
    ) {
        self.spawn_shared_hosts(context, move || {
            let hosts = desired();
            async move { hosts.await.map(Arc::new) }
        });
    }

    /// Like [`Self::spawn_hosts`]. While `desired` returns the same allocation, a poll costs nothing per name.
    pub fn spawn_shared_hosts<F: Future<Output = Option<Arc<Hosts>>> + Send>(
        &self,
        context: &Context,
        desired: impl Fn() -> F + Send + 'static,
    ) {
        let Some(mut client) = self.hosts.clone() else { return };
        let reconcile = async move {
            let mut reported = None;
            let mut reported_at = Instant::now();
            loop {
                next_tick(POLL_INTERVAL).await;
                let Some(hosts) = desired().await else { continue };
                if reported.as_ref() == Some(&hosts) && reported_at.elapsed() < RESYNC_INTERVAL {
                    reported = Some(hosts);
                    continue;
                }
                match client.set_host_names(to_request(&hosts)).await {
                    Ok(_) => {
                        reported = Some(hosts);
                        reported_at = Instant::now();
                    }
                    Err(status) => tracing::debug!(error = status.message(), "host names were not reported"),
                }
            }
        };
        let shutdown = context.tasks.shutdown();
        context.tasks.spawn("host names", async move {
            shutdown.run_until_cancelled(reconcile).await;
        });
    }
}

fn to_request(hosts: &Hosts) -> SetHostNamesRequest {
    let projects = hosts.iter().map(|(project, names)| ProjectHostNames {
        project_id: project.clone(),
        names: names.iter().cloned().collect(),
    });
    SetHostNamesRequest { projects: projects.collect() }
}

fn with_flashdns_prefix(status: &Status) -> Status {
    from_service("FlashDNS", status)
}
