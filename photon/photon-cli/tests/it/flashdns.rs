//! A fake FlashDNS server with real TLS and token authentication. Every requested zone exists and has two
//! record sets.

use flashdns_proto::v1::{
    self,
    record_sets_server::{RecordSets, RecordSetsServer},
    zones_server::{Zones, ZonesServer},
};
use futures::stream::Empty;
use photon_runtime::{
    AuthConfig, CommonRef, Context, GrpcServer, HasCommon, LogConfig, Process, ServerConfig, Service,
    StartError, Started, TlsConfig,
};
use serde::{Deserialize, Serialize};
use tonic::{Request, Response, Status};

use crate::photon::Home;

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Config {
    server: ServerConfig,
    tls: TlsConfig,
    auth: AuthConfig,
    log: LogConfig,
}

impl HasCommon for Config {
    fn common(&self) -> CommonRef<'_> {
        CommonRef { server: &self.server, tls: &self.tls, auth: &self.auth, log: &self.log }
    }
}

#[derive(Clone, Copy, Debug)]
struct FakeFlashDns;

impl Service for FakeFlashDns {
    const NAME: &'static str = "flashdns";
    type Config = Config;

    async fn start(_config: Config, _context: Context) -> Result<Started, StartError> {
        let server = GrpcServer::new().descriptors(flashdns_proto::FILE_DESCRIPTOR_SET);
        Ok(server.service(ZonesServer::new(FakeFlashDns)).service(RecordSetsServer::new(FakeFlashDns)).into())
    }
}

/// Creates a CA and an admin token in `home`, and starts the fake server with a certificate from that CA.
pub(crate) async fn start(home: &Home) -> Process {
    home.run_ok(&["pki", "init", "--dir", "pki", "--cluster", "photon"]);
    let issue = ["pki", "issue", "--dir", "pki", "--service", "flashdns", "--node", "1"];
    home.run_ok(&[&issue[..], &["--address", "127.0.0.1"]].concat());
    home.run_ok(&["pki", "token", "--dir", "pki", "--name", "admin", "--role", "admin"]);
    let file = |name: &str| Some(home.path().join("pki").join(name));
    let config = Config {
        tls: TlsConfig { cert: file("flashdns-1.crt"), key: file("flashdns-1.key"), ca: file("ca.crt") },
        auth: AuthConfig { tokens_file: file("tokens.toml"), ..AuthConfig::default() },
        ..Config::default()
    };
    Process::start::<FakeFlashDns>(config).await.unwrap()
}

type RpcResult<T> = Result<Response<T>, Status>;

fn unused<T>() -> RpcResult<T> {
    Err(Status::unimplemented("no test calls this"))
}

#[tonic::async_trait]
impl Zones for FakeFlashDns {
    type ImportZoneTransferStream = Self::ImportZoneFileStream;
    type ImportZoneFileStream = Empty<Result<v1::ImportZoneFileResponse, Status>>;
    type ExportZoneStream = Empty<Result<v1::ExportZoneResponse, Status>>;

    async fn get_zone(&self, request: Request<v1::GetZoneRequest>) -> RpcResult<v1::Zone> {
        let name = request.into_inner().name;
        Ok(Response::new(v1::Zone { name, record_sets: 2, ..v1::Zone::default() }))
    }

    async fn delete_zone(
        &self,
        _request: Request<v1::DeleteZoneRequest>,
    ) -> RpcResult<v1::DeleteZoneResponse> {
        Ok(Response::new(v1::DeleteZoneResponse::default()))
    }

    async fn create_zone(&self, _request: Request<v1::CreateZoneRequest>) -> RpcResult<v1::Zone> {
        unused()
    }

    async fn list_zones(&self, _request: Request<v1::ListZonesRequest>) -> RpcResult<v1::ListZonesResponse> {
        unused()
    }

    async fn update_zone(&self, _request: Request<v1::UpdateZoneRequest>) -> RpcResult<v1::Zone> {
        unused()
    }

    async fn import_zone(
        &self,
        _request: Request<v1::ImportZoneRequest>,
    ) -> RpcResult<v1::ImportZoneResponse> {
        unused()
    }

    async fn import_zone_file(
        &self,
        _request: Request<v1::ImportZoneFileRequest>,
    ) -> RpcResult<Self::ImportZoneFileStream> {
        unused()
    }

    async fn import_zone_transfer(
        &self,
        _request: Request<v1::ImportZoneTransferRequest>,
    ) -> RpcResult<Self::ImportZoneTransferStream> {
        unused()
    }

    async fn export_zone(
        &self,
        _request: Request<v1::ExportZoneRequest>,
    ) -> RpcResult<Self::ExportZoneStream> {
        unused()
    }

    async fn list_changes(
        &self,
        _request: Request<v1::ListChangesRequest>,
    ) -> RpcResult<v1::ListChangesResponse> {
        unused()
    }
}

#[tonic::async_trait]
impl RecordSets for FakeFlashDns {
    /// Returns the record sets in metadata store order, as FlashDNS does.
    async fn list_record_sets(
        &self,
        request: Request<v1::ListRecordSetsRequest>,
    ) -> RpcResult<v1::ListRecordSetsResponse> {
        let zone = request.into_inner().zone;
        let set = |name: String, rtype: &str| v1::RecordSet {
            owner: String::new(),
            name,
            r#type: rtype.to_owned(),
            ..v1::RecordSet::default()
        };
        let record_sets = vec![set(format!("www.{zone}"), "A"), set(zone, "NS")];
        Ok(Response::new(v1::ListRecordSetsResponse { record_sets, ..Default::default() }))
    }

    async fn get_record_set(&self, _request: Request<v1::GetRecordSetRequest>) -> RpcResult<v1::RecordSet> {
        unused()
    }

    async fn change_record_sets(
        &self,
        _request: Request<v1::ChangeRecordSetsRequest>,
    ) -> RpcResult<v1::ChangeRecordSetsResponse> {
        unused()
    }
}
