//! Changes the SSH keys of a guest that has booted.
//!
//! The guest changes before the record, and the script can be repeated. So the record never calls a key removed
//! that still works.

use std::collections::{BTreeMap, BTreeSet};

use photon_records::declarations::dry_run;
use photon_runtime::{Action, advice::invalid_field};
use plasmavmc_proto::v1::{Instance, RunProgramRequest, UpdateInstanceKeysRequest};
use tonic::{Request, Response, Status};

use super::{Api, Caller, peers::PeerCredentials};
use crate::{
    editor::{SetInstanceKeys, Stored},
    metadata::{
        keys::Kind,
        records::{InstanceRecord, Power, VolumeRecord},
    },
};

const SCRIPT: &str = include_str!("instance_keys.sh");
const ERROR_CHARS_MAX: usize = 500;

impl Api {
    pub(super) async fn update_keys(
        &self,
        request: Request<UpdateInstanceKeysRequest>,
    ) -> Result<Response<Instance>, Status> {
        let credentials = PeerCredentials::from_request(&request);
        let caller = Caller::admit(&request, Action::Write)?;
        let UpdateInstanceKeysRequest { project, instance, keys } = request.into_inner();
        let stored: Stored<InstanceRecord> = self.get(&caller, &project, (Kind::Instance, &instance)).await?;
        let keys =
            keys.ok_or_else(|| invalid_field("keys", "expected all keys that the instance should have"))?;
        let Stored { project, id, record: before, .. } = stored.clone();
        let change = SetInstanceKeys { id, keys: &keys, before: &before };
        let author = caller.author();

        let after = self.editor.dry_run(&project, &author, &change).await?;
        if let Some(input) = script_input(&before.first_boot.keys, &after.first_boot.keys)
            && self.may_have_booted(&stored).await?
            && !dry_run::skips("whether the guest's agent answers")
        {
            self.edit_authorized_keys(stored, credentials, input).await?;
        }
        let (record, version) = self.editor.edit(&project, &author, &change).await?;
        self.describe_instance(Stored { project, id, version, record }).await
    }

    /// A guest that has never booted gets its keys from the seed disk.
    async fn may_have_booted(&self, instance: &Stored<InstanceRecord>) -> Result<bool, Status> {
        let record = &instance.record;
        let Some(disk) = record.own_boot_disk().filter(|_| record.power == Power::Off) else {
            return Ok(true);
        };
        let volume: Stored<VolumeRecord> = self.editor.get(Kind::Volume, &instance.project, disk).await?;
        Ok(volume.record.machine.is_some() || volume.record.backup.is_some())
    }

    async fn edit_authorized_keys(
        &self,
        instance: Stored<InstanceRecord>,
        credentials: PeerCredentials,
        input: String,
    ) -> Result<(), Status> {
        let words = ["/bin/sh", "-c", SCRIPT].map(str::to_owned).into();
        let request = RunProgramRequest { words, input: input.into(), ..RunProgramRequest::default() };
        let reason = match self.run_in_guest(instance, credentials, request).await.map(Response::into_inner) {
            Ok(response) if response.exit_code == 0 => return Ok(()),
            Ok(response) => {
                String::from_utf8_lossy(&response.error_output).chars().take(ERROR_CHARS_MAX).collect()
            }
            Err(status) => status.message().to_owned(),
        };
        Err(Status::failed_precondition(format!(
            "the guest did not take the change of keys: {}",
            reason.trim()
        )))
    }
}

/// Returns the Base64 part of a public key, which identifies it.
fn blob(key: &str) -> &str {
    key.split_whitespace().nth(1).unwrap_or_default()
}

/// Returns the script's input, or `None` if only names or comments differ.
fn script_input(before: &BTreeMap<String, String>, after: &BTreeMap<String, String>) -> Option<String> {
    let [old, new] = [before, after].map(|keys| keys.values().map(|key| blob(key)).collect::<BTreeSet<_>>());
    let kept = old.intersection(&new).map(|blob| format!("keep {blob}\n"));
    let removed = old.difference(&new).map(|blob| format!("remove {blob}\n"));
    let added = after.values().filter(|key| !old.contains(blob(key))).map(|key| format!("add {key}\n"));
    (old != new).then(|| kept.chain(removed).chain(added).collect())
}

#[cfg(test)]
mod tests {
    use std::{
        fs,
        io::Write as _,
        os::unix::fs::MetadataExt as _,
        process::{Command, Stdio},
    };

    use tempfile::TempDir;

    use super::*;

    const REFUSAL: &str = r#"no-pty,command="echo 'Please login as \"debian\"'" "#;

    fn keys(names: &[&str]) -> BTreeMap<String, String> {
        names
            .iter()
            .map(|name| ((*name).to_owned(), format!("ssh-ed25519 AAAA{name} {name}'s $(laptop)")))
            .collect()
    }

    /// Runs the script twice on accounts with these files, and returns them. An empty text is no file.
    fn edited<const N: usize>(files: [&str; N], before: &[&str], after: &[&str]) -> [String; N] {
        let dir = TempDir::new().unwrap();
        let uid = dir.path().metadata().unwrap().uid();
        let homes: [_; N] = std::array::from_fn(|index| dir.path().join(format!("home {index}")));
        let mut accounts = String::new();
        for (home, text) in homes.iter().zip(files) {
            fs::create_dir(home).unwrap();
            if !text.is_empty() {
                fs::create_dir(home.join(".ssh")).unwrap();
                fs::write(home.join(".ssh/authorized_keys"), text).unwrap();
            }
            accounts += &format!("root:x:{uid}:0::{}:/bin/sh\n", home.display());
        }
        let passwd = dir.path().join("passwd");
        fs::write(&passwd, accounts).unwrap();
        let input = script_input(&keys(before), &keys(after)).unwrap();
        for _run in 0..2 {
            let mut command = Command::new("sh");
            let mut shell =
                command.args(["-c", SCRIPT, "sh"]).arg(&passwd).stdin(Stdio::piped()).spawn().unwrap();
            shell.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
            assert!(shell.wait().unwrap().success());
        }
        homes.map(|home| fs::read_to_string(home.join(".ssh/authorized_keys")).unwrap_or_default())
    }

    fn line(name: &str) -> String {
        format!("{}\n", keys(&[name])[name])
    }

    #[test]
    fn keys_change_wherever_the_earlier_ones_are_and_keep_their_options() {
        let own = "ssh-rsa AAAAadapter by hand";
        let files = [format!("{REFUSAL}{}", line("ada")), format!("{}{own}", line("ada")), own.to_owned()];

        let after = edited(files.each_ref().map(String::as_str), &["ada"], &["bob"]);

        assert_eq!(
            after,
            [format!("{REFUSAL}{}", line("bob")), format!("{own}\n{}", line("bob")), own.to_owned()]
        );
    }

    #[test]
    fn first_key_goes_to_one_account() {
        assert_eq!(edited(["", ""], &[], &["ada"]), [line("ada"), String::new()]);
    }

    #[test]
    fn new_name_of_a_key_needs_no_agent() {
        let renamed = [("laptop".to_owned(), "ssh-ed25519 AAAAada".to_owned())].into();

        assert_eq!(script_input(&keys(&["ada"]), &renamed), None);
    }
}
