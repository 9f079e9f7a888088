//! An instance's settings in a backup whose target is not encrypted.

use std::{collections::BTreeMap, mem};

use photon_records::declarations::Mark;
use photon_runtime::SealingKeys;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{Description, Manifest};

/// The field names are stored.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Settings {
    /// It lacks what [`Secrets`] has.
    public: Description,
    /// `None` if there are no secrets. Empty if the cloud had no sealing keys.
    sealed: Option<String>,
}

/// The field names are stored.
#[derive(Default, PartialEq, Serialize, Deserialize)]
struct Secrets {
    user_data: String,
    /// A mark has a digest of the user data, against which a password could be guessed.
    declared: BTreeMap<Uuid, Mark>,
}

/// A backup that an instance is launched from.
#[derive(Debug)]
pub(crate) struct BackupSource {
    pub(crate) manifest: Manifest,
    /// Has no instance if the backup is from an earlier release.
    pub(crate) saved: Description,
    /// Whether the deleted instance returns as itself. Otherwise, the new one is a copy.
    pub(crate) is_original: bool,
    /// The differences from the backup that are known before the launch.
    pub(crate) notes: Vec<String>,
}

/// Binds the secrets to their instance, so that an edited manifest cannot give them to another project.
fn purpose(project: &str, instance: Uuid) -> String {
    format!("backups/{project}/{instance}")
}

impl Settings {
    pub(crate) fn seal(instance: Uuid, mut public: Description, keys: Option<&SealingKeys>) -> Self {
        let user_data = public.instance.as_mut().map(|record| mem::take(&mut record.first_boot.user_data));
        let secrets =
            Secrets { user_data: user_data.unwrap_or_default(), declared: mem::take(&mut public.declared) };
        let seal =
            || keys?.seal(&purpose(&public.project, instance), &serde_json::to_string(&secrets).ok()?).ok();
        let sealed = (secrets != Secrets::default()).then(|| seal().unwrap_or_default());
        Self { public, sealed }
    }

    pub(crate) fn without_secrets(self) -> Description {
        Description { declared: BTreeMap::new(), ..self.public }
    }

    /// Returns the description for the instance of `project`, and whether it has all its secrets.
    pub(crate) fn open(
        self,
        project: &str,
        instance: Uuid,
        keys: Option<&SealingKeys>,
    ) -> (Description, bool) {
        let Self { mut public, sealed } = self;
        let Some(sealed) = sealed else { return (public, true) };
        let json = keys.and_then(|keys| keys.open(&purpose(project, instance), &sealed).ok());
        let Some(secrets) = json.and_then(|json| serde_json::from_str::<Secrets>(json.expose()).ok()) else {
            return (public, false);
        };
        public.declared = secrets.declared;
        if let Some(record) = &mut public.instance {
            record.first_boot.user_data = secrets.user_data;
        }
        (public, true)
    }
}

#[cfg(test)]
mod tests {
    use plasmavmc_proto::v1::CreateInstanceRequest;

    use super::*;
    use crate::spec;

    #[test]
    fn user_data_is_stored_only_sealed_and_opens_only_for_its_instance() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, photon_runtime::add_sealing_key("", "first").unwrap()).unwrap();
        let keys = SealingKeys::read("sealing_keys_file", file.path()).unwrap();
        let request = CreateInstanceRequest { user_data: b"password: example".into(), ..Default::default() };
        let record = spec::new_instance(&request, None).unwrap();
        let user_data = record.first_boot.user_data.clone();
        let description =
            Description { project: "shop".to_owned(), instance: Some(record), ..Default::default() };
        let open = |settings: &Settings, project, keys| {
            let (description, is_complete) = settings.clone().open(project, Uuid::nil(), keys);
            (description.instance.unwrap().first_boot.user_data, is_complete)
        };

        let sealed = Settings::seal(Uuid::nil(), description.clone(), Some(&keys));
        let unsealed = Settings::seal(Uuid::nil(), description, None);

        assert!(!serde_json::to_string(&[&sealed, &unsealed]).unwrap().contains(&user_data));
        assert_eq!(open(&sealed, "shop", Some(&keys)), (user_data, true));
        assert_eq!(open(&sealed, "other", Some(&keys)), (String::new(), false));
        assert_eq!(open(&sealed, "shop", None), (String::new(), false));
        assert_eq!(open(&unsealed, "shop", Some(&keys)), (String::new(), false));
    }
}
