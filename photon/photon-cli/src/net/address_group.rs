//! `photon net address-group`: addresses that rules name together, so that all of them change at once.

use anyhow::Result;
use clap::{Args, Subcommand, builder::NonEmptyStringValueParser};
use photon_runtime::{
    operator::{Alone, confirm},
    output::{Output, Row},
};
use prismnet_proto::v1::{
    AddressGroup, AddressGroupSpec, Addresses, CreateAddressGroupRequest, DeleteAddressGroupRequest,
    GetAddressGroupRequest, ListAddressGroupsRequest, UpdateAddressGroupRequest,
};
use serde::Serialize;

use super::{
    Session, all, answer, called,
    change::{Terms, Wait},
    names::Names,
    parse,
};
use crate::outcome::report;

/// So many addresses are shown in a list.
const LISTED_MAX: usize = 4;

/// Subcommands for address groups.
#[derive(Debug, Subcommand)]
pub(super) enum AddressGroupVerb {
    /// Create an address group.
    Create(Addressed),
    /// List address groups.
    List,
    /// Show all addresses of a group.
    Show {
        /// Address group name or ID.
        group: String,
    },
    /// Add addresses to a group. Rules that reference the group apply to them too.
    Add(Addressed),
    /// Remove addresses from a group.
    Remove(Addressed),
    /// Delete an address group that no rule references. Asks for confirmation on a terminal.
    Delete {
        /// Address group name or ID.
        group: String,
        /// Skip confirmation.
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        terms: Terms,
    },
}

/// A group, and some addresses.
#[derive(Debug, Args)]
pub(super) struct Addressed {
    /// Group name.
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    group: String,
    /// IP addresses or CIDRs, e.g. 192.0.2.0/24.
    #[arg(value_name = "ADDRESS", value_parser = parse::prefix, required = true)]
    addresses: Vec<String>,
    #[command(flatten)]
    wait: Wait,
}

/// An address group, as the API has it.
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

/// One of its addresses.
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

impl Row for AddressGroupRow {
    const COLUMNS: &'static [&'static str] = &["ADDRESS GROUP", "ADDRESSES", "DESCRIPTION"];

    fn cells(&self) -> Vec<String> {
        let shown = self.addresses.iter().take(LISTED_MAX).map(String::as_str).collect::<Vec<_>>().join(", ");
        let addresses = match self.addresses.len().saturating_sub(LISTED_MAX) {
            0 => shown,
            others => format!("{shown} and {others} more"),
        };
        vec![called(&self.name, &self.id), addresses, self.description.clone()]
    }
}

impl Row for AddressRow {
    const COLUMNS: &'static [&'static str] = &["ADDRESS"];

    fn cells(&self) -> Vec<String> {
        vec![self.address.clone()]
    }
}

/// Carries out a verb on address groups.
///
/// # Errors
/// The call's status, under a sentence that says what did not happen.
pub(super) async fn run(verb: AddressGroupVerb, session: &Session) -> Result<()> {
    match verb {
        AddressGroupVerb::Create(Addressed { group, addresses, wait }) => {
            let (name, addresses) = (Some(group.clone()), Some(Addresses { addresses }));
            let spec = Some(AddressGroupSpec { name, addresses, ..AddressGroupSpec::default() });
            let request = CreateAddressGroupRequest { project: session.project(), spec };
            let created =
                session.client.address_groups().create_address_group(session.request(request)).await;
            let created = answer(created, || format!("address group {group} was not created"))?;
            session.until_served(created.version, &wait).await?;
            Ok(session.output.row(&AddressGroupRow::from(created))?)
        }
        AddressGroupVerb::List => {
            let rows: Vec<_> = all_of(session).await?.into_iter().map(AddressGroupRow::from).collect();
            Ok(session.output.rows(&rows)?)
        }
        AddressGroupVerb::Show { group } => show(&group, session).await,
        AddressGroupVerb::Add(Addressed { group, addresses, wait }) => {
            let spec = AddressGroupSpec { added_addresses: addresses, ..AddressGroupSpec::default() };
            update(&group, spec, &wait, session).await
        }
        AddressGroupVerb::Remove(Addressed { group, addresses, wait }) => {
            let spec = AddressGroupSpec { removed_addresses: addresses, ..AddressGroupSpec::default() };
            update(&group, spec, &wait, session).await
        }
        AddressGroupVerb::Delete { group, yes, terms } => {
            confirm(&format!("This deletes address group {group}."), yes, Alone::Done)?;
            let (project, expected_version) = (session.project(), terms.if_version);
            let request =
                DeleteAddressGroupRequest { project, address_group: group.clone(), expected_version };
            let deleted =
                session.client.address_groups().delete_address_group(session.request(request)).await;
            let deleted = answer(deleted, || format!("address group {group} was not deleted"))?;
            session.until_served(deleted.version, &terms.wait).await?;
            Ok(report(&format!("deleted {group}"))?)
        }
    }
}

/// The address groups of the project.
async fn all_of(session: &Session) -> Result<Vec<AddressGroup>> {
    all(async |page_token| {
        let request = ListAddressGroupsRequest { project: session.project(), page_size: 0, page_token };
        let listed = session.client.address_groups().list_address_groups(session.request(request)).await;
        let page = answer(listed, || "the address groups cannot be listed".to_owned())?;
        Ok((page.address_groups, page.next_page_token))
    })
    .await
}

/// What the address groups are called.
///
/// # Errors
/// The call's status.
pub(super) async fn names(session: &Session) -> Result<Names> {
    Ok(all_of(session).await?.into_iter().map(|group| (group.id, group.name)).collect())
}

async fn show(group: &str, session: &Session) -> Result<()> {
    let request = GetAddressGroupRequest { project: session.project(), address_group: group.to_owned() };
    let found = session.client.address_groups().get_address_group(session.request(request)).await;
    let found = answer(found, || format!("address group {group} cannot be shown"))?;
    match session.output {
        Output::Json => Ok(session.output.row(&AddressGroupRow::from(found))?),
        Output::Table => {
            let rows: Vec<_> = found.addresses.into_iter().map(|address| AddressRow { address }).collect();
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
    let updated = session.client.address_groups().update_address_group(session.request(request)).await;
    let updated = answer(updated, || format!("address group {group} was not changed"))?;
    session.until_served(updated.version, wait).await?;
    Ok(session.output.row(&AddressGroupRow::from(updated))?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_list_is_cut_in_tables() {
        let shown = |count: u8| {
            let addresses = (1..=count).map(|last| format!("192.0.2.{last}")).collect();
            AddressGroupRow::from(AddressGroup { addresses, ..AddressGroup::default() }).cells()[1].clone()
        };
        assert_eq!(shown(2), "192.0.2.1, 192.0.2.2");
        assert!(shown(9).ends_with("192.0.2.4 and 5 more"));
    }
}
