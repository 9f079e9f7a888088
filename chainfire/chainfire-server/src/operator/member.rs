//! `chainfire member`: adds a node to the cluster and removes one, as `etcdctl member` does, with an id that can be written into
//! the node's configuration as it is.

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
pub(crate) enum Verb {
    /// List members, as `chainfire members` does.
    List,
    /// Add a node and print the ID to set as its `node.id`. Then start it; it becomes a voter once it has caught up.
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
struct Added {
    id: String,
}

impl Row for Added {
    const COLUMNS: &'static [&'static str] = &["ID"];

    fn cells(&self) -> Vec<String> {
        vec![self.id.clone()]
    }
}

/// Does it.
pub(super) async fn run(verb: Verb, options: &Options) -> Result<()> {
    match verb {
        Verb::List => members::run(options).await,
        Verb::Add { url, learner } => {
            let request = MemberAddRequest { peer_ur_ls: vec![url], is_learner: learner };
            let add = async |_: &str, caller| {
                let request = options.connect.request(request.clone());
                Ok(ClusterClient::new(caller).member_add(request).await?.into_inner())
            };
            let added = options.connect.first(add).await?.member.context("the answer names no member")?;
            remark("write this id as node.id, leave cluster.initial_members empty, and start the node:");
            Ok(options.output.item(&Added { id: format!("{:#x}", added.id) })?)
        }
        Verb::Remove { member } => remove(&member, options).await,
    }
}

async fn remove(member: &str, options: &Options) -> Result<()> {
    let list = async |_: &str, caller| {
        let request = options.connect.request(MemberListRequest { linearizable: false });
        Ok(ClusterClient::new(caller).member_list(request).await?.into_inner().members)
    };
    let members = options.connect.first(list).await?;
    let Some(id) = meant(member, &members) else {
        let known = members.iter().map(|member| format!("{} ({:#x})", member.name, member.id));
        let known = known.collect::<Vec<_>>().join(", ");
        return Err(Misuse(format!("{member:?} is not a member; members: {known}")).into());
    };
    let remove = async |_: &str, caller| {
        let request = options.connect.request(MemberRemoveRequest { id });
        Ok(ClusterClient::new(caller).member_remove(request).await?)
    };
    options.connect.first(remove).await?;
    remark(&format!("member {member} is removed"));
    Ok(())
}

/// The member of that name or id, which may be written as in a configuration or as `etcdctl` does.
fn meant(word: &str, members: &[Member]) -> Option<u64> {
    let hexadecimal = u64::from_str_radix(word.trim_start_matches("0x"), 16).ok();
    let ids = [word.parse().ok().filter(|_| !word.starts_with("0x")), hexadecimal];
    let by_name = members.iter().find(|member| member.name == word);
    let by_id = || ids.into_iter().flatten().find_map(|id| members.iter().find(|member| member.id == id));
    by_name.or_else(by_id).map(|member| member.id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn member_is_found_by_its_name_and_by_each_spelling_of_its_id() {
        let member = |name: &str, id| Member { name: name.to_owned(), id, ..Member::default() };
        let members = [member("db1", 1), member("db4", 0x3e77_4434_4dd8_c3cf), member("", 16)];
        for (word, id) in [
            ("db1", Some(1)),
            ("1", Some(1)),
            ("0x3e7744344dd8c3cf", Some(0x3e77_4434_4dd8_c3cf)),
            ("3e7744344dd8c3cf", Some(0x3e77_4434_4dd8_c3cf)),
            ("16", Some(16)),
            ("10", Some(16)),
            ("db9", None),
        ] {
            assert_eq!(meant(word, &members), id, "{word}");
        }
    }
}
