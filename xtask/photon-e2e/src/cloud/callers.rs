//! Test identities: the operator's token, a service's certificate and an unknown caller.

use std::{sync::Arc, time::Duration};

use anyhow::{Context as _, Result};
use flaredb_client::{ClientConfig, RdbClient};
use flaredb_proto::v1::{
    self as flaredb, NamespaceMode, cluster_client::ClusterClient, kv_cas_client::KvCasClient,
};
use flashdns_proto::v1::{self as flashdns, record_sets_client::RecordSetsClient, zones_client::ZonesClient};
use metadata_store::{Credentials, MetadataConfig, MetadataStore, Namespace};
use photon_runtime::{
    Token,
    client::Endpoint,
    client::{BearerToken, ClientTls, CredentialFiles},
};
use tonic::{service::interceptor::InterceptedService, transport::Channel};

use super::Cloud;

pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(10);
const STATUS_TIMEOUT: Duration = Duration::from_millis(500);
/// Long enough for a debug build to import the benchmark's zone.
const IMPORT_TIMEOUT: Duration = Duration::from_secs(60);

/// A channel that sends the operator's token with every call.
pub(super) type Authorized = InterceptedService<Channel, BearerToken>;

/// Connects a FlareDB client over TLS.
pub(crate) async fn database(
    endpoints: Vec<String>,
    credentials: &ClientTls,
    token: Option<String>,
) -> Result<RdbClient> {
    let ca = credentials.ca_pem().context("there is no CA")?.to_vec();
    let identity = credentials.identity_pem().map(|(cert, key)| (cert.to_vec(), key.to_vec()));
    let config = ClientConfig {
        endpoints,
        tls: Some(flaredb_client::Tls { ca, identity }),
        token,
        request_timeout: CALL_TIMEOUT,
        ..ClientConfig::default()
    };
    Ok(RdbClient::connect(config).await?)
}

impl Cloud {
    /// The operator's credentials.
    pub(crate) fn operator(&self) -> Result<ClientTls> {
        let ca = Some(self.layout.ca());
        let token = Some(self.layout.admin_token());
        Ok(ClientTls::read(&CredentialFiles { ca, token, identity: None })?)
    }

    /// A service's credentials.
    fn service(&self, service: &str) -> Result<ClientTls> {
        let ca = Some(self.layout.ca());
        let identity = Some(self.layout.certificate(service, "1"));
        Ok(ClientTls::read(&CredentialFiles { ca, identity, token: None })?)
    }

    /// Returns a FlareDB client with the operator's token.
    pub(crate) async fn rdb(&self) -> Result<RdbClient> {
        let credentials = self.operator()?;
        self.connect(&credentials, credentials.token().map(str::to_owned)).await
    }

    /// Returns a FlareDB client with an arbitrary token.
    pub(crate) async fn rdb_with_token(&self, token: &str) -> Result<RdbClient> {
        self.connect(&self.operator()?, Some(token.to_owned())).await
    }

    /// Returns a FlareDB client with a service's certificate.
    pub(crate) async fn rdb_as(&self, service: &str) -> Result<RdbClient> {
        self.connect(&self.service(service)?, None).await
    }

    async fn connect(&self, credentials: &ClientTls, token: Option<String>) -> Result<RdbClient> {
        database(self.layout.database_endpoints(), credentials, token).await
    }

    /// Returns a raw gRPC client for the first FlareDB node, with an optional token.
    pub(crate) fn kv_cas(&self, token: Option<Token>) -> Result<KvCasClient<Authorized>> {
        self.kv_cas_at(0, token)
    }

    /// Returns a raw gRPC client for a FlareDB node, with an optional token.
    pub(crate) fn kv_cas_at(&self, node: usize, token: Option<Token>) -> Result<KvCasClient<Authorized>> {
        let credentials = ClientTls { token, ..self.operator()? };
        let channel = credentials.endpoint(&self.database_url(node))?.timeout(CALL_TIMEOUT).connect_lazy();
        Ok(KvCasClient::with_interceptor(channel, credentials.bearer()))
    }

    /// Opens a service's metadata store in FlareDB.
    pub(crate) async fn store(&self, namespace: Namespace) -> Result<Arc<dyn MetadataStore>> {
        self.store_at(metadata_store::Backend::Flaredb, self.database_urls(), namespace).await
    }

    /// Opens a service's metadata store at `endpoints`, with the service's credentials from this cloud.
    pub(crate) async fn store_at(
        &self,
        backend: metadata_store::Backend,
        endpoints: Vec<String>,
        namespace: Namespace,
    ) -> Result<Arc<dyn MetadataStore>> {
        let ClientTls { ca_pem, identity_pem, .. } = self.service(namespace.name)?;
        let config = MetadataConfig { backend, endpoints, ..MetadataConfig::default() };
        let credentials = Credentials { ca_pem, identity_pem, ..Credentials::default() };
        Ok(metadata_store::open(&config, namespace, credentials).await?)
    }

    /// Creates a Strong namespace that accepts any key.
    pub(crate) async fn create_namespace(&self, name: &str) -> Result<()> {
        let request = flaredb::CreateNamespaceRequest {
            name: name.to_owned(),
            mode: NamespaceMode::Strong.into(),
            ..Default::default()
        };
        // Use the client library, because any node may be the leader by now.
        let result = self.rdb().await?.namespaces().create(request).await;
        result.with_context(|| format!("namespace {name} was not created"))?;
        Ok(())
    }

    /// Returns the node that currently reports itself as leader.
    pub(super) async fn leader_now(&self) -> Option<usize> {
        for (index, endpoint) in self.layout.database_endpoints().iter().enumerate() {
            let regions = self.regions(endpoint, STATUS_TIMEOUT).await;
            if regions.is_ok_and(|regions| regions.iter().any(|region| region.role == "leader")) {
                return Some(index);
            }
        }
        None
    }

    /// Returns the highest Raft term across all nodes.
    pub(crate) async fn term(&self) -> Result<u64> {
        let mut terms = Vec::new();
        for endpoint in &self.layout.database_endpoints() {
            let regions = self.regions(endpoint, CALL_TIMEOUT).await.context("cannot read a node's term")?;
            terms.extend(regions.iter().map(|region| region.term));
        }
        terms.into_iter().max().context("no node has a region")
    }

    /// Returns the status of a node's replicas.
    async fn regions(&self, endpoint: &str, timeout: Duration) -> Result<Vec<flaredb::RegionStatus>> {
        let (channel, token) = self.channel(endpoint, timeout)?;
        let status = ClusterClient::with_interceptor(channel, token).status(flaredb::StatusRequest {}).await;
        Ok(status?.into_inner().regions)
    }

    /// Returns an endpoint with the operator's credentials and a per-call `timeout`.
    pub(crate) fn endpoint(&self, url: &str, timeout: Duration) -> Result<Endpoint> {
        Ok(self.operator()?.endpoint(url)?.timeout(timeout))
    }

    /// The URLs of all nodes.
    pub(crate) fn database_urls(&self) -> Vec<String> {
        self.layout.database_endpoints()
    }

    /// A node's URL.
    pub(crate) fn database_url(&self, node: usize) -> String {
        self.layout.database_endpoints().into_iter().nth(node).unwrap_or_default()
    }

    pub(super) fn channel(&self, url: &str, timeout: Duration) -> Result<(Channel, BearerToken)> {
        Ok((self.endpoint(url, timeout)?.connect_lazy(), self.operator()?.bearer()))
    }

    /// The control API URL of a service's first process.
    pub(crate) fn api_url(&self, service: &str) -> Result<&str> {
        let process = self.processes.iter().find(|(planned, _)| planned.binary == service);
        let (planned, _) = process.with_context(|| format!("{service} is not a part of this cloud"))?;
        Ok(&planned.endpoint)
    }

    /// FlashDNS's gRPC endpoint.
    pub(crate) fn dns_url(&self) -> Result<String> {
        self.layout.dns_endpoint().context("FlashDNS is not a part of this cloud")
    }

    fn dns_channel(&self, timeout: Duration) -> Result<(Channel, BearerToken)> {
        self.channel(&self.dns_url()?, timeout)
    }

    /// Returns an operator client for FlashDNS's record sets.
    pub(crate) fn record_sets(&self) -> Result<RecordSetsClient<Authorized>> {
        let (channel, token) = self.dns_channel(CALL_TIMEOUT)?;
        Ok(RecordSetsClient::with_interceptor(channel, token))
    }

    /// Creates or replaces a zone from a zone file.
    pub(crate) async fn import_zone(&self, name: &str, zone_file: String) -> Result<()> {
        let (channel, token) = self.dns_channel(IMPORT_TIMEOUT)?;
        let mut zones = ZonesClient::with_interceptor(channel, token);
        let request =
            flashdns::ImportZoneRequest { name: name.to_owned(), zone_file, comment: String::new() };
        zones.import_zone(request).await.with_context(|| format!("zone {name} was not imported"))?;
        Ok(())
    }
}
