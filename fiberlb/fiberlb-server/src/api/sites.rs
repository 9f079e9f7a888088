//! The calls that create and change a site with all its parts.

use fiberlb_proto::v1::{
    CreateSiteRequest, LoadBalancer, LoadBalancerSpec, SiteDefinition, UpdateSiteRequest,
};
use metadata_store::Version;
use photon_records::unix_ms;
use tonic::Status;

use super::{Api, Caller, ResourceRef, certificates::ZeroizingSpec, require_spec};
use crate::{
    editor::{CreateSite, EditError, Stored, UpdateBalancer, UpdateSite},
    metadata::{keys::Kind, records::BalancerRecord},
    spec,
};

fn zeroize_keys(definition: SiteDefinition, parts: LoadBalancerSpec) {
    definition.new_certificate.into_iter().chain(parts.certificates).map(ZeroizingSpec).for_each(drop);
}

impl Api {
    pub(super) async fn add_site(
        &self,
        caller: &Caller,
        request: CreateSiteRequest,
    ) -> Result<LoadBalancer, Status> {
        let CreateSiteRequest { project, spec, no_wait } = request;
        let project = self.projects.resolve(caller, &project).await?;
        let definition = require_spec(spec)?;
        let parts = spec::site::assemble(&definition).map_err(EditError::from)?;
        let warnings = self.dns_side_effects(caller, &project, &parts).await;
        let change = CreateSite { parts: &parts, definition: &definition };
        let result = self.editor.edit(&project, &caller.author(), &change).await;
        zeroize_keys(definition, parts);
        let ((id, created), version) = result?;
        let balancer =
            self.finish_creation(caller, ResourceRef { project, id }, created, version, no_wait).await?;
        Ok(LoadBalancer { warnings, ..balancer })
    }

    pub(super) async fn change_site(
        &self,
        caller: &Caller,
        request: UpdateSiteRequest,
    ) -> Result<LoadBalancer, Status> {
        let UpdateSiteRequest { project, load_balancer, spec, expected_version, no_wait } = request;
        let resource = self.find(caller, &project, Kind::Balancer, &load_balancer).await?;
        let project = &resource.project;
        let id = resource.id;
        let mut definition = require_spec(spec)?;
        let previous: BalancerRecord = self.editor.object(Kind::Balancer, project, id).await?.record;
        let mut warnings = self.name_new_hosts(caller, project, &previous, &mut definition).await;

        let current_hosts = previous.site.as_ref().map(|site| &site.host_names[..]).unwrap_or_default();
        let hosts = definition.host_names.as_ref().map_or(current_hosts, |list| &list.names);
        // The current certificate may have the site's name, and other sites may use it.
        let certificate_name = format!("{}-{}", previous.name, unix_ms());
        let parts = spec::site::balancer(&definition, hosts, &certificate_name).map_err(EditError::from)?;
        warnings.extend(self.dns_side_effects(caller, project, &parts).await);
        let sets_names = definition.dns_names.is_some();
        let balancer = UpdateBalancer { id, spec: &parts, expected: Version(expected_version) };
        let result = self
            .editor
            .edit(project, &caller.author(), &UpdateSite { balancer, definition: &definition })
            .await;
        zeroize_keys(definition, parts);
        let (record, version) = result?;

        let has_moved = record.address != previous.address;
        if has_moved && !no_wait {
            self.verify_or_revert_address(caller, &resource, record.address, version).await?;
        }
        if (has_moved || sets_names) && !no_wait {
            self.wait_for_dns_names(&record).await;
        }
        let balancer = self.balancer_to_proto(Stored { project: resource.project, id, version, record });
        Ok(LoadBalancer { warnings, ..balancer })
    }
}
