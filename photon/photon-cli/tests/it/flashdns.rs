//! A process that is called like FlashDNS, behind TLS and a token as in a cloud. Whatever zone it is asked for, it has it, with
//! two record sets.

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

/// What answers.
#[derive(Clone, Copy, Debug)]
struct StandIn;

impl Service for StandIn {
    const NAME: &'static str = "flashdns";
    type Config = Config;

    async fn start(_config: Config, _context: Context) -> Result<Started, StartError> {
        let server = GrpcServer::new().descriptors(flashdns_proto::FILE_DESCRIPTOR_SET);
        Ok(server.service(ZonesServer::new(StandIn)).service(RecordSetsServer::new(StandIn)).into())
    }
}

/// Makes an authority and an administrator in this home, and starts the process with a certificate of theirs.
pub(crate) async fn start(home: &Home) -> Process {
    home.must(&["pki", "init", "--dir", "pki", "--cluster", "photon"]);
    let issue = ["pki", "issue", "--dir", "pki", "--service", "flashdns", "--node", "1"];
    home.must(&[&issue[..], &["--address", "127.0.0.1"]].concat());
    home.must(&["pki", "token", "--dir", "pki", "--name", "admin", "--role", "admin"]);
    let file = |name: &str| Some(home.path().join("pki").join(name));
    let config = Config {
        tls: TlsConfig { cert: file("flashdns-1.crt"), key: file("flashdns-1.key"), ca: file("ca.crt") },
        auth: AuthConfig { tokens_file: file("tokens.toml"), ..AuthConfig::default() },
        ..Config::default()
    };
    Process::start::<StandIn>(config).await.unwrap()
}

type Answer<T> = Result<Response<T>, Status>;

fn unused<T>() -> Answer<T> {
    Err(Status::unimplemented("no test calls this"))
}

#[tonic::async_trait]
impl Zones for StandIn {
    type ImportZoneTransferStream = Self::ImportZoneFileStream;
    type ImportZoneFileStream = Empty<Result<v1::ImportZoneFileResponse, Status>>;
    type ExportZoneStream = Empty<Result<v1::ExportZoneResponse, Status>>;

    async fn get_zone(&self, request: Request<v1::GetZoneRequest>) -> Answer<v1::Zone> {
        let name = request.into_inner().name;
        Ok(Response::new(v1::Zone { name, record_sets: 2, ..v1::Zone::default() }))
    }

    async fn delete_zone(&self, _request: Request<v1::DeleteZoneRequest>) -> Answer<v1::DeleteZoneResponse> {
        Ok(Response::new(v1::DeleteZoneResponse::default()))
    }

    async fn create_zone(&self, _request: Request<v1::CreateZoneRequest>) -> Answer<v1::Zone> {
        unused()
    }

    async fn list_zones(&self, _request: Request<v1::ListZonesRequest>) -> Answer<v1::ListZonesResponse> {
        unused()
    }

    async fn update_zone(&self, _request: Request<v1::UpdateZoneRequest>) -> Answer<v1::Zone> {
        unused()
    }

    async fn import_zone(&self, _request: Request<v1::ImportZoneRequest>) -> Answer<v1::ImportZoneResponse> {
        unused()
    }

    async fn import_zone_file(
        &self,
        _request: Request<v1::ImportZoneFileRequest>,
    ) -> Answer<Self::ImportZoneFileStream> {
        unused()
    }

    async fn import_zone_transfer(
        &self,
        _request: Request<v1::ImportZoneTransferRequest>,
    ) -> Answer<Self::ImportZoneTransferStream> {
        unused()
    }

    async fn export_zone(&self, _request: Request<v1::ExportZoneRequest>) -> Answer<Self::ExportZoneStream> {
        unused()
    }

    async fn list_changes(
        &self,
        _request: Request<v1::ListChangesRequest>,
    ) -> Answer<v1::ListChangesResponse> {
        unused()
    }
}

#[tonic::async_trait]
impl RecordSets for StandIn {
    /// In the order of the metadata store, as FlashDNS does.
    async fn list_record_sets(
        &self,
        request: Request<v1::ListRecordSetsRequest>,
    ) -> Answer<v1::ListRecordSetsResponse> {
        let zone = request.into_inner().zone;
        let set = |name: String, rtype: &str| v1::RecordSet {
            name,
            r#type: rtype.to_owned(),
            ..v1::RecordSet::default()
        };
        let record_sets = vec![set(format!("www.{zone}"), "A"), set(zone, "NS")];
        Ok(Response::new(v1::ListRecordSetsResponse { record_sets, ..Default::default() }))
    }

    async fn get_record_set(&self, _request: Request<v1::GetRecordSetRequest>) -> Answer<v1::RecordSet> {
        unused()
    }

    async fn change_record_sets(
        &self,
        _request: Request<v1::ChangeRecordSetsRequest>,
    ) -> Answer<v1::ChangeRecordSetsResponse> {
        unused()
    }
}
