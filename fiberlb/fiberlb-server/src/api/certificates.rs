//! gRPC handlers for certificates. Private keys are accepted but never returned.

use fiberlb_proto::v1::{
    Acme, Certificate, CertificateSpec, CreateCertificateRequest, DeleteCertificateRequest,
    DeleteCertificateResponse, GetCertificateRequest, ListCertificatesRequest, ListCertificatesResponse,
    UpdateCertificateRequest, certificates_server::Certificates,
};
use metadata_store::Version;
use photon_records::unix_ms;
use photon_runtime::Action;
use tonic::{Request, Response, Status};
use zeroize::Zeroize as _;

use super::{Api, Caller, Listed, ResourceRef, require_spec, wire::saturating_i64};
use crate::{
    acme::{NO_LISTENER_MESSAGE, OVERDUE_MESSAGE, OrderStatus},
    certificates::CertificateInfo,
    editor::{CreateCertificate, DeleteCertificate, Stored, UpdateCertificate},
    metadata::{
        acme::{AcmeRecord, Challenge},
        keys::Kind,
        records::CertificateRecord,
    },
};

/// A certificate spec whose certificate and private key are zeroized on drop.
pub(super) struct ZeroizingSpec(pub(super) CertificateSpec);

impl Drop for ZeroizingSpec {
    fn drop(&mut self) {
        // Either field may contain the private key.
        self.0.certificate.zeroize();
        self.0.private_key.zeroize();
    }
}

fn acme_to_proto(record: AcmeRecord) -> Acme {
    let is_overdue = record.order_status(unix_ms()) == OrderStatus::Neglected;
    Acme {
        challenge: Challenge::to_proto(record.challenge).into(),
        directory: record.issuer,
        dns_alias: record.dns_alias,
        dns_names: record.hosts,
        placeholder: record.is_placeholder,
        next_order_unix_ms: saturating_i64(record.due_unix_ms),
        failure: match record.failure.as_str() {
            _ if is_overdue => OVERDUE_MESSAGE.to_owned(),
            // The stored text is a marker that earlier releases compare.
            NO_LISTENER_MESSAGE => {
                "the project has no HTTPS listener or other way to answer the challenge; the order starts once it has one"
                    .to_owned()
            }
            _ => record.failure,
        },
    }
}

fn certificate_to_proto(Stored { project, id, version, record }: Stored<CertificateRecord>) -> Certificate {
    let CertificateInfo { dns_names, not_before_unix_s, not_after_unix_s, fingerprint } =
        CertificateInfo::from_pem(&record.chain);
    Certificate {
        id: id.to_string(),
        project_id: project,
        name: record.name,
        description: record.description,
        dns_names,
        not_before_unix_ms: not_before_unix_s.saturating_mul(1_000),
        not_after_unix_ms: not_after_unix_s.saturating_mul(1_000),
        fingerprint,
        certificate: record.chain,
        version: version.0,
        created_unix_ms: saturating_i64(record.stamp.created_unix_ms),
        updated_unix_ms: saturating_i64(record.stamp.updated_unix_ms),
        updated_by: record.stamp.updated_by,
        crl: record.crl,
        acme: record.acme.map(acme_to_proto),
    }
}

#[tonic::async_trait]
impl Certificates for Api {
    async fn create_certificate(
        &self,
        request: Request<CreateCertificateRequest>,
    ) -> Result<Response<Certificate>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let CreateCertificateRequest { project, spec } = request.into_inner();
        let spec = spec.map(ZeroizingSpec);
        let project = self.projects.resolve(&caller, &project).await?;
        let spec = require_spec(spec)?;
        let change = CreateCertificate { spec: &spec.0 };
        let ((id, record), version) = self.editor.edit(&project, &caller.author(), &change).await?;
        Ok(Response::new(certificate_to_proto(Stored { project, id, version, record })))
    }

    async fn get_certificate(
        &self,
        request: Request<GetCertificateRequest>,
    ) -> Result<Response<Certificate>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let GetCertificateRequest { project, certificate } = request.into_inner();
        let ResourceRef { project, id } =
            self.find(&caller, &project, Kind::Certificate, &certificate).await?;
        let stored = self.editor.object(Kind::Certificate, &project, id).await?;
        Ok(Response::new(certificate_to_proto(stored)))
    }

    async fn list_certificates(
        &self,
        request: Request<ListCertificatesRequest>,
    ) -> Result<Response<ListCertificatesResponse>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let ListCertificatesRequest { project, page_size, page_token } = request.into_inner();
        let page = (page_size, page_token.as_str());
        let filter = |_: &CertificateRecord| true;
        let Listed { items, next_page_token } =
            self.list(&caller, (Kind::Certificate, &project), page, filter).await?;
        let certificates = items.into_iter().map(certificate_to_proto).collect();
        Ok(Response::new(ListCertificatesResponse { certificates, next_page_token }))
    }

    async fn update_certificate(
        &self,
        request: Request<UpdateCertificateRequest>,
    ) -> Result<Response<Certificate>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let UpdateCertificateRequest { project, certificate, spec, expected_version } = request.into_inner();
        let spec = spec.map(ZeroizingSpec);
        let ResourceRef { project, id } =
            self.find(&caller, &project, Kind::Certificate, &certificate).await?;
        let spec = require_spec(spec)?;
        let change = UpdateCertificate { id, spec: &spec.0, expected: Version(expected_version) };
        let (record, version) = self.editor.edit(&project, &caller.author(), &change).await?;
        Ok(Response::new(certificate_to_proto(Stored { project, id, version, record })))
    }

    async fn delete_certificate(
        &self,
        request: Request<DeleteCertificateRequest>,
    ) -> Result<Response<DeleteCertificateResponse>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let DeleteCertificateRequest { project, certificate, expected_version } = request.into_inner();
        let ResourceRef { project, id } =
            self.find(&caller, &project, Kind::Certificate, &certificate).await?;
        let change = DeleteCertificate { id, expected: Version(expected_version) };
        let ((), version) = self.editor.edit(&project, &caller.author(), &change).await?;
        Ok(Response::new(DeleteCertificateResponse { version: version.0 }))
    }
}
