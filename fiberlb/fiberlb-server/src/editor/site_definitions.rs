//! Creates and changes a site with all its parts in one commit.

use fiberlb_proto::v1::{LoadBalancerSpec, SiteDefinition};
use metadata_store::Version;
use uuid::Uuid;

use super::{
    Change, CreateBalancer, CreatedBalancer, EditError, UpdateBalancer,
    site_policies::ensure_free_name,
    sites::{SiteDraft, main_listener, precondition, settings_of},
    transaction::{Frontend, Transaction},
};
use crate::{
    metadata::{
        records::{BalancerRecord, ListenerProtocol},
        sites::{REDIRECT_POLICY, SiteRecord},
    },
    plan::HTTP_PORT,
    spec,
};

/// Creates a site.
#[derive(Debug)]
pub(crate) struct CreateSite<'a> {
    /// The result of [`spec::site::assemble`].
    pub(crate) parts: &'a LoadBalancerSpec,
    pub(crate) definition: &'a SiteDefinition,
}

impl Change for CreateSite<'_> {
    type Output = (Uuid, CreatedBalancer);

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Output, EditError> {
        CreateBalancer { spec: self.parts }.create(transaction, Some(self.definition)).await
    }
}

/// Changes a site.
#[derive(Debug)]
pub(crate) struct UpdateSite<'a> {
    /// Its spec is the result of [`spec::site::balancer`].
    pub(crate) balancer: UpdateBalancer<'a>,
    pub(crate) definition: &'a SiteDefinition,
}

impl Change for UpdateSite<'_> {
    type Output = BalancerRecord;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Output, EditError> {
        self.balancer.update(transaction, Some(self.definition)).await
    }
}

impl Transaction<'_, '_> {
    /// Sets a site's settings and its redirect. A site that `gets_bucket` compresses by default.
    pub(super) async fn define_site(
        &mut self,
        balancer: Uuid,
        site: &mut SiteRecord,
        definition: &SiteDefinition,
        gets_bucket: bool,
    ) -> Result<(), EditError> {
        let mut requested = definition.settings.clone().unwrap_or_default();
        requested.compression = requested.compression.or_else(|| gets_bucket.then_some(true));
        site.settings = Some(spec::site::settings(Some(&requested), site.settings.take(), self.privileges)?);
        let Some(prefix) = definition.redirect_prefix.as_deref() else { return Ok(()) };
        if site.redirect_prefix().unwrap_or_default() == prefix {
            return Ok(());
        }
        let previous = site.policies.extract_if(.., |policy| policy.name == REDIRECT_POLICY).next();
        if !prefix.is_empty() {
            Box::pin(self.editor.release_gate.require("a site that redirects")).await?;
            site.policies
                .push(self.build_policy(balancer, &spec::site::redirect_policy(prefix), previous).await?);
        }
        Ok(())
    }

    /// Changes a site's pool, settings, address and ports. `record` gets the new address.
    pub(super) async fn redefine_site(
        &mut self,
        id: Uuid,
        record: &mut BalancerRecord,
        draft: &mut SiteDraft,
        definition: &SiteDefinition,
    ) -> Result<(), EditError> {
        let pool = main_listener(&draft.listeners).and_then(|listener| listener.pool);
        let gets_bucket = Box::pin(self.change_site_pool(pool, definition)).await?;
        if draft.before.settings.is_none() {
            draft.before.settings = settings_of(&draft.listeners);
            draft.after.settings.clone_from(&draft.before.settings);
        }
        if draft.before.redirect_prefix().is_none() && !definition.redirect_prefix().is_empty() {
            ensure_free_name(draft, REDIRECT_POLICY)?;
        }
        self.define_site(id, &mut draft.after, definition, gets_bucket).await?;
        if definition.https_only() {
            self.close_http_port(record, draft).await?;
        }
        Box::pin(self.move_site(id, record, &draft.listeners, definition)).await?;
        let has_http_port = draft.listeners.iter().any(|listener| listener.record.port == HTTP_PORT);
        if definition.https_only == Some(false) && !has_http_port {
            let spec = spec::site::http_listener(&record.name, String::new());
            let frontend = Frontend { balancer: id, address: record.address, pool };
            self.add_site_listener(frontend, &spec, Some(&draft.after)).await?;
        }
        Ok(())
    }

    async fn close_http_port(
        &mut self,
        record: &BalancerRecord,
        draft: &mut SiteDraft,
    ) -> Result<(), EditError> {
        if draft
            .listeners
            .iter()
            .all(|listener| listener.record.protocol != ListenerProtocol::TerminatedHttps)
        {
            return Err(precondition("the site has no HTTPS listener, so it needs port 80".to_owned()));
        }
        let Some(index) = draft.listeners.iter().position(|listener| listener.record.port == HTTP_PORT)
        else {
            return Ok(());
        };
        let listener = draft.listeners.remove(index);
        let stored: (Version, _) = (listener.version, listener.record);
        self.remove_listener(listener.id, record.address, stored).await
    }
}
