//! Connects commands to the cloud with a context's endpoints and credentials, and a deadline on every call.

#![allow(missing_docs, reason = "an accessor is named after the gRPC service whose client it returns")]

pub mod chainfire;
pub mod failover;
pub mod flaredb;
pub mod nodes;
mod plasmavmc;
mod prismnet;
mod readiness;

use std::time::Duration;

use anyhow::Result;
use chainfire_client::{Client, Registry, Tls};
use fiberlb_proto::v1::{
    self as fiberlb, address_pools_client::AddressPoolsClient, certificates_client::CertificatesClient,
    listeners_client::ListenersClient, load_balancers_client::LoadBalancersClient,
    machines_client::MachinesClient, members_client::MembersClient, policies_client::PoliciesClient,
    pools_client::PoolsClient, sharing_client::SharingClient,
};
use flaredb_client::RdbClient;
use flashdns_proto::v1::{
    dnssec_keys_client::DnssecKeysClient, project_zones_client::ProjectZonesClient,
    record_sets_client::RecordSetsClient, zone_restores_client::ZoneRestoresClient,
    zone_settings_client::ZoneSettingsClient, zones_client::ZonesClient,
};
use lightningstor_proto::v1::{
    access_keys_client::AccessKeysClient, buckets_client::BucketsClient, budgets_client::BudgetsClient,
    disks_client::DisksClient, doctor_client::DoctorClient, placement_client::PlacementClient,
    projects_client::ProjectsClient, recovery_client::RecoveryClient,
    replications_client::ReplicationsClient, sessions_client::SessionsClient,
    system_storage_client::SystemStorageClient,
};
use metadata_store::{Namespace, migrate::Migration};
pub use photon_cluster::problems::prober::if_supported;
use photon_runtime::{
    ClientTls,
    client::{BearerToken, ClientError, CredentialFiles},
    errors::chain,
};
use tonic::{Request, Status, service::interceptor::InterceptedService, transport::Channel};

pub use self::{plasmavmc::PlasmaVmc, prismnet::PrismNet};
use crate::{
    context::{self, Context},
    failure::Misuse,
    interruptions::{Announcer, Service},
};

/// The largest accepted response message. Zone exports are streamed in smaller chunks.
pub(crate) const RESPONSE_BYTES_MAX: usize = 16 << 20;

/// A connection that sends the caller's token with every call.
pub type AuthChannel = InterceptedService<Channel, BearerToken>;

/// A context's credentials, loaded from their files.
#[derive(Clone, Debug)]
pub struct Credentials(ClientTls);

/// FlashDNS's control API.
#[derive(Clone, Debug)]
pub struct FlashDns {
    pub announcer: Announcer,
    channel: AuthChannel,
    timeout: Duration,
}

/// LightningSTOR's control API.
#[derive(Clone, Debug)]
pub struct LightningStor {
    /// The value of `--project`. Empty means the caller's own project.
    pub project: String,
    pub ca: std::path::PathBuf,
    /// In a login through NAT, the host by which the selected node is reached.
    forwarded_host: Option<String>,
    channel: AuthChannel,
    timeout: Duration,
}

/// FiberLB's control API.
#[derive(Clone, Debug)]
pub struct FiberLb {
    pub channel: AuthChannel,
    pub announcer: Announcer,
    timeout: Duration,
}

impl Credentials {
    /// Reads the CA, client certificate and token files of a context. Clients follow their replacement.
    pub fn read(context: &Context) -> Result<Self> {
        let files = CredentialFiles {
            ca: Some(context.ca.clone()),
            identity: context.cert.clone().zip(context.key.clone()),
            token: Some(context.token_file.clone()),
        };
        let credentials = ClientTls::read(&files).map_err(context_error)?;
        // A file that cannot be followed is invalid, which connecting reports in more detail.
        photon_runtime::follow_ca_file(&context.ca).ok();
        if let Some(cert) = &context.cert {
            photon_runtime::follow_certificate_file(cert).ok();
        }
        // Another token file may change with a login, and a running command must keep its user.
        if context.token_file.ends_with("admin.token") {
            photon_runtime::follow_token_file(&context.token_file).ok();
        }
        Ok(Self(crate::session::with_selected_project(credentials)))
    }

    /// Creates a ChainFire client.
    pub fn chainfire(&self, endpoints: Vec<String>, timeout: Duration) -> Result<Client> {
        Ok(photon_registry::client(endpoints, &self.0, timeout)?)
    }

    /// Creates a FlareDB client.
    pub fn flaredb(&self, endpoints: Vec<String>, timeout: Duration) -> Result<RdbClient> {
        let identity = self.0.identity_pem().map(|(cert, key)| (cert.to_vec(), key.to_vec()));
        let tls = self.0.ca_pem().map(|ca| Tls { ca: ca.to_vec(), identity });
        let config = flaredb_client::ClientConfig {
            tls: tls.and_then(|tls| tls.for_endpoints(&endpoints)),
            endpoints,
            token: self.0.token().map(str::to_owned),
            request_timeout: timeout,
            ..flaredb_client::ClientConfig::default()
        };
        Ok(RdbClient::new(config)?)
    }

    /// Returns the migration of a service's records between the context's ChainFire and FlareDB.
    pub fn migration(&self, context: &Context, service: Namespace, timeout: Duration) -> Result<Migration> {
        let Context { chainfire_endpoints: chainfire, flaredb_endpoints: flaredb, .. } = context;
        let source = self.chainfire(chainfire.clone(), timeout)?;
        let target = self.flaredb(flaredb.clone(), timeout)?;
        Ok(Migration::new(service, (source, chainfire.clone()), (target, flaredb.clone())))
    }

    /// Returns a lazily connected channel to one endpoint. Fails if the URL is invalid or the token would
    /// leave this host in plaintext.
    pub fn channel(&self, endpoint: &str) -> Result<AuthChannel> {
        let channel = self.0.endpoint(endpoint).map_err(context_error)?.connect_lazy();
        Ok(InterceptedService::new(channel, self.0.bearer()))
    }

    /// Returns a human-readable reason for a failed RPC.
    pub fn explain(&self, status: &Status) -> String {
        self.0.explain(status)
    }

    /// Opens the service registry in ChainFire.
    pub fn registry(&self, endpoints: Vec<String>, timeout: Duration) -> Result<Registry> {
        Ok(photon_registry::open(endpoints, &self.0, timeout)?)
    }
}

/// Reports an unusable context as a usage error, since only the user can fix it.
pub fn context_error(error: ClientError) -> Misuse {
    Misuse(format!("the context cannot be used: {}", chain(&error)))
}

impl FlashDns {
    /// Loads a context and creates a client for its FlashDNS endpoint.
    pub fn connect(context: Option<&str>, timeout_s: u64) -> Result<Self> {
        Self::from_context(&context::load(context)?, timeout_s)
    }

    /// Like [`Self::connect`], for a loaded context.
    pub fn from_context(context: &Context, timeout_s: u64) -> Result<Self> {
        let endpoint =
            require_endpoint(context.flashdns_endpoint.as_deref(), "FlashDNS", "--flashdns-endpoint")?;
        let channel = failover::open_channel(context, endpoint)?;
        let announcer = Announcer::with_channel(context, Service::FlashDns, &channel);
        Ok(Self { announcer, channel, timeout: Duration::from_secs(timeout_s) })
    }

    pub fn zones(&self) -> ZonesClient<AuthChannel> {
        ZonesClient::new(self.channel.clone()).max_decoding_message_size(RESPONSE_BYTES_MAX)
    }

    /// Returns the client for per-project zones and quotas.
    pub fn project_zones(&self) -> ProjectZonesClient<AuthChannel> {
        ProjectZonesClient::new(self.channel.clone())
    }

    /// Returns the client for TSIG keys, secondaries and DNSSEC.
    pub fn settings(&self) -> ZoneSettingsClient<AuthChannel> {
        ZoneSettingsClient::new(self.channel.clone())
    }

    pub fn dnssec_keys(&self) -> DnssecKeysClient<AuthChannel> {
        DnssecKeysClient::new(self.channel.clone())
    }

    pub fn restores(&self) -> ZoneRestoresClient<AuthChannel> {
        ZoneRestoresClient::new(self.channel.clone())
    }

    pub fn record_sets(&self) -> RecordSetsClient<AuthChannel> {
        RecordSetsClient::new(self.channel.clone()).max_decoding_message_size(RESPONSE_BYTES_MAX)
    }

    /// Wraps a message in a request with this command's timeout.
    pub fn request<T>(&self, message: T) -> Request<T> {
        request(message, self.timeout)
    }
}

impl LightningStor {
    /// Loads a context and creates a client for its LightningSTOR endpoint.
    pub fn connect(context: Option<&str>, timeout_s: u64) -> Result<Self> {
        Self::from_context(&context::load(context)?, timeout_s)
    }

    /// Like [`Self::connect`], for a loaded context.
    pub fn from_context(context: &Context, timeout_s: u64) -> Result<Self> {
        let endpoint = context.lightningstor_endpoint.as_deref();
        let endpoint = require_endpoint(endpoint, "LightningSTOR", "--lightningstor-endpoint")?;
        let endpoint = failover::choose_process(context, endpoint);
        let channel = Credentials::read(context)?.channel(&endpoint)?;
        Ok(Self {
            forwarded_host: failover::host_of(&endpoint).filter(|_| failover::is_forwarded(context)),
            project: String::new(),
            ca: context.ca.clone(),
            channel,
            timeout: Duration::from_secs(timeout_s),
        })
    }

    #[cfg(test)]
    pub(crate) fn without_credentials(address: std::net::SocketAddr) -> Self {
        Self {
            forwarded_host: None,
            project: String::new(),
            ca: std::path::PathBuf::new(),
            channel: Credentials(ClientTls::default()).channel(&format!("http://{address}")).unwrap(),
            timeout: Duration::from_secs(60),
        }
    }

    /// Returns the URL by which this client reaches the S3 `endpoint` that the node advertises. Behind NAT,
    /// the login's host replaces the node's address. A configured host name is kept.
    pub fn reachable_s3_endpoint(&self, endpoint: String) -> String {
        let is_address = |host: &String| host.trim_matches(['[', ']']).parse::<std::net::IpAddr>().is_ok();
        match (failover::host_of(&endpoint).filter(is_address), &self.forwarded_host) {
            (Some(address), Some(host)) => endpoint.replacen(&address, host, 1),
            _ => endpoint,
        }
    }

    /// Whether the project with this ID and name passes the `--project` filter.
    pub fn matches_project(&self, id: &str, name: &str) -> bool {
        ["", id, name].contains(&self.project.as_str())
    }

    pub fn access_keys(&self) -> AccessKeysClient<AuthChannel> {
        AccessKeysClient::new(self.channel.clone()).max_decoding_message_size(RESPONSE_BYTES_MAX)
    }

    pub fn buckets(&self) -> BucketsClient<AuthChannel> {
        BucketsClient::new(self.channel.clone()).max_decoding_message_size(RESPONSE_BYTES_MAX)
    }

    /// Returns the connection, for the client of any of LightningSTOR's services.
    pub fn channel(&self) -> AuthChannel {
        self.channel.clone()
    }

    /// Returns the client that pauses and resumes replication.
    pub fn replications(&self) -> ReplicationsClient<AuthChannel> {
        ReplicationsClient::new(self.channel.clone())
    }

    /// Returns the client for project usage and quotas.
    pub fn projects(&self) -> ProjectsClient<AuthChannel> {
        ProjectsClient::new(self.channel.clone()).max_decoding_message_size(RESPONSE_BYTES_MAX)
    }

    pub fn budgets(&self) -> BudgetsClient<AuthChannel> {
        BudgetsClient::new(self.channel.clone())
    }

    /// Returns the client for temporary S3 credentials.
    pub fn sessions(&self) -> SessionsClient<AuthChannel> {
        SessionsClient::new(self.channel.clone())
    }

    /// Returns the client for the system project's storage.
    pub fn system_storage(&self) -> SystemStorageClient<AuthChannel> {
        SystemStorageClient::new(self.channel.clone())
    }

    /// Returns the client for data integrity checks.
    pub fn doctor(&self) -> DoctorClient<AuthChannel> {
        DoctorClient::new(self.channel.clone()).max_decoding_message_size(RESPONSE_BYTES_MAX)
    }

    /// Returns the client for object data in backups and restores.
    pub fn recovery(&self) -> RecoveryClient<AuthChannel> {
        RecoveryClient::new(self.channel.clone()).max_decoding_message_size(RESPONSE_BYTES_MAX)
    }

    /// Returns the client for capacity, the scheme and maintenance.
    pub fn placement(&self) -> PlacementClient<AuthChannel> {
        PlacementClient::new(self.channel.clone())
    }

    pub fn disks(&self) -> DisksClient<AuthChannel> {
        DisksClient::new(self.channel.clone()).max_decoding_message_size(RESPONSE_BYTES_MAX)
    }

    /// Wraps a message in a request with this command's timeout.
    pub fn request<T>(&self, message: T) -> Request<T> {
        request(message, self.timeout)
    }
}

impl FiberLb {
    /// Loads a context and creates a client for its FiberLB endpoint.
    pub fn connect(context: Option<&str>, timeout_s: u64) -> Result<Self> {
        Self::from_context(&context::load(context)?, timeout_s)
    }

    /// Like [`Self::connect`], for a loaded context.
    pub fn from_context(context: &Context, timeout_s: u64) -> Result<Self> {
        let endpoint =
            require_endpoint(context.fiberlb_endpoint.as_deref(), "FiberLB", "--fiberlb-endpoint")?;
        let channel = failover::open_channel(context, endpoint)?;
        let announcer = Announcer::with_channel(context, Service::FiberLb, &channel);
        Ok(Self { channel, announcer, timeout: Duration::from_secs(timeout_s) })
    }

    pub fn load_balancers(&self) -> LoadBalancersClient<AuthChannel> {
        LoadBalancersClient::new(self.channel.clone()).max_decoding_message_size(RESPONSE_BYTES_MAX)
    }

    pub fn listeners(&self) -> ListenersClient<AuthChannel> {
        ListenersClient::new(self.channel.clone()).max_decoding_message_size(RESPONSE_BYTES_MAX)
    }

    pub fn pools(&self) -> PoolsClient<AuthChannel> {
        PoolsClient::new(self.channel.clone()).max_decoding_message_size(RESPONSE_BYTES_MAX)
    }

    pub fn policies(&self) -> PoliciesClient<AuthChannel> {
        PoliciesClient::new(self.channel.clone()).max_decoding_message_size(RESPONSE_BYTES_MAX)
    }

    pub fn certificates(&self) -> CertificatesClient<AuthChannel> {
        CertificatesClient::new(self.channel.clone()).max_decoding_message_size(RESPONSE_BYTES_MAX)
    }

    pub fn members(&self) -> MembersClient<AuthChannel> {
        MembersClient::new(self.channel.clone()).max_decoding_message_size(RESPONSE_BYTES_MAX)
    }

    pub fn address_pools(&self) -> AddressPoolsClient<AuthChannel> {
        AddressPoolsClient::new(self.channel.clone()).max_decoding_message_size(RESPONSE_BYTES_MAX)
    }

    pub fn nodes(&self) -> MachinesClient<AuthChannel> {
        MachinesClient::new(self.channel.clone()).max_decoding_message_size(RESPONSE_BYTES_MAX)
    }

    /// Returns the client for project usage and quotas.
    pub fn projects(&self) -> fiberlb::projects_client::ProjectsClient<AuthChannel> {
        let projects = fiberlb::projects_client::ProjectsClient::new(self.channel.clone());
        projects.max_decoding_message_size(RESPONSE_BYTES_MAX)
    }

    /// Returns the client for host names and budgets.
    pub fn sharing(&self) -> SharingClient<AuthChannel> {
        SharingClient::new(self.channel.clone()).max_decoding_message_size(RESPONSE_BYTES_MAX)
    }

    /// Wraps a message in a request with this command's timeout.
    pub fn request<T>(&self, message: T) -> Request<T> {
        request(message, self.timeout)
    }
}

/// Returns a service's endpoint, or a usage error that explains how to add it to the context.
fn require_endpoint<'a>(endpoint: Option<&'a str>, service: &str, option: &str) -> Result<&'a str, Misuse> {
    endpoint.ok_or_else(|| {
        let message =
            format!("the context has no {service}; add it: photon context update NAME {option} URL");
        Misuse(message)
    })
}

/// Wraps a message in a request with a timeout.
pub fn request<T>(message: T, timeout: Duration) -> Request<T> {
    let mut request = Request::new(message);
    request.set_timeout(timeout);
    request
}
