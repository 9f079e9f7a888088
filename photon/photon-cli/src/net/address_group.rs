//! `photon net address-group`: named address sets that security group rules can reference.

use anyhow::Result;
use clap::{Args, Subcommand, builder::NonEmptyStringValueParser};
use photon_runtime::{
    operator::NonInteractive,
    output::{Output, Row},
};
use prismnet_proto::v1::{
    AddressGroup, AddressGroupSpec, Addresses, CreateAddressGroupRequest, DeleteAddressGroupRequest,
    GetAddressGroupRequest, ListAddressGroupsRequest, UpdateAddressGroupRequest,
};
use serde::Serialize;

use super::{
    Session,
    change::{Wait, WriteOptions},
    check_response, collect_pages, name_or_id,
    names::Names,
    parse,
};
use crate::{
    outcome::report,
    question::{self, confirm},
    selection::list::ProjectRow,
};

/// The maximum number of addresses in a table cell.
const LISTED_MAX: usize = 4;

/// Subcommands for address groups.
#[derive(Debug, Subcommand)]
pub(super) enum AddressGroupCommand {
    /// Create an address group.
    Create(GroupAddresses),
    /// List address groups.
    List,
    /// Show all addresses of a group.
    Show {
        /// Address group name or ID.
        group: String,
    },
    /// Add addresses to a group. Rules that reference the group apply to them too.
    Add(GroupAddresses),
    /// Remove addresses from a group.
    Remove(GroupAddresses),
    /// Delete an address group that no rule references. Asks for confirmation on a terminal.
    Delete {
        /// Address group name or ID.
        group: String,
        /// Skip confirmation.
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        write_options: WriteOptions,
    },
}

/// Arguments of `create`, `add` and `remove`.
#[derive(Debug, Args)]
pub(super) struct GroupAddresses {
    /// Group name.
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    group: String,
    /// IP addresses or CIDRs, e.g. 192.0.2.0/24.
    #[arg(value_name = "ADDRESS", value_parser = parse::prefix, required = true)]
    addresses: Vec<String>,
    #[command(flatten)]
    wait: Wait,
}

/// An address group, with the API's field names.
#[derive(Debug, Serialize)]
struct AddressGroupRow {
    id: String,
    project_id: String,
    name: String,
    description: String,
    addresses: Vec<String>,
    version: u64,
    created_unix_ms: i64,
    updated_unix_ms: i64,
    updated_by: String,
}

/// A table row of `photon net address-group show`.
#[derive(Debug, Serialize)]
struct AddressRow {
    address: String,
}

impl From<AddressGroup> for AddressGroupRow {
    fn from(group: AddressGroup) -> Self {
        Self {
            id: group.id,
            project_id: group.project_id,
            name: group.name,
            description: group.description,
            addresses: group.addresses,
            version: group.version,
            created_unix_ms: group.created_unix_ms,
            updated_unix_ms: group.updated_unix_ms,
            updated_by: group.updated_by,
        }
    }
}

impl ProjectRow for AddressGroupRow {
    fn project_id(&self) -> &str {
        &self.project_id
    }
}

impl Row for AddressGroupRow {
    const COLUMNS: &'static [&'static str] = &["ADDRESS GROUP", "ADDRESSES", "DESCRIPTION"];

    fn cells(&self) -> Vec<String> {
        let preview =
            self.addresses.iter().take(LISTED_MAX).map(String::as_str).collect::<Vec<_>>().join(", ");
        let addresses = match self.addresses.len().saturating_sub(LISTED_MAX) {
            0 => preview,
            omitted => format!("{preview} and {omitted} more"),
        };
        vec![name_or_id(&self.name, &self.id), addresses, self.description.clone()]
    }
}

impl Row for AddressRow {
    const COLUMNS: &'static [&'static str] = &["ADDRESS"];

    fn cells(&self) -> Vec<String> {
        vec![self.address.clone()]
    }
}

/// Runs a `photon net address-group` subcommand.
pub(super) async fn run(command: AddressGroupCommand, session: &Session) -> Result<()> {
    match command {
        AddressGroupCommand::Create(GroupAddresses { group, addresses, wait }) => {
            let name = Some(group.clone());
            let addresses = Some(Addresses { addresses });
            let spec = Some(AddressGroupSpec { name, addresses, ..AddressGroupSpec::default() });
            let request = CreateAddressGroupRequest { project: session.project(), spec };
            let response =
                session.client.address_groups().create_address_group(session.request(request)).await;
            let address_group =
                check_response(response, || format!("address group {group} was not created"))?;
            session.wait_until_applied(address_group.version, &wait).await?;
            Ok(session.output.row(&AddressGroupRow::from(address_group))?)
        }
        AddressGroupCommand::List => {
            let rows: Vec<_> = list_all(session).await?.into_iter().map(AddressGroupRow::from).collect();
            session.print_list(&rows).await
        }
        AddressGroupCommand::Show { group } => show(&group, session).await,
        AddressGroupCommand::Add(GroupAddresses { group, addresses, wait }) => {
            let spec = AddressGroupSpec { added_addresses: addresses, ..AddressGroupSpec::default() };
            update(&group, spec, &wait, session).await
        }
        AddressGroupCommand::Remove(GroupAddresses { group, addresses, wait }) => {
            let spec = AddressGroupSpec { removed_addresses: addresses, ..AddressGroupSpec::default() };
            update(&group, spec, &wait, session).await
        }
        AddressGroupCommand::Delete { group, yes, write_options } => {
            confirm(&format!("This deletes address group {group}."), yes, NonInteractive::Done)?;
            let project = session.project();
            let expected_version = write_options.if_version;
            let request =
                DeleteAddressGroupRequest { project, address_group: group.clone(), expected_version };
            let response =
                session.client.address_groups().delete_address_group(session.request(request)).await;
            let response = check_response(response, || format!("address group {group} was not deleted"))?;
            session.wait_until_applied(response.version, &write_options.wait).await?;
            Ok(report(&format!("deleted {group}"))?)
        }
    }
}

/// Lists the project's address groups.
async fn list_all(session: &Session) -> Result<Vec<AddressGroup>> {
    collect_pages(async |page_token| {
        let request = ListAddressGroupsRequest { project: session.project(), page_size: 0, page_token };
        let response = session.client.address_groups().list_address_groups(session.request(request)).await;
        let page = check_response(response, || "the address groups cannot be listed".to_owned())?;
        Ok((page.address_groups, page.next_page_token))
    })
    .await
}

/// Returns address group names by ID.
pub(super) async fn names(session: &Session) -> Result<Names> {
    Ok(list_all(session).await?.into_iter().map(|group| (group.id, group.name)).collect())
}

async fn show(group: &str, session: &Session) -> Result<()> {
    let request = GetAddressGroupRequest { project: session.project(), address_group: group.to_owned() };
    let response = session.client.address_groups().get_address_group(session.request(request)).await;
    let address_group = check_response(response, || format!("address group {group} cannot be shown"))?;
    match session.output {
        Output::Json => Ok(session.output.row(&AddressGroupRow::from(address_group))?),
        Output::Table => {
            let rows: Vec<_> =
                address_group.addresses.into_iter().map(|address| AddressRow { address }).collect();
            Ok(session.output.rows(&rows)?)
        }
    }
}

async fn update(group: &str, spec: AddressGroupSpec, wait: &Wait, session: &Session) -> Result<()> {
    let request = UpdateAddressGroupRequest {
        project: session.project(),
        address_group: group.to_owned(),
        spec: Some(spec),
        expected_version: 0,
    };
    session.announce("AddressGroups/UpdateAddressGroup", &request).await;
    question::ask_deferred()?;
    let response = session.client.address_groups().update_address_group(session.request(request)).await;
    let address_group = check_response(response, || format!("address group {group} was not changed"))?;
    session.wait_until_applied(address_group.version, wait).await?;
    Ok(session.output.row(&AddressGroupRow::from(address_group))?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_address_list_is_truncated() {
        let address_cell = |count: u8| {
            let addresses = (1..=count).map(|last| format!("192.0.2.{last}")).collect();
            AddressGroupRow::from(AddressGroup { addresses, ..AddressGroup::default() }).cells()[1].clone()
        };
        assert_eq!(address_cell(2), "192.0.2.1, 192.0.2.2");
        assert!(address_cell(9).ends_with("192.0.2.4 and 5 more"));
    }
}
