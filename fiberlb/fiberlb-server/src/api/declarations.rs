//! The resources and methods that project files use. See [`photon_records::declarations`].

use std::sync::Arc;

use metadata_store::{MetadataStore as _, Record, StoreError, decode};
use photon_records::declarations::{
    self, Assessor, Lister, Listing, ResourceKind, Schema, digest, v1::ListResourcesRequest,
};
use photon_runtime::{Action, GrpcServer};
use tonic::{Request, Status};

use super::{Api, Caller, interruptions::SiteAssessor};
use crate::{
    editor::EditError,
    metadata::{
        NAMESPACE,
        access::{AccessRuleRecord, LoginRecord},
        keys::{self, Kind},
        records::{CertificateRecord, ListenerRecord},
    },
};

const BALANCER: ResourceKind = ResourceKind::new(
    "load_balancer",
    keys::BALANCERS,
    &["CreateLoadBalancer", "UpdateLoadBalancer", "CreateSite", "UpdateSite"],
);
const LISTENER: ResourceKind =
    ResourceKind::new("listener", keys::LISTENERS, &["CreateListener", "UpdateListener", "CreateSite"]);
const POOL: ResourceKind =
    ResourceKind::new("pool", keys::POOLS, &["CreatePool", "UpdatePool", "CreateSite"]);
const CERTIFICATE: ResourceKind =
    ResourceKind::new("certificate", keys::CERTIFICATES, &["CreateCertificate", "UpdateCertificate"]);
const ACCESS_RULE: ResourceKind =
    ResourceKind::new("access_rule", keys::LISTENERS, &["CreateAccessRule", "UpdateAccessRule"])
        .within_records(rule_parts);
const KINDS: &[ResourceKind] = &[BALANCER, LISTENER, POOL, CERTIFICATE, ACCESS_RULE];

const METHODS: &[(&str, &[&str])] = &[
    (
        "LoadBalancers",
        &[
            "CreateLoadBalancer",
            "GetLoadBalancer",
            "ListLoadBalancers",
            "UpdateLoadBalancer",
            "DeleteLoadBalancer",
            "CreateSite",
            "UpdateSite",
        ],
    ),
    ("Listeners", &["CreateListener", "GetListener", "ListListeners", "UpdateListener", "DeleteListener"]),
    ("Pools", &["CreatePool", "GetPool", "ListPools", "UpdatePool", "DeletePool"]),
    (
        "Certificates",
        &[
            "CreateCertificate",
            "GetCertificate",
            "ListCertificates",
            "UpdateCertificate",
            "DeleteCertificate",
        ],
    ),
    ("Members", &["CreateMember", "GetMember", "ListMembers", "UpdateMember", "DeleteMember"]),
    ("Policies", &["CreatePolicy", "GetPolicy", "ListPolicies", "UpdatePolicy", "DeletePolicy"]),
    ("AccessRules", &["CreateAccessRule", "ListAccessRules", "UpdateAccessRule", "DeleteAccessRule"]),
    ("AddressPools", &["UpdateAddressPool", "ChangeAddressPool"]),
];

impl Api {
    /// Adds declared calls and dry runs to the control API.
    pub(crate) fn serve_declarations(self: Arc<Self>, server: GrpcServer) -> GrpcServer {
        let store = self.editor.store().clone();
        declarations::serve(server, Schema::new(NAMESPACE, KINDS, METHODS), store, self)
    }

    async fn add_resources(&self, listing: &mut Listing, project: &str) -> Result<(), StoreError> {
        let store = self.editor.store();
        for kind in [BALANCER, POOL] {
            listing.scan(store, &kind, project).await?;
        }
        let mut certificates = store.stream_under(&keys::all(Kind::Certificate, Some(project)));
        while let Some(certificate) = certificates.try_next().await? {
            let sealed_key = certificate.decode::<CertificateRecord>()?.sealed_key;
            let digests = &mut listing.add(&CERTIFICATE, &certificate)?.digests;
            digests.insert("sealed_key".to_owned(), digest(sealed_key));
        }
        let mut listeners = store.stream_under(&keys::all(Kind::Listener, Some(project)));
        while let Some(listener) = listeners.try_next().await? {
            listing.add(&LISTENER, &listener)?;
            add_rules(listing, &listener)?;
        }
        Ok(())
    }
}

#[tonic::async_trait]
impl Lister for Api {
    fn assessor(self: Arc<Self>, request: &Request<()>) -> Result<Option<Box<dyn Assessor>>, Status> {
        let caller = Caller::admit(request, Action::Read)?;
        Ok(Some(Box::new(SiteAssessor::new(self, caller))))
    }

    async fn list_resources(&self, request: Request<ListResourcesRequest>) -> Result<Listing, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let project = self.projects.resolve(&caller, &request.get_ref().project).await?;
        let mut listing = Listing::new(caller.allow(Action::Write, &project).is_ok());
        self.add_resources(&mut listing, &project).await.map_err(EditError::from)?;
        Ok(listing)
    }
}

fn add_rules(listing: &mut Listing, listener: &Record) -> Result<(), StoreError> {
    for rule in listener.decode::<ListenerRecord>()?.handling.access_rules {
        let resource = listing.add_part(&ACCESS_RULE, listener, &rule_part(&rule))?;
        resource.id = format!("{}/{}", resource.id, rule.name);
        if let Some(LoginRecord::Basic { users, .. }) = rule.login {
            for (user, hash) in users {
                resource.digests.insert(format!("password:{user}"), digest(hash.0));
            }
        }
    }
    Ok(())
}

/// Earlier releases reject unknown fields in a rule, so its mark is in the listener's envelope. The creation
/// time keeps the mark from applying to a later rule with the same name.
fn rule_part(rule: &AccessRuleRecord) -> String {
    format!("{}@{}", rule.name, rule.stamp.created_unix_ms)
}

fn rule_parts(key: &str, value: &[u8]) -> Result<Vec<String>, StoreError> {
    let listener: ListenerRecord = decode(key, value)?;
    Ok(listener.handling.access_rules.iter().map(rule_part).collect())
}
