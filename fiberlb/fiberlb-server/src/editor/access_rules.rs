//! Creates, updates and deletes access rules, which are stored in their listener's record and in its site's.

use fiberlb_proto::v1::AccessRuleSpec;
use metadata_store::Version;
use tonic::Code;
use uuid::Uuid;

use super::{Change, EditError, sites::ensure_hosts_served, transaction::Transaction};
use crate::{
    metadata::{
        access::AccessRuleRecord,
        keys::Kind,
        records::{ListenerRecord, PoolRecord},
    },
    spec::{self, InvalidField, quoted},
};

/// Creates or changes an access rule.
pub(crate) struct PutAccessRule<'a> {
    pub(crate) listener: Uuid,
    pub(crate) name: &'a str,
    pub(crate) spec: &'a AccessRuleSpec,
    pub(crate) is_new: bool,
    /// Whether to create the rule in the listener's site, or to change it there if it is the site's.
    pub(crate) is_for_site: bool,
    /// The expected version of the listener.
    pub(crate) expected: Version,
}

impl Change for PutAccessRule<'_> {
    /// The rule, and whether it is the site's.
    type Output = (AccessRuleRecord, bool);

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Output, EditError> {
        let (version, previous): (_, ListenerRecord) =
            transaction.object_at_version(Kind::Listener, self.listener, self.expected).await?;
        if !previous.protocol.has_requests() {
            let accepted = "an HTTP or TERMINATED_HTTPS listener";
            return Err(InvalidField::new("listener", "this listener", accepted).into());
        }
        transaction.usage.ensure_not_deleting(Kind::Balancer, previous.balancer)?;
        if previous.handling.access_rules.is_empty() {
            Box::pin(transaction.editor.applications_gate.require("an access rule")).await?;
        }
        let mut listener = previous.clone();
        let rules = &mut listener.handling.access_rules;
        if self.is_new {
            if rules.iter().any(|rule| rule.name == self.name) {
                let message = format!("the listener already has an access rule {}", quoted(self.name));
                return Err(EditError::Service(Code::AlreadyExists, message));
            }
            let name = self.name.to_owned();
            rules.push(AccessRuleRecord { name, stamp: transaction.stamp(), ..Default::default() });
        }
        let index = find_rule(rules, self.name)?;
        let rule = self.updated_rule(transaction, &previous, rules[index].clone()).await?;
        rules[index] = rule.clone();
        spec::ensure_access_rules_fit(rules)?;
        let has_rule = |rules: &[AccessRuleRecord]| rules.iter().any(|rule| rule.name == self.name);
        let is_sites = match transaction.site(previous.balancer).await? {
            Some((balancer, site)) if self.is_for_site && (self.is_new || has_rule(&site.access_rules)) => {
                let mut rules = site.access_rules.clone();
                match find_rule(&rules, self.name) {
                    Ok(index) => rules[index] = rule.clone(),
                    Err(_absent) => rules.push(rule.clone()),
                }
                Box::pin(transaction.set_site_rules(balancer, &site, rules)).await?;
                return Ok((rule, true));
            }
            Some((balancer, site)) => {
                has_rule(&transaction.collect_site_rules(balancer, site, self.listener, &listener).await?)
            }
            None => false,
        };
        transaction.store_handling(self.listener, (version, &previous), listener)?;
        Ok((rule, is_sites))
    }
}

impl PutAccessRule<'_> {
    async fn updated_rule(
        &self,
        transaction: &mut Transaction<'_, '_>,
        listener: &ListenerRecord,
        current: AccessRuleRecord,
    ) -> Result<AccessRuleRecord, EditError> {
        let gate = &transaction.editor.owners_gate;
        let mut pool = None;
        if !self.spec.auth_pool().is_empty() {
            let id = transaction.resolve_pool(self.spec.auth_pool()).await?;
            let (_, record): (_, PoolRecord) = transaction.object(Kind::Pool, id).await?;
            if record.balancer != listener.balancer {
                Box::pin(gate.require("forward auth at another load balancer's pool")).await?;
            }
            pool = Some(transaction.resolve_http_pool(record.balancer, "auth_pool", &id.to_string()).await?);
        }
        let mut rule = spec::access_rule(self.spec, current, pool)?;
        rule.stamp = transaction.restamp(&rule.stamp);
        if self.spec.except_methods.is_some() && !rule.except_methods.is_empty() {
            Box::pin(gate.require("an exception for methods")).await?;
        }
        if self.spec.hosts.is_some() {
            ensure_hosts_served(&rule, &listener.handling.host_names)?;
        }
        Ok(rule)
    }
}

/// Deletes an access rule.
#[derive(Debug)]
pub(crate) struct DeleteAccessRule<'a> {
    pub(crate) listener: Uuid,
    pub(crate) name: &'a str,
    /// Whether to delete the rule from the listener's site, if it is the site's.
    pub(crate) is_for_site: bool,
    /// The expected version of the listener.
    pub(crate) expected: Version,
}

impl Change for DeleteAccessRule<'_> {
    type Output = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let (version, previous): (_, ListenerRecord) =
            transaction.object_at_version(Kind::Listener, self.listener, self.expected).await?;
        let mut listener = previous.clone();
        listener.handling.access_rules.remove(find_rule(&previous.handling.access_rules, self.name)?);
        if let Some((balancer, site)) = transaction.site(previous.balancer).await? {
            if let Some(index) = find_rule(&site.access_rules, self.name).ok().filter(|_| self.is_for_site) {
                let mut rules = site.access_rules.clone();
                rules.remove(index);
                return Box::pin(transaction.set_site_rules(balancer, &site, rules)).await;
            }
            transaction.collect_site_rules(balancer, site, self.listener, &listener).await?;
        }
        transaction.store_handling(self.listener, (version, &previous), listener)
    }
}

fn find_rule(rules: &[AccessRuleRecord], name: &str) -> Result<usize, EditError> {
    rules.iter().position(|rule| rule.name == name).ok_or_else(|| {
        let message = format!("there is no access rule {} at the listener", quoted(name));
        EditError::Service(Code::NotFound, message)
    })
}

#[cfg(test)]
mod tests {
    use std::{sync::Arc, time::Duration};

    use fiberlb_proto::v1::{Cidrs, ListenerSpec, LoadBalancerSpec};
    use metadata_store::EmbeddedStore;
    use photon_runtime::feature_level::FeatureGate;
    use tempfile::TempDir;

    use super::*;
    use crate::{
        editor::{Author, CreateBalancer, Editor, UpdateListener},
        metadata::{NAMESPACE, ServiceStore},
    };

    #[tokio::test(flavor = "multi_thread")]
    async fn restrictions_wait_for_all_nodes() {
        let dir = TempDir::new().unwrap();
        let store = EmbeddedStore::open(dir.path(), NAMESPACE, Duration::from_secs(60)).await.unwrap();
        let gate = FeatureGate::closed();
        let editor =
            Editor::new(ServiceStore::over(Arc::new(store)), Vec::new()).with_applications_gate(gate.clone());
        let author = Author { name: "ada".to_owned(), is_operator: false };
        let listeners = vec![ListenerSpec { protocol_port: Some(80), ..Default::default() }];
        let spec = LoadBalancerSpec { listeners, ..Default::default() };
        let ((_, created), _) = editor.edit("shop", &author, &CreateBalancer { spec: &spec }).await.unwrap();
        let id = created.listeners[0];

        let allowed_cidrs = Some(Cidrs { cidrs: vec!["10.0.0.0/8".to_owned()] });
        let spec = AccessRuleSpec { allowed_cidrs, ..Default::default() };
        let add_rule = PutAccessRule {
            listener: id,
            name: "a",
            spec: &spec,
            is_new: true,
            is_for_site: false,
            expected: Version::ABSENT,
        };
        let spec = ListenerSpec { request_body_limit: Some(1), ..Default::default() };
        let add_limit = UpdateListener { id, spec: &spec, pool: None, expected: Version::ABSENT };
        let errors = [
            editor.edit("shop", &author, &add_rule).await.unwrap_err(),
            editor.edit("shop", &author, &add_limit).await.unwrap_err(),
        ];
        assert!(errors.iter().all(|error| error.to_string().contains("feature level")), "{errors:?}");

        gate.force_open();
        editor.edit("shop", &author, &add_rule).await.unwrap();
        let (listener, _) = editor.edit("shop", &author, &add_limit).await.unwrap();
        assert_eq!(listener.handling.access_rules.len(), 1);
        assert!(listener.handling.policies.is_empty());
    }
}
