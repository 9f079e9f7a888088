//! References from listeners and pools to certificates. They stay for as long as anybody does.

use std::collections::BTreeSet;

use fiberlb_proto::v1::{ListenerTlsSpec, PoolTlsSpec};
use metadata_store::Version;
use uuid::Uuid;

use super::{EditError, transaction::Transaction};
use crate::{
    metadata::{
        keys::{self, Kind},
        records::{CertificateRecord, PoolProtocol, ShownRecord},
        tls::{ClientTlsRecord, MemberTlsRecord, Needs, Purpose},
    },
    spec::{self, Invalid},
};

fn ensure_for(purpose: Purpose, id: Uuid, record: &CertificateRecord) -> Result<(), Invalid> {
    let accepted = match purpose {
        _ if record.is_for(purpose) => return Ok(()),
        Purpose::Proof => "a certificate with its private key",
        Purpose::Ca => "the certificate of a CA",
        Purpose::Crl => "a list of revoked certificates (CRL)",
    };
    Err(Invalid::new("certificate", id, accepted))
}

impl Transaction<'_, '_> {
    /// The certificate that is named, if one is; an empty name takes away the one from `before`.
    async fn optional(&self, named: Option<&str>, before: Option<Uuid>) -> Result<Option<Uuid>, EditError> {
        match named {
            None => Ok(before),
            Some("") => Ok(None),
            Some(named) => self.certificate(named).await.map(Some),
        }
    }

    /// How clients speak TLS with a listener that has done so as `before`.
    pub(super) async fn client_tls(
        &self,
        spec: Option<&ListenerTlsSpec>,
        before: ClientTlsRecord,
    ) -> Result<ClientTlsRecord, EditError> {
        let ca = self.optional(spec.and_then(|spec| spec.client_ca.as_deref()), before.ca).await?;
        let crl = self.optional(spec.and_then(|spec| spec.client_crl.as_deref()), before.crl).await?;
        Ok(spec::client_tls(spec, ClientTlsRecord { ca, crl, ..before })?)
    }

    /// The same for the members of a pool.
    pub(super) async fn member_tls(
        &self,
        spec: Option<&PoolTlsSpec>,
        protocol: PoolProtocol,
        before: MemberTlsRecord,
    ) -> Result<MemberTlsRecord, EditError> {
        let ca = self.optional(spec.and_then(|spec| spec.tls_ca.as_deref()), before.ca).await?;
        let crl = self.optional(spec.and_then(|spec| spec.tls_crl.as_deref()), before.crl).await?;
        let own = spec.and_then(|spec| spec.tls_certificate.as_deref());
        let certificate = self.optional(own, before.certificate).await?;
        Ok(spec::member_tls(spec, protocol, MemberTlsRecord { ca, crl, certificate, ..before })?)
    }

    /// Notes which certificates a listener needs after the change.
    pub(super) async fn show(
        &mut self,
        listener: Uuid,
        before: Option<&ShownRecord>,
        after: Option<&ShownRecord>,
    ) -> Result<(), EditError> {
        let [before, after] = [before, after].map(|shown| shown.map(ShownRecord::needs).unwrap_or_default());
        self.need((Kind::Listener, listener), &before, &after).await
    }

    /// Notes which certificates something needs after the change, and makes sure that they will do.
    pub(super) async fn need(
        &mut self,
        (kind, user): (Kind, Uuid),
        before: &Needs,
        after: &Needs,
    ) -> Result<(), EditError> {
        for (id, purpose) in after.difference(before) {
            let key = keys::object(Kind::Certificate, self.project, *id);
            // It may be one that this change makes.
            if let Some(made) = self.records.written(&key)? {
                ensure_for(*purpose, *id, &made)?;
                continue;
            }
            let (version, record): (Version, CertificateRecord) = self.object(Kind::Certificate, *id).await?;
            ensure_for(*purpose, *id, &record)?;
            if !self.records.keeps(&key) {
                self.records.keep(key, version);
            }
        }
        let ids = |needs: &Needs| needs.iter().map(|(id, _)| *id).collect::<BTreeSet<_>>();
        let (before, after) = (ids(before), ids(after));
        after.difference(&before).try_for_each(|id| self.bind(*id, kind, user, true))?;
        before.difference(&after).try_for_each(|id| self.bind(*id, kind, user, false))
    }
}
