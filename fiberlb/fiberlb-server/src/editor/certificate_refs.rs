//! References from listeners and pools to certificates. A referenced certificate cannot be deleted.

use std::collections::BTreeSet;

use fiberlb_proto::v1::{ListenerTlsSpec, PoolTlsSpec};
use metadata_store::Version;
use uuid::Uuid;

use super::{EditError, transaction::Transaction};
use crate::{
    metadata::{
        keys::{self, Kind},
        records::{CertificateRecord, ListenerTlsRecord, PoolProtocol},
        tls::{CertificateRefs, ClientTlsRecord, MemberTlsRecord, Purpose},
    },
    spec::{self, InvalidField},
};

fn ensure_usable_for(purpose: Purpose, id: Uuid, record: &CertificateRecord) -> Result<(), InvalidField> {
    let accepted = match purpose {
        _ if record.is_usable_for(purpose) => return Ok(()),
        Purpose::Identity => "a certificate with its private key",
        Purpose::Ca => "the certificate of a CA",
        Purpose::Crl => "a list of revoked certificates (CRL)",
    };
    Err(InvalidField::new("certificate", id, accepted))
}

impl Transaction<'_, '_> {
    /// Resolves an optional certificate field. `None` keeps `previous`, and an empty name clears it.
    async fn resolve_optional_certificate(
        &self,
        name_or_id: Option<&str>,
        previous: Option<Uuid>,
    ) -> Result<Option<Uuid>, EditError> {
        match name_or_id {
            None => Ok(previous),
            Some("") => Ok(None),
            Some(name_or_id) => self.resolve_certificate(name_or_id).await.map(Some),
        }
    }

    /// Applies `spec` to a listener's previous TLS settings.
    pub(super) async fn client_tls(
        &self,
        spec: Option<&ListenerTlsSpec>,
        previous: ClientTlsRecord,
    ) -> Result<ClientTlsRecord, EditError> {
        let ca = self
            .resolve_optional_certificate(spec.and_then(|spec| spec.client_ca.as_deref()), previous.ca)
            .await?;
        let crl = self
            .resolve_optional_certificate(spec.and_then(|spec| spec.client_crl.as_deref()), previous.crl)
            .await?;
        Ok(spec::client_tls(spec, ClientTlsRecord { ca, crl, ..previous })?)
    }

    /// Applies `spec` to a pool's previous TLS settings for its members.
    pub(super) async fn member_tls(
        &self,
        spec: Option<&PoolTlsSpec>,
        protocol: PoolProtocol,
        previous: MemberTlsRecord,
    ) -> Result<MemberTlsRecord, EditError> {
        let ca = self
            .resolve_optional_certificate(spec.and_then(|spec| spec.tls_ca.as_deref()), previous.ca)
            .await?;
        let crl = self
            .resolve_optional_certificate(spec.and_then(|spec| spec.tls_crl.as_deref()), previous.crl)
            .await?;
        let client_certificate = spec.and_then(|spec| spec.tls_certificate.as_deref());
        let certificate = self.resolve_optional_certificate(client_certificate, previous.certificate).await?;
        Ok(spec::member_tls(spec, protocol, MemberTlsRecord { ca, crl, certificate, ..previous })?)
    }

    /// Updates a listener's references to certificates.
    pub(super) async fn update_listener_certificate_refs(
        &mut self,
        listener: Uuid,
        previous: Option<&ListenerTlsRecord>,
        updated: Option<&ListenerTlsRecord>,
    ) -> Result<(), EditError> {
        let previous = previous.map(ListenerTlsRecord::certificate_refs).unwrap_or_default();
        let updated = updated.map(ListenerTlsRecord::certificate_refs).unwrap_or_default();
        self.update_certificate_refs((Kind::Listener, listener), &previous, &updated).await
    }

    /// Updates a resource's references to certificates, and checks that each new one suits its purpose.
    pub(super) async fn update_certificate_refs(
        &mut self,
        (kind, user): (Kind, Uuid),
        previous: &CertificateRefs,
        updated: &CertificateRefs,
    ) -> Result<(), EditError> {
        for (id, purpose) in updated.difference(previous) {
            let key = keys::object(Kind::Certificate, self.project, *id);
            // The certificate may be created by this transaction.
            if let Some(staged) = self.records.written(&key)? {
                ensure_usable_for(*purpose, *id, &staged)?;
                continue;
            }
            let (version, record): (Version, CertificateRecord) = self.object(Kind::Certificate, *id).await?;
            ensure_usable_for(*purpose, *id, &record)?;
            if !self.records.has_version_check(&key) {
                self.records.require_unchanged(key, version);
            }
        }
        let ids = |refs: &CertificateRefs| refs.iter().map(|(id, _)| *id).collect::<BTreeSet<_>>();
        let previous = ids(previous);
        let updated = ids(updated);
        updated.difference(&previous).try_for_each(|id| self.set_dependency(*id, kind, user, true))?;
        previous.difference(&updated).try_for_each(|id| self.set_dependency(*id, kind, user, false))
    }
}
