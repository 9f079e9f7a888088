//! Sites: load balancers whose listeners share their host names, certificate, access rules, policies and settings.
//!
//! A change of the site is written to all listeners in the same commit. A change of one listener's names or
//! certificate is a change of the site, unless that listener was given its own. A rule is the site's for as long as
//! all listeners have it, and a setting becomes the site's once they all have it.

use fiberlb_proto::v1::{self, AcmeSpec, CertificateSpec, HostNames, ListenerSpec, SiteSpec};
use metadata_store::Version;
use photon_records::validation::validate_len;
use tonic::Code;
use uuid::Uuid;

use super::{
    Change as _, EditError, Stored, UpdateCertificate,
    dependencies::name_or_id,
    site_policies::follow_site_policies,
    transaction::{Frontend, Transaction},
};
use crate::{
    metadata::{
        access::AccessRuleRecord,
        acme::Challenge,
        cleanups::Cleanup,
        keys::{self, Kind},
        records::{BalancerRecord, CertificateRecord, ListenerRecord},
        sites::{DnsNameRecord, SITE_CERTIFICATE, SiteRecord, SiteSettings},
    },
    plan::HTTPS_PORT,
    spec::{self, InvalidField},
};

const DNS_NAMES_MAX: usize = 100;

/// Listeners of one load balancer.
pub(super) type Listeners = Vec<Stored<ListenerRecord>>;

/// A change of a site that has not been written to its listeners yet.
#[derive(Debug)]
pub(super) struct SiteDraft {
    pub(super) before: SiteRecord,
    pub(super) after: SiteRecord,
    pub(super) listeners: Listeners,
}

/// The listener that a site's visitors use: the one on port 443, or else the oldest.
pub(super) fn main_listener(listeners: &Listeners) -> Option<&ListenerRecord> {
    let records = || listeners.iter().map(|listener| &listener.record);
    records().find(|record| record.port == HTTPS_PORT).or_else(|| records().next())
}

/// The settings of a site that has not stored any.
pub(super) fn settings_of(listeners: &Listeners) -> Option<SiteSettings> {
    main_listener(listeners).map(SiteSettings::of)
}

fn certificate_of(listener: &ListenerRecord) -> Option<Uuid> {
    listener.certificates.as_ref().map(|served| served.default)
}

pub(super) fn precondition(message: String) -> EditError {
    EditError::Service(Code::FailedPrecondition, message)
}

/// Returns the value that all `values` have. `None` if they differ, or if there are none.
fn common<T: PartialEq>(mut values: impl Iterator<Item = T>) -> Option<T> {
    let first = values.next()?;
    values.all(|value| value == first).then_some(first)
}

/// The rules that all listeners have.
fn common_rules<'a>(mut listeners: impl Iterator<Item = &'a ListenerRecord>) -> Vec<AccessRuleRecord> {
    let mut rules = listeners.next().map(|first| first.handling.access_rules.clone()).unwrap_or_default();
    for listener in listeners {
        rules.retain(|rule| listener.handling.access_rules.iter().any(|other| other.is_same_as(rule)));
    }
    rules
}

/// Fails if the rule names a host that is not among `served`, so that it would protect nothing there. An empty
/// list serves all hosts.
pub(super) fn ensure_hosts_served(rule: &AccessRuleRecord, served: &[String]) -> Result<(), InvalidField> {
    let is_within =
        |name: &str, pattern: &str| pattern.strip_prefix('*').is_some_and(|suffix| name.ends_with(suffix));
    let is_served = |host: &String| {
        served.iter().any(|name| name == host || is_within(name, host) || is_within(host, name))
    };
    let Some(host) = rule.hosts.iter().find(|host| !served.is_empty() && !is_served(host)) else {
        return Ok(());
    };
    let accepted = format!("only names that are served in access rule {}: {}", rule.name, served.join(", "));
    Err(InvalidField::new("hosts", spec::quoted(host), accepted))
}

/// Refuses a listener that would reach a protected site's members without reading requests.
pub(super) fn ensure_no_bypass(
    site: Option<&SiteRecord>,
    listener: &ListenerRecord,
) -> Result<(), EditError> {
    match site.and_then(|site| site.access_rules.first()) {
        Some(rule) if !listener.protocol.has_requests() => Err(precondition(format!(
            "access rule {} of the site covers only HTTP and HTTPS listeners; use another load balancer",
            rule.name
        ))),
        _ => Ok(()),
    }
}

impl Transaction<'_, '_> {
    /// Builds the site of a new load balancer. Returns `None` while an older node could change its listeners.
    pub(super) async fn new_site(
        &mut self,
        balancer: Uuid,
        spec: &SiteSpec,
        listeners: &[ListenerSpec],
        replaces_records: bool,
    ) -> Result<Option<SiteRecord>, EditError> {
        // Listeners that bring their own names work without a site.
        let is_optional = spec.dns_names.as_ref().is_none_or(|list| list.names.is_empty())
            && !listeners.is_empty()
            && listeners.iter().all(|listener| listener.host_names.is_some());
        match Box::pin(self.editor.owners_gate.require("a site with these settings")).await {
            Err(_closed) if is_optional => return Ok(None),
            result => result?,
        }
        self.apply_site_spec(balancer, SiteRecord::default(), spec, replaces_records).await.map(Some)
    }

    async fn apply_site_spec(
        &mut self,
        balancer: Uuid,
        mut site: SiteRecord,
        spec: &SiteSpec,
        replaces_records: bool,
    ) -> Result<SiteRecord, EditError> {
        if spec.host_names.is_some() {
            let listener = ListenerSpec {
                protocol_port: Some(80),
                host_names: spec.host_names.clone(),
                ..Default::default()
            };
            site.host_names = spec::listener(&listener, None, self.privileges)?.handling.host_names;
        }
        if site.host_names.is_empty() {
            let accepted = "the site's names, which its listeners do not have in common";
            return Err(InvalidField::new("host_names", "nothing", accepted).into());
        }
        if let Some(name_or_id) = &spec.certificate {
            site.certificate = Some(self.resolve_certificate(name_or_id).await?);
        }
        let Some(HostNames { names }) = &spec.dns_names else { return Ok(site) };
        validate_len("dns_names", names, DNS_NAMES_MAX)?;
        let previous = std::mem::take(&mut site.dns_names);
        for name in names.iter().filter(|name| !name.is_empty()) {
            let absolute = format!("{}.", name.trim_end_matches('.').to_ascii_lowercase());
            let is_same = |entry: &&DnsNameRecord| entry.name == absolute;
            if !site.dns_names.iter().any(|entry| is_same(&entry)) {
                let entry = match previous.iter().find(is_same) {
                    Some(entry) => entry.clone(),
                    None => self.check_dns_name(balancer, name, replaces_records).await?,
                };
                site.dns_names.push(entry);
            }
        }
        Ok(site)
    }

    /// Adds a listener, with what the site has and `spec` leaves open.
    pub(super) async fn add_site_listener(
        &mut self,
        frontend: Frontend,
        spec: &ListenerSpec,
        site: Option<&SiteRecord>,
    ) -> Result<(Uuid, ListenerRecord), EditError> {
        let has_requests =
            || spec::listener(spec, None, self.privileges).is_ok_and(|new| new.protocol.has_requests());
        let Some(site) = site.filter(|_| has_requests()) else {
            return Box::pin(self.add_listener(frontend, spec, None)).await;
        };
        let mut spec = spec.clone();
        spec.host_names.get_or_insert_with(|| HostNames { names: site.host_names.clone() });
        if spec.protocol() == v1::ListenerProtocol::TerminatedHttps && spec.default_certificate.is_none() {
            spec.default_certificate = site.certificate.map(|id| id.to_string());
        }
        if let Some(settings) = &site.settings {
            spec::site::inherit(&mut spec, settings.into());
        }
        Box::pin(self.add_listener(frontend, &spec, Some(site))).await
    }

    /// Reads a load balancer's HTTP and HTTPS listeners.
    pub(super) async fn web_listeners(&mut self, balancer: Uuid) -> Result<Listeners, EditError> {
        let mut listeners = self.all_listeners(balancer).await?;
        listeners.retain(|listener| listener.record.protocol.has_requests());
        Ok(listeners)
    }

    /// Reads a load balancer's listeners. The commit fails if one is added or removed meanwhile.
    pub(super) async fn all_listeners(&mut self, balancer: Uuid) -> Result<Listeners, EditError> {
        self.guards_usage = true;
        let [ids, _] = self.dependents(Kind::Balancer, balancer, [Kind::Listener, Kind::Pool]).await?;
        let mut listeners = Listeners::new();
        for id in ids {
            let key = keys::object(Kind::Listener, self.project, id);
            if let Some((version, record)) = self.records.read::<ListenerRecord>(&key).await? {
                listeners.push(Stored { project: self.project.to_owned(), id, version, record });
            }
        }
        Ok(listeners)
    }

    /// Begins to change a site, or to make a load balancer one.
    pub(super) async fn draft_site(
        &mut self,
        balancer: Uuid,
        previous: Option<&SiteRecord>,
        spec: &SiteSpec,
        replaces_records: bool,
    ) -> Result<SiteDraft, EditError> {
        let listeners = self.web_listeners(balancer).await?;
        let before = match previous {
            Some(site) => site.clone(),
            None => self.adopt(&listeners, spec).await?,
        };
        let after = self.apply_site_spec(balancer, before.clone(), spec, replaces_records).await?;
        Ok(SiteDraft { before, after, listeners })
    }

    /// Writes a draft to the site's listeners. The caller stores the result.
    pub(super) async fn finish_site(&mut self, draft: SiteDraft) -> Result<SiteRecord, EditError> {
        self.apply_site(&draft.before, &draft.after, draft.listeners, None).await?;
        Ok(draft.after)
    }

    /// Derives a site from its listeners. It has no names or certificate if theirs differ.
    async fn adopt(&self, listeners: &Listeners, spec: &SiteSpec) -> Result<SiteRecord, EditError> {
        Box::pin(self.editor.owners_gate.require("a site")).await?;
        let records = || listeners.iter().map(|listener| &listener.record);
        let names =
            || records().map(|listener| &listener.handling.host_names).filter(|names| !names.is_empty());
        if names().next().is_none() {
            return Err(precondition("the load balancer has no listener with host names".to_owned()));
        }
        let certificate = common(records().filter_map(certificate_of));
        if certificate.is_none()
            && spec.certificate.is_none()
            && records().any(|record| record.certificates.is_some())
        {
            let accepted = "the site's certificate, which its listeners do not have in common";
            return Err(InvalidField::new("certificate", "nothing", accepted).into());
        }
        Ok(SiteRecord {
            host_names: common(names()).cloned().unwrap_or_default(),
            certificate,
            access_rules: common_rules(records()),
            ..SiteRecord::default()
        })
    }

    /// Writes a site's change to its listeners, except for one that the caller writes, and to its certificate.
    async fn apply_site(
        &mut self,
        before: &SiteRecord,
        after: &SiteRecord,
        listeners: Listeners,
        skipped: Option<Uuid>,
    ) -> Result<(), EditError> {
        let ids: Vec<Uuid> = listeners.iter().map(|listener| listener.id).collect();
        for Stored { id, version, record: previous, .. } in listeners {
            let mut record = previous.clone();
            follow_site(before, after, &mut record);
            if record == previous || Some(id) == skipped {
                continue;
            }
            ensure_rules_apply(&previous, &record)?;
            record.stamp = self.restamp(&previous.stamp);
            self.store_listener(id, version, &previous, &record).await?;
        }
        match before.certificate {
            Some(certificate) if after.certificate != before.certificate => {
                self.schedule("", Cleanup::SiteCertificate { certificate })
            }
            Some(certificate) if after.host_names != before.host_names => {
                self.order_for_names(certificate, before, after, &ids).await
            }
            _ => Ok(()),
        }
    }

    /// Orders the site's own ACME certificate again for its new names.
    async fn order_for_names(
        &mut self,
        id: Uuid,
        before: &SiteRecord,
        after: &SiteRecord,
        listeners: &[Uuid],
    ) -> Result<(), EditError> {
        let (_, record): (_, CertificateRecord) = self.object(Kind::Certificate, id).await?;
        let Some(acme) = record.acme.filter(|_| record.description == SITE_CERTIFICATE) else {
            return Ok(());
        };
        let users = self.records.keys_under(&keys::uses(id)).await?;
        let is_shared =
            users.iter().filter_map(|key| keys::id_of(key)).any(|user| !listeners.contains(&user));
        let mut dns_names = acme.hosts.clone();
        dns_names
            .retain(|name| is_shared || after.host_names.contains(name) || !before.host_names.contains(name));
        dns_names.extend(after.host_names.iter().filter(|name| !acme.hosts.contains(name)).cloned());
        if dns_names == acme.hosts {
            return Ok(());
        }
        let challenge = Challenge::to_proto(acme.challenge).into();
        let acme = Some(AcmeSpec { dns_names, challenge, dns_alias: acme.dns_alias });
        let spec = CertificateSpec { acme, ..CertificateSpec::default() };
        Box::pin(UpdateCertificate { id, spec: &spec, expected: Version::ABSENT }.decide(self))
            .await
            .map(drop)
    }

    /// Reads the site of a load balancer, with that record and its version.
    pub(super) async fn site(
        &mut self,
        balancer: Uuid,
    ) -> Result<Option<(Stored<BalancerRecord>, SiteRecord)>, EditError> {
        let (version, record): (_, BalancerRecord) = self.object(Kind::Balancer, balancer).await?;
        let site = record.site.clone();
        Ok(site
            .map(|site| (Stored { project: self.project.to_owned(), id: balancer, version, record }, site)))
    }

    pub(super) fn store_site(
        &mut self,
        balancer: Stored<BalancerRecord>,
        site: SiteRecord,
    ) -> Result<(), EditError> {
        self.store_balancer(
            balancer.id,
            balancer.version,
            BalancerRecord { site: Some(site), ..balancer.record },
        )
    }

    pub(super) fn store_balancer(
        &mut self,
        id: Uuid,
        version: Version,
        mut record: BalancerRecord,
    ) -> Result<(), EditError> {
        record.stamp = self.restamp(&record.stamp);
        Ok(self.records.replace(keys::object(Kind::Balancer, self.project, id), version, &record)?)
    }

    /// Gives a listener's new names or certificate to its site, and the settings that all listeners now have.
    pub(super) async fn follow_listener(
        &mut self,
        id: Uuid,
        previous: &ListenerRecord,
        record: &ListenerRecord,
    ) -> Result<(), EditError> {
        let names = &record.handling.host_names;
        let has_same_identity =
            *names == previous.handling.host_names && certificate_of(record) == certificate_of(previous);
        if has_same_identity && SiteSettings::of(record) == SiteSettings::of(previous) {
            return Ok(());
        }
        let Some((balancer, before)) = self.site(record.balancer).await? else { return Ok(()) };
        ensure_rules_apply(previous, record)?;
        let mut after = before.clone();
        if previous.handling.host_names == before.host_names && !names.is_empty() {
            after.host_names.clone_from(names);
        }
        if before.certificate.is_some() && certificate_of(previous) == before.certificate {
            after.certificate = certificate_of(record);
        }
        let listeners = self.web_listeners(balancer.id).await?;
        let records = listeners.iter().map(|other| if other.id == id { record } else { &other.record });
        let settings: Vec<SiteSettings> = records.map(SiteSettings::of).collect();
        after.settings = before.settings.as_ref().map(|stored| stored.with_common(&settings));
        if has_same_identity && after == before {
            return Ok(());
        }
        self.apply_site(&before, &after, listeners, Some(id)).await?;
        self.store_site(balancer, after)
    }

    /// Replaces a site's access rules on all its listeners.
    pub(super) async fn set_site_rules(
        &mut self,
        balancer: Stored<BalancerRecord>,
        before: &SiteRecord,
        access_rules: Vec<AccessRuleRecord>,
    ) -> Result<(), EditError> {
        let listeners = self.web_listeners(balancer.id).await?;
        let is_in = |rules: &[AccessRuleRecord], name: &str| rules.iter().any(|rule| rule.name == name);
        for rule in access_rules.iter().filter(|rule| !is_in(&before.access_rules, &rule.name)) {
            if let Some(other) =
                listeners.iter().find(|other| is_in(&other.record.handling.access_rules, &rule.name))
            {
                let listener = name_or_id(&other.record.name, other.id);
                let message =
                    format!("listener {listener} already has an access rule {}", spec::quoted(&rule.name));
                return Err(EditError::Service(Code::AlreadyExists, message));
            }
        }
        let after = SiteRecord { access_rules, ..before.clone() };
        self.apply_site(before, &after, listeners, None).await?;
        self.store_site(balancer, after)
    }

    /// Recomputes a site's rules after those of one listener have changed, and returns them.
    pub(super) async fn collect_site_rules(
        &mut self,
        balancer: Stored<BalancerRecord>,
        site: SiteRecord,
        id: Uuid,
        record: &ListenerRecord,
    ) -> Result<Vec<AccessRuleRecord>, EditError> {
        let listeners = self.web_listeners(balancer.id).await?;
        let others = listeners.iter().filter(|other| other.id != id).map(|other| &other.record);
        let access_rules = common_rules(others.chain([record]));
        self.store_site(balancer, SiteRecord { access_rules: access_rules.clone(), ..site })?;
        Ok(access_rules)
    }
}

/// Checks the rules of a listener whose rules or names have changed.
fn ensure_rules_apply(previous: &ListenerRecord, record: &ListenerRecord) -> Result<(), EditError> {
    let rules = &record.handling.access_rules;
    spec::ensure_access_rules_fit(rules)?;
    super::policies::ensure_policies_fit(&record.handling)?;
    for rule in rules.iter().filter(|_| record.handling.host_names != previous.handling.host_names) {
        if ensure_hosts_served(rule, &previous.handling.host_names).is_ok() {
            ensure_hosts_served(rule, &record.handling.host_names)?;
        }
    }
    Ok(())
}

/// Applies a site's change to one of its listeners. What `before` lacks differed among the listeners.
fn follow_site(before: &SiteRecord, after: &SiteRecord, listener: &mut ListenerRecord) {
    if let Some((before, after)) = before.settings.as_ref().zip(after.settings.as_ref()) {
        SiteSettings::of(listener).following(before, after).write_to(listener);
    }
    let handling = &mut listener.handling;
    if before.policies != after.policies {
        follow_site_policies(&before.policies, &after.policies, &mut handling.policies);
    }
    if !handling.host_names.is_empty()
        && (before.host_names.is_empty() || handling.host_names == before.host_names)
    {
        handling.host_names.clone_from(&after.host_names);
    }
    if let Some((served, certificate)) = listener.certificates.as_mut().zip(after.certificate)
        && before.certificate.is_none_or(|previous| previous == served.default)
    {
        served.default = certificate;
        served.by_host.retain(|id| *id != certificate);
    }
    if before.access_rules != after.access_rules {
        let site_rules = || before.access_rules.iter().chain(&after.access_rules);
        handling.access_rules.retain(|rule| site_rules().all(|other| other.name != rule.name));
        handling.access_rules.extend(after.access_rules.iter().cloned());
    }
}

#[cfg(test)]
mod tests;
