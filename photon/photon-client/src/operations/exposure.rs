//! Lists the secrets that the services store. A stolen voter has them, and the key that decrypts them.

use std::collections::BTreeMap;

use anyhow::Result;
use fiberlb_proto::v1::ListCertificatesRequest;
use flashdns_proto::v1::{GetDnssecRequest, ListTsigKeysRequest, ListZonesRequest};
use lightningstor_proto::v1::{
    ListAccessKeysRequest, ListBucketsRequest, ListWebhooksRequest, webhooks_client::WebhooksClient,
};
use photon_cluster::cloud::{ExposedSecret, ListExposedSecretsResponse};
use photon_projects::SYSTEM_PROJECT;
use plasmavmc_proto::v1::ListBackupTargetsRequest;

use super::Access;
use crate::{
    connect::{FiberLb, FlashDns, LightningStor, PlasmaVmc},
    pages::collect_pages,
};

/// Lists the secrets of all projects. A service that fails is named, and does not hide the others' secrets.
pub async fn list(access: &Access) -> Result<ListExposedSecretsResponse> {
    let mut names = BTreeMap::new();
    if let Some(editor) = access.open().await? {
        names.extend(editor.projects().await?.into_iter().map(|project| (project.id, project.name)));
    }
    let mut list = SecretList { access, names, secrets: Vec::new() };
    let results = [
        ("LightningSTOR", list.add_storage().await),
        ("FiberLB", list.add_certificates().await),
        ("FlashDNS", list.add_zones().await),
        ("PlasmaVMC", list.add_backup_targets().await),
    ];
    let errors =
        results.into_iter().filter_map(|(service, result)| Some(format!("{service}: {:#}", result.err()?)));
    Ok(ListExposedSecretsResponse { secrets: list.secrets, errors: errors.collect() })
}

struct SecretList<'a> {
    access: &'a Access,
    /// The names of the projects, by ID.
    names: BTreeMap<String, String>,
    secrets: Vec<ExposedSecret>,
}

impl SecretList<'_> {
    fn add(&mut self, project_id: &str, kind: &str, name: String) {
        let project = self.names.get(project_id).map_or(project_id, String::as_str).to_owned();
        self.secrets.push(ExposedSecret { project, kind: kind.to_owned(), name });
    }

    async fn add_storage(&mut self) -> Result<()> {
        let storage = LightningStor::from_context(&self.access.context, self.access.timeout_s)?;
        let keys = collect_pages(async |page_token| {
            let request = storage.request(ListAccessKeysRequest { page_token, ..Default::default() });
            let page = storage.access_keys().list_access_keys(request).await?.into_inner();
            Ok((page.keys, page.next_page_token))
        });
        for key in keys.await?.into_iter().filter(|key| key.project != SYSTEM_PROJECT) {
            self.add(&key.project, "S3 access key", key.id);
        }
        let buckets = collect_pages(async |page_token| {
            let request = storage.request(ListBucketsRequest { page_token, ..Default::default() });
            let page = storage.buckets().list_buckets(request).await?.into_inner();
            Ok((page.buckets, page.next_page_token))
        });
        for bucket in buckets.await?.into_iter().filter(|bucket| bucket.replication.is_some()) {
            self.add(&bucket.project, "replication key", bucket.name);
        }
        let webhooks = collect_pages(async |page_token| {
            let request = storage.request(ListWebhooksRequest { page_token, ..Default::default() });
            let page = WebhooksClient::new(storage.channel()).list_webhooks(request).await?.into_inner();
            Ok((page.webhooks, page.next_page_token))
        });
        for webhook in webhooks.await? {
            self.add(&webhook.project, "S3 webhook", webhook.name);
        }
        Ok(())
    }

    async fn add_certificates(&mut self) -> Result<()> {
        let lb = FiberLb::from_context(&self.access.context, self.access.timeout_s)?;
        let certificates = collect_pages(async |page_token| {
            let request = lb.request(ListCertificatesRequest { page_token, ..Default::default() });
            let page = lb.certificates().list_certificates(request).await?.into_inner();
            Ok((page.certificates, page.next_page_token))
        });
        for certificate in certificates.await? {
            let kind = if certificate.acme.is_some() { "TLS key and ACME account" } else { "TLS key" };
            let name = if certificate.name.is_empty() { certificate.id } else { certificate.name };
            self.add(&certificate.project_id, kind, name);
        }
        Ok(())
    }

    async fn add_zones(&mut self) -> Result<()> {
        let dns = FlashDns::from_context(&self.access.context, self.access.timeout_s)?;
        let zones = collect_pages(async |page_token| {
            let request = dns.request(ListZonesRequest { page_token, ..Default::default() });
            let page = dns.zones().list_zones(request).await?.into_inner();
            Ok((page.zones, page.next_page_token))
        });
        for zone in zones.await? {
            let request = dns.request(ListTsigKeysRequest { zone: zone.name.clone() });
            for key in dns.settings().list_tsig_keys(request).await?.into_inner().keys {
                self.add(&zone.project_id, "TSIG key", format!("{} in {}", key.name, zone.name));
            }
            let request = dns.request(GetDnssecRequest { zone: zone.name.clone() });
            if !dns.settings().get_dnssec(request).await?.get_ref().keys.is_empty() {
                self.add(&zone.project_id, "DNSSEC keys", zone.name);
            }
        }
        Ok(())
    }

    async fn add_backup_targets(&mut self) -> Result<()> {
        let compute = PlasmaVmc::from_context(&self.access.context, self.access.timeout_s)?;
        let response =
            compute.backups().list_backup_targets(compute.request(ListBackupTargetsRequest {})).await?;
        // The built-in target has no key of its own.
        for target in response.into_inner().targets.into_iter().filter(|target| !target.access_key.is_empty())
        {
            self.add("", "key of a vm backup target", target.name);
        }
        Ok(())
    }
}
