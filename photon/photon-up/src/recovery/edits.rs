//! Carries manual configuration edits, such as additional disks, over to a rebuilt node, whose generated
//! settings differ.

use std::{collections::BTreeMap, fs};

use anyhow::{Context as _, Result};
use photon_runtime::output::remark;
use serde::{Deserialize, Serialize};
use toml::{Table, Value};

use crate::layout::Layout;

/// The generated and the edited text of each edited configuration file, by service.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct ConfigEdits(BTreeMap<String, (String, String)>);

impl ConfigEdits {
    /// Collects a node's edits. Skips files that are not valid TOML.
    pub fn read(layout: &Layout) -> Self {
        let edits = layout.processes().into_iter().filter_map(|process| {
            let base_file = layout.folder.join("written").join(format!("{}.toml", process.name));
            let generated = fs::read_to_string(base_file).ok()?;
            let edited = fs::read_to_string(layout.config(&process.name)).ok()?;
            (generated != edited && edited.parse::<Table>().is_ok())
                .then(|| (process.binary.to_owned(), (generated, edited)))
        });
        Self(edits.collect())
    }

    /// The text of a service's configuration file, if it was edited.
    pub fn edited(&self, service: &str) -> Option<&str> {
        self.0.get(service).map(|(_, edited)| edited.as_str())
    }

    pub(super) fn apply(&self, layout: &Layout) -> Result<()> {
        for process in layout.processes() {
            let Some((generated, edited)) = self.0.get(process.binary) else { continue };
            let file = layout.config(&process.name);
            let mut config = fs::read_to_string(&file)?.parse()?;
            merge(&mut config, &generated.parse()?, edited.parse()?);
            fs::write(&file, config.to_string())
                .with_context(|| format!("{} cannot be written", file.display()))?;
            remark(&format!("{} has your earlier changes; check their paths and addresses", file.display()));
        }
        Ok(())
    }
}

/// Applies the changes between `base` and `edited` to `config`.
fn merge(config: &mut Table, base: &Table, edited: Table) {
    config.retain(|key, _| edited.contains_key(key) || !base.contains_key(key));
    for (key, value) in edited {
        match (config.get_mut(&key), base.get(&key), value) {
            (Some(Value::Table(config)), Some(Value::Table(base)), Value::Table(edited)) => {
                merge(config, base, edited)
            }
            (_, base, value) if base != Some(&value) => drop(config.insert(key, value)),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merge_applies_edits_and_keeps_new_generated_values() {
        let table = |text: &str| text.parse::<Table>().unwrap();
        let mut config = table("s3 = { listen = 'new', tls = 'off', region = 'a' }");
        let edited = table("s3 = { listen = 'old', region = 'b' }\ndisks.folders = ['/disk']");
        merge(&mut config, &table("s3 = { listen = 'old', tls = 'off', region = 'a' }"), edited);
        assert_eq!(config, table("s3 = { listen = 'new', region = 'b' }\ndisks.folders = ['/disk']"));
    }
}
