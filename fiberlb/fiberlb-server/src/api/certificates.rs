//! Certificates. Their private keys go in and never come out.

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

use super::{Api, Caller, Listed, Place, given, wire::signed};
use crate::{
    acme::{NOBODY_ANSWERS, NOBODY_ORDERS, OrderStatus},
    certificates::Facts,
    editor::{CreateCertificate, DeleteCertificate, Stored, UpdateCertificate},
    metadata::{acme::AcmeRecord, keys::Kind, records::CertificateRecord},
};

/// What a request says of a certificate. The files in it are wiped when it is dropped.
pub(super) struct Given(pub(super) CertificateSpec);

impl Drop for Given {
    fn drop(&mut self) {
        // Either file may have the key in it.
        self.0.certificate.zeroize();
        self.0.private_key.zeroize();
    }
}

fn acme(record: AcmeRecord) -> Acme {
    let is_neglected = record.standing(unix_ms()) == OrderStatus::Neglected;
    Acme {
        dns_names: record.hosts,
        placeholder: record.is_placeholder,
        next_order_unix_ms: signed(record.due_unix_ms),
        failure: match record.failure.as_str() {
            _ if is_neglected => NOBODY_ORDERS.to_owned(),
            // The stored text is a marker that earlier releases compare.
            NOBODY_ANSWERS => {
                "the project has no HTTPS listener to serve the challenge; the order starts once it has one"
                    .to_owned()
            }
            _ => record.failure,
        },
    }
}

fn shown(Stored { project, id, version, record }: Stored<CertificateRecord>) -> Certificate {
    let Facts { dns_names, not_before_unix_s, not_after_unix_s, fingerprint } = Facts::read(&record.chain);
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
        created_unix_ms: signed(record.stamp.created_unix_ms),
        updated_unix_ms: signed(record.stamp.updated_unix_ms),
        updated_by: record.stamp.updated_by,
        crl: record.crl,
        acme: record.acme.map(acme),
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
        let spec = spec.map(Given);
        let (project, spec) = (self.projects.resolve(&caller, &project).await?, given(spec)?);
        let change = CreateCertificate { spec: &spec.0 };
        let ((id, record), version) = self.editor.edit(&project, &caller.author(), &change).await?;
        Ok(Response::new(shown(Stored { project, id, version, record })))
    }

    async fn get_certificate(
        &self,
        request: Request<GetCertificateRequest>,
    ) -> Result<Response<Certificate>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let GetCertificateRequest { project, certificate } = request.into_inner();
        let Place { project, id } = self.find(&caller, &project, Kind::Certificate, &certificate).await?;
        let stored = self.editor.object(Kind::Certificate, &project, id).await?;
        Ok(Response::new(shown(stored)))
    }

    async fn list_certificates(
        &self,
        request: Request<ListCertificatesRequest>,
    ) -> Result<Response<ListCertificatesResponse>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let ListCertificatesRequest { project, page_size, page_token } = request.into_inner();
        let page = (page_size, page_token.as_str());
        let is_wanted = |_: &CertificateRecord| true;
        let Listed { items, next_page_token } =
            self.list(&caller, (Kind::Certificate, &project), page, is_wanted).await?;
        let certificates = items.into_iter().map(shown).collect();
        Ok(Response::new(ListCertificatesResponse { certificates, next_page_token }))
    }

    async fn update_certificate(
        &self,
        request: Request<UpdateCertificateRequest>,
    ) -> Result<Response<Certificate>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let UpdateCertificateRequest { project, certificate, spec, expected_version } = request.into_inner();
        let spec = spec.map(Given);
        let Place { project, id } = self.find(&caller, &project, Kind::Certificate, &certificate).await?;
        let spec = given(spec)?;
        let change = UpdateCertificate { id, spec: &spec.0, expected: Version(expected_version) };
        let (record, version) = self.editor.edit(&project, &caller.author(), &change).await?;
        Ok(Response::new(shown(Stored { project, id, version, record })))
    }

    async fn delete_certificate(
        &self,
        request: Request<DeleteCertificateRequest>,
    ) -> Result<Response<DeleteCertificateResponse>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let DeleteCertificateRequest { project, certificate, expected_version } = request.into_inner();
        let Place { project, id } = self.find(&caller, &project, Kind::Certificate, &certificate).await?;
        let change = DeleteCertificate { id, expected: Version(expected_version) };
        let ((), version) = self.editor.edit(&project, &caller.author(), &change).await?;
        Ok(Response::new(DeleteCertificateResponse { version: version.0 }))
    }
}
