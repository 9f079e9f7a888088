//! Connects commands to the cloud with a context's endpoints and credentials, and a deadline on every call.

pub(crate) mod failover;
pub(crate) mod nodes;
mod plasmavmc;
mod prismnet;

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
    project_zones_client::ProjectZonesClient, record_sets_client::RecordSetsClient,
    zone_settings_client::ZoneSettingsClient, zones_client::ZonesClient,
};
use lightningstor_proto::v1::{
    access_keys_client::AccessKeysClient, buckets_client::BucketsClient, budgets_client::BudgetsClient,
    disks_client::DisksClient, doctor_client::DoctorClient, projects_client::ProjectsClient,
    sessions_client::SessionsClient, system_storage_client::SystemStorageClient,
};
use photon_runtime::{
    ClientTls,
    client::{BearerToken, ClientError, CredentialFiles},
    errors::chain,
};
use tonic::{Request, Status, service::interceptor::InterceptedService, transport::Channel};

pub(crate) use self::{plasmavmc::PlasmaVmc, prismnet::PrismNet};
use crate::{
    context::{self, Context},
    failure::Misuse,
};

/// Largest answer that is read; an exported zone comes in chunks below it.
const ANSWER_BYTES_MAX: usize = 16 << 20;

/// A connection that sends the caller's token with every call.
pub(crate) type Caller = InterceptedService<Channel, BearerToken>;

/// A context's credentials, read.
#[derive(Clone, Debug)]
pub(crate) struct Credentials(ClientTls);

/// FlashDNS's control API.
#[derive(Clone, Debug)]
pub(crate) struct FlashDns {
    caller: Caller,
    timeout: Duration,
}

/// LightningSTOR's control API.
#[derive(Clone, Debug)]
pub(crate) struct LightningStor {
    /// As `--project` names it; empty: the caller's own.
    pub(crate) project: String,
    pub(crate) ca: std::path::PathBuf,
    caller: Caller,
    timeout: Duration,
}

/// FiberLB's control API.
#[derive(Clone, Debug)]
pub(crate) struct FiberLb {
    pub(crate) caller: Caller,
    timeout: Duration,
}

/// The response of a call, or `None` if the server is too old to have it.
pub(crate) fn if_supported<T>(result: Result<tonic::Response<T>, Status>) -> Result<Option<T>, Status> {
    match result {
        Err(status) if status.code() == tonic::Code::Unimplemented => Ok(None),
        result => Ok(Some(result?.into_inner())),
    }
}

impl Credentials {
    /// Reads what a context names.
    ///
    /// # Errors
    /// When a file cannot be read or holds no token.
    pub(crate) fn read(context: &Context) -> Result<Self> {
        let files = CredentialFiles {
            ca: Some(context.ca.clone()),
            identity: context.cert.clone().zip(context.key.clone()),
            token: Some(context.token_file.clone()),
        };
        Ok(Self(ClientTls::read(&files).map_err(misuse)?))
    }

    /// ChainFire's client.
    ///
    /// # Errors
    /// When an endpoint is no URL, or a file holds no certificate.
    pub(crate) fn chainfire(&self, endpoints: Vec<String>, timeout: Duration) -> Result<Client> {
        Ok(photon_registry::client(endpoints, &self.0, timeout)?)
    }

    /// FlareDB's client.
    ///
    /// # Errors
    /// When an endpoint is no URL, or a file holds no certificate.
    pub(crate) fn flaredb(&self, endpoints: Vec<String>, timeout: Duration) -> Result<RdbClient> {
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

    /// A connection to one process, opened by its first call.
    ///
    /// # Errors
    /// When the endpoint is no URL, or the token would leave the machine in plaintext.
    pub(crate) fn caller(&self, endpoint: &str) -> Result<Caller> {
        let channel = self.0.endpoint(endpoint).map_err(misuse)?.connect_lazy();
        Ok(InterceptedService::new(channel, self.0.bearer()))
    }

    /// Why a call failed, in words.
    pub(crate) fn explain(&self, status: &Status) -> String {
        self.0.explain(status)
    }

    /// The registry of services in ChainFire.
    ///
    /// # Errors
    /// When an endpoint is no URL, or a file holds no certificate.
    pub(crate) fn registry(&self, endpoints: Vec<String>, timeout: Duration) -> Result<Registry> {
        Ok(photon_registry::open(endpoints, &self.0, timeout)?)
    }
}

/// What is wrong with a context's files is for the caller to put right.
fn misuse(error: ClientError) -> Misuse {
    Misuse(format!("the context cannot be used: {}", chain(&error)))
}

impl FlashDns {
    /// Gets ready to call the FlashDNS of a context.
    ///
    /// # Errors
    /// When there is no such context, it has no FlashDNS, or its files cannot be used.
    pub(crate) fn connect(context: Option<&str>, timeout_s: u64) -> Result<Self> {
        Self::of(&context::load(context)?, timeout_s)
    }

    /// Like [`Self::connect`], for a loaded context.
    pub(crate) fn of(context: &Context, timeout_s: u64) -> Result<Self> {
        let endpoint = named(context.flashdns_endpoint.as_deref(), "FlashDNS", "--flashdns-endpoint")?;
        let caller = failover::caller(context, endpoint)?;
        Ok(Self { caller, timeout: Duration::from_secs(timeout_s) })
    }

    /// Calls on zones.
    pub(crate) fn zones(&self) -> ZonesClient<Caller> {
        ZonesClient::new(self.caller.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    /// Calls on the zones and quotas of projects.
    pub(crate) fn project_zones(&self) -> ProjectZonesClient<Caller> {
        ProjectZonesClient::new(self.caller.clone())
    }

    /// Calls on TSIG keys, secondaries and DNSSEC.
    pub(crate) fn settings(&self) -> ZoneSettingsClient<Caller> {
        ZoneSettingsClient::new(self.caller.clone())
    }

    /// Calls on record sets.
    pub(crate) fn record_sets(&self) -> RecordSetsClient<Caller> {
        RecordSetsClient::new(self.caller.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    /// A request with the deadline of this command.
    pub(crate) fn request<T>(&self, message: T) -> Request<T> {
        request(message, self.timeout)
    }
}

impl LightningStor {
    /// Gets ready to call the LightningSTOR of a context.
    ///
    /// # Errors
    /// When there is no such context, it has no LightningSTOR, or its files cannot be used.
    pub(crate) fn connect(context: Option<&str>, timeout_s: u64) -> Result<Self> {
        Self::of(&context::load(context)?, timeout_s)
    }

    /// The same for a context that was read already.
    ///
    /// # Errors
    /// When it has no LightningSTOR, or its files cannot be used.
    pub(crate) fn of(context: &Context, timeout_s: u64) -> Result<Self> {
        let endpoint = context.lightningstor_endpoint.as_deref();
        let endpoint = named(endpoint, "LightningSTOR", "--lightningstor-endpoint")?;
        let caller = failover::caller(context, endpoint)?;
        Ok(Self {
            project: String::new(),
            ca: context.ca.clone(),
            caller,
            timeout: Duration::from_secs(timeout_s),
        })
    }

    /// Whether lists show what belongs to the project of this id and name.
    pub(crate) fn lists(&self, id: &str, name: &str) -> bool {
        ["", id, name].contains(&self.project.as_str())
    }

    /// Calls on access keys.
    pub(crate) fn access_keys(&self) -> AccessKeysClient<Caller> {
        AccessKeysClient::new(self.caller.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    /// Calls on buckets.
    pub(crate) fn buckets(&self) -> BucketsClient<Caller> {
        BucketsClient::new(self.caller.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    /// Calls on what projects have and may have.
    pub(crate) fn projects(&self) -> ProjectsClient<Caller> {
        ProjectsClient::new(self.caller.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    /// Calls on the budgets of projects.
    pub(crate) fn budgets(&self) -> BudgetsClient<Caller> {
        BudgetsClient::new(self.caller.clone())
    }

    /// Calls for temporary S3 credentials.
    pub(crate) fn sessions(&self) -> SessionsClient<Caller> {
        SessionsClient::new(self.caller.clone())
    }

    /// Calls on the system project.
    pub(crate) fn system_storage(&self) -> SystemStorageClient<Caller> {
        SystemStorageClient::new(self.caller.clone())
    }

    /// Calls that examine the data.
    pub(crate) fn doctor(&self) -> DoctorClient<Caller> {
        DoctorClient::new(self.caller.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    /// Calls on disks.
    pub(crate) fn disks(&self) -> DisksClient<Caller> {
        DisksClient::new(self.caller.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    /// A request with the deadline of this command.
    pub(crate) fn request<T>(&self, message: T) -> Request<T> {
        request(message, self.timeout)
    }
}

impl FiberLb {
    /// Gets ready to call the FiberLB of a context.
    ///
    /// # Errors
    /// When there is no such context, it has no FiberLB, or its files cannot be used.
    pub(crate) fn connect(context: Option<&str>, timeout_s: u64) -> Result<Self> {
        Self::of(&context::load(context)?, timeout_s)
    }

    /// The same for a context that was read already.
    ///
    /// # Errors
    /// When it has no FiberLB, or its files cannot be used.
    pub(crate) fn of(context: &Context, timeout_s: u64) -> Result<Self> {
        let endpoint = named(context.fiberlb_endpoint.as_deref(), "FiberLB", "--fiberlb-endpoint")?;
        let caller = failover::caller(context, endpoint)?;
        Ok(Self { caller, timeout: Duration::from_secs(timeout_s) })
    }

    /// Calls on load balancers.
    pub(crate) fn load_balancers(&self) -> LoadBalancersClient<Caller> {
        LoadBalancersClient::new(self.caller.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    /// Calls on listeners.
    pub(crate) fn listeners(&self) -> ListenersClient<Caller> {
        ListenersClient::new(self.caller.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    /// Calls on pools.
    pub(crate) fn pools(&self) -> PoolsClient<Caller> {
        PoolsClient::new(self.caller.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    /// Calls on policies of listeners.
    pub(crate) fn policies(&self) -> PoliciesClient<Caller> {
        PoliciesClient::new(self.caller.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    /// Calls on certificates of listeners.
    pub(crate) fn certificates(&self) -> CertificatesClient<Caller> {
        CertificatesClient::new(self.caller.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    /// Calls on members of pools.
    pub(crate) fn members(&self) -> MembersClient<Caller> {
        MembersClient::new(self.caller.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    /// Calls on address pools.
    pub(crate) fn address_pools(&self) -> AddressPoolsClient<Caller> {
        AddressPoolsClient::new(self.caller.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    /// Calls on the machines that balance load.
    pub(crate) fn machines(&self) -> MachinesClient<Caller> {
        MachinesClient::new(self.caller.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    /// Calls on what projects have and may have.
    pub(crate) fn projects(&self) -> fiberlb::projects_client::ProjectsClient<Caller> {
        let projects = fiberlb::projects_client::ProjectsClient::new(self.caller.clone());
        projects.max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    /// Calls on host names and budgets.
    pub(crate) fn sharing(&self) -> SharingClient<Caller> {
        SharingClient::new(self.caller.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    /// A request with the deadline of this command.
    pub(crate) fn request<T>(&self, message: T) -> Request<T> {
        request(message, self.timeout)
    }
}

/// A service's address, if the context has it.
fn named<'a>(endpoint: Option<&'a str>, service: &str, option: &str) -> Result<&'a str, Misuse> {
    endpoint.ok_or_else(|| {
        let words = format!("the context has no {service}; add it: photon context update NAME {option} URL");
        Misuse(words)
    })
}

/// A request with a deadline.
pub(crate) fn request<T>(message: T, timeout: Duration) -> Request<T> {
    let mut request = Request::new(message);
    request.set_timeout(timeout);
    request
}
