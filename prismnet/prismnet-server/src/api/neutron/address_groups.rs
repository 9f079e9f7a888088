//! Neutron's `/address-groups` endpoints.

use axum::{
    body::Bytes,
    extract::{Path, State},
};
use photon_projects::openstack::Answer;
use prismnet_proto::v1::{
    AddressGroup, AddressGroupSpec, Addresses, CreateAddressGroupRequest, DeleteAddressGroupRequest,
    GetAddressGroupRequest, ListAddressGroupsRequest, UpdateAddressGroupRequest,
    address_groups_server::AddressGroups as _,
};
use serde_json::{Value, json};

use super::{
    Neutron,
    fault::Fault,
    fields::Fields,
    request::RequestContext,
    resource::{Call, Page, Resource, parse_id},
    views::{Common, common},
};

const ADDRESSES: &str = "addresses";

fn parse_spec(mut fields: Fields) -> Result<AddressGroupSpec, Fault> {
    let spec = AddressGroupSpec {
        name: fields.text("name")?,
        description: fields.text("description")?,
        addresses: fields.texts(ADDRESSES)?.map(|addresses| Addresses { addresses }),
        ..AddressGroupSpec::default()
    };
    fields.end().map(|()| spec)
}

async fn update_group(call: &Call<'_>, id: String, spec: AddressGroupSpec) -> Result<AddressGroup, Fault> {
    let request = UpdateAddressGroupRequest {
        project: String::new(),
        address_group: id,
        spec: Some(spec),
        expected_version: call.expected_version,
    };
    Ok(call.api.update_address_group(call.context.request(request)).await?.into_inner())
}

impl Resource for AddressGroup {
    const SINGULAR: &'static str = "address_group";
    const PLURAL: &'static str = "address_groups";
    const NOT_FOUND: &'static str = "AddressGroupNotFound";
    type Related = ();

    fn common(&self) -> Common<'_> {
        common!(self, None)
    }

    fn attributes(&self, _related: &(), _is_operator: bool) -> Value {
        json!({ "name": self.name, ADDRESSES: self.addresses, "shared": false })
    }

    async fn load_related(_call: &Call<'_>, _items: &[Self]) -> Result<(), Fault> {
        Ok(())
    }

    async fn page(call: &Call<'_>, page_token: String) -> Result<Page<Self>, Fault> {
        let request = ListAddressGroupsRequest { page_token, ..ListAddressGroupsRequest::default() };
        let page = call.api.list_address_groups(call.context.request(request)).await?.into_inner();
        Ok((page.address_groups, page.next_page_token))
    }

    async fn find(call: &Call<'_>, id: String) -> Result<Self, Fault> {
        let request = GetAddressGroupRequest { project: String::new(), address_group: id };
        Ok(call.api.get_address_group(call.context.request(request)).await?.into_inner())
    }

    async fn create(call: &Call<'_>, project: String, fields: Fields) -> Result<Self, Fault> {
        let request = CreateAddressGroupRequest { project, spec: Some(parse_spec(fields)?) };
        Ok(call.api.create_address_group(call.context.request(request)).await?.into_inner())
    }

    async fn update(call: &Call<'_>, id: String, fields: Fields) -> Result<Self, Fault> {
        update_group(call, id, parse_spec(fields)?).await
    }

    async fn delete(call: &Call<'_>, id: String) -> Result<(), Fault> {
        let request = DeleteAddressGroupRequest {
            project: String::new(),
            address_group: id,
            expected_version: call.expected_version,
        };
        call.api.delete_address_group(call.context.request(request)).await?;
        Ok(())
    }
}

fn parse_addresses(body: &[u8]) -> Result<Vec<String>, Fault> {
    Ok(Fields::whole("address_group", body)?.texts(ADDRESSES)?.unwrap_or_default())
}

/// `/add_addresses`
pub(super) async fn add(
    State(neutron): State<Neutron>,
    Path(id): Path<String>,
    context: RequestContext,
    body: Bytes,
) -> Result<Answer, Fault> {
    let call = Call::new(&neutron, &context)?;
    let spec = AddressGroupSpec { added_addresses: parse_addresses(&body)?, ..AddressGroupSpec::default() };
    let group = update_group(&call, parse_id::<AddressGroup>(&id)?, spec).await?;
    call.respond(group).await
}

/// `/remove_addresses`
pub(super) async fn remove(
    State(neutron): State<Neutron>,
    Path(id): Path<String>,
    context: RequestContext,
    body: Bytes,
) -> Result<Answer, Fault> {
    let call = Call::new(&neutron, &context)?;
    let spec = AddressGroupSpec { removed_addresses: parse_addresses(&body)?, ..AddressGroupSpec::default() };
    let group = update_group(&call, parse_id::<AddressGroup>(&id)?, spec).await?;
    call.respond(group).await
}
