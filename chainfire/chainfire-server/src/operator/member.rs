//! `chainfire member`: adds and removes members like `etcdctl member`, but prints IDs in a form that can be
//! pasted into the node's configuration.

use anyhow::{Context as _, Result};
use chainfire_proto::etcdserverpb::{
    Member, MemberAddRequest, MemberListRequest, MemberRemoveRequest, cluster_client::ClusterClient,
};
use clap::Subcommand;
use photon_runtime::{
    operator::Misuse,
    output::{Row, remark},
};
use serde::Serialize;

use super::{Options, members};

/// Member subcommands.
#[derive(Debug, Subcommand)]
pub(crate) enum MemberCommand {
    /// List members, as `chainfire members` does.
    List,
    /// Add a node and print the ID to set as its `node.id`. Then start it; it becomes a voter once it has
    /// caught up.
    Add {
        /// The new node's `node.endpoint`, e.g. https://db4:2380.
        url: String,
        /// Keep it a non-voting learner until `etcdctl member promote`.
        #[arg(long)]
        learner: bool,
    },
    /// Remove a node, running or not. Never reuse its ID.
    Remove {
        /// Member name or `node.id`.
        member: String,
    },
}

#[derive(Serialize)]
struct AddedMember {
    id: String,
}

impl Row for AddedMember {
    const COLUMNS: &'static [&'static str] = &["ID"];

    fn cells(&self) -> Vec<String> {
        vec![self.id.clone()]
    }
}

pub(super) async fn run(command: MemberCommand, options: &Options) -> Result<()> {
    match command {
        MemberCommand::List => members::run(options).await,
        MemberCommand::Add { url, learner } => {
            let request = MemberAddRequest { peer_ur_ls: vec![url], is_learner: learner };
            let add = async |_: &str, channel| {
                let request = options.connect.request(request.clone());
                Ok(ClusterClient::new(channel).member_add(request).await?.into_inner())
            };
            let new_member = options
                .connect
                .try_endpoints(add)
                .await?
                .member
                .context("the response contains no member")?;
            remark("write this id as node.id, leave cluster.initial_members empty, and start the node:");
            Ok(options.output.item(&AddedMember { id: format!("{:#x}", new_member.id) })?)
        }
        MemberCommand::Remove { member } => remove(&member, options).await,
    }
}

async fn remove(member: &str, options: &Options) -> Result<()> {
    let list = async |_: &str, channel| {
        let request = options.connect.request(MemberListRequest { linearizable: false });
        Ok(ClusterClient::new(channel).member_list(request).await?.into_inner().members)
    };
    let members = options.connect.try_endpoints(list).await?;
    let Some(id) = resolve_member(member, &members) else {
        let member_list = members.iter().map(|member| format!("{} ({:#x})", member.name, member.id));
        let member_list = member_list.collect::<Vec<_>>().join(", ");
        return Err(Misuse(format!("{member:?} is not a member; members: {member_list}")).into());
    };
    let remove = async |_: &str, channel| {
        let request = options.connect.request(MemberRemoveRequest { id });
        Ok(ClusterClient::new(channel).member_remove(request).await?)
    };
    options.connect.try_endpoints(remove).await?;
    remark(&format!("member {member} is removed"));
    Ok(())
}

/// Finds a member by name or ID. The ID may be decimal, `0x` hexadecimal, or bare hexadecimal as in
/// `etcdctl`.
fn resolve_member(name_or_id: &str, members: &[Member]) -> Option<u64> {
    let hexadecimal = u64::from_str_radix(name_or_id.trim_start_matches("0x"), 16).ok();
    let ids = [name_or_id.parse().ok().filter(|_| !name_or_id.starts_with("0x")), hexadecimal];
    let by_name = members.iter().find(|member| member.name == name_or_id);
    let by_id = || ids.into_iter().flatten().find_map(|id| members.iter().find(|member| member.id == id));
    by_name.or_else(by_id).map(|member| member.id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn member_resolves_by_name_and_any_id_format() {
        let member = |name: &str, id| Member { name: name.to_owned(), id, ..Member::default() };
        let members = [member("db1", 1), member("db4", 0x3e77_4434_4dd8_c3cf), member("", 16)];
        for (name_or_id, id) in [
            ("db1", Some(1)),
            ("1", Some(1)),
            ("0x3e7744344dd8c3cf", Some(0x3e77_4434_4dd8_c3cf)),
            ("3e7744344dd8c3cf", Some(0x3e77_4434_4dd8_c3cf)),
            ("16", Some(16)),
            ("10", Some(16)),
            ("db9", None),
        ] {
            assert_eq!(resolve_member(name_or_id, &members), id, "{name_or_id}");
        }
    }
}
