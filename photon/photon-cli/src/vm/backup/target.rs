//! `photon vm backup target`: manages the S3 destinations of instance backups.

use anyhow::{Context as _, Result, ensure};
use clap::Subcommand;
use lightningstor_client::Account;
use photon_backup::{Location, S3Options};
use photon_runtime::output::Row;
use plasmavmc_proto::v1;
use serde::Serialize;

use crate::{
    failure::Misuse,
    outcome::report,
    vm::{Session, check_response},
};

#[derive(Debug, Subcommand)]
pub(super) enum TargetCommand {
    /// Add a target for all projects, or replace one. Operators only.
    #[command(alias = "create")]
    Add {
        /// Target name.
        name: String,
        /// Existing bucket and a path in it.
        #[arg(value_name = "s3://BUCKET/PATH")]
        location: String,
        #[command(flatten)]
        s3: S3Options,
    },
    /// List targets.
    List,
    /// Remove a target without deleting its backups. Operators only.
    #[command(alias = "delete")]
    Remove {
        /// Target name.
        name: String,
    },
}

#[derive(Debug, Serialize)]
struct TargetRow {
    name: String,
    endpoint: String,
    bucket: String,
    prefix: String,
}

impl Row for TargetRow {
    const COLUMNS: &'static [&'static str] = &["TARGET", "ENDPOINT", "BUCKET", "PATH"];

    fn cells(&self) -> Vec<String> {
        [&self.name, &self.endpoint, &self.bucket, &self.prefix].map(String::clone).into()
    }
}

/// Rejects temporary credentials: a target stores no session token, and is used indefinitely.
fn require_permanent_key(account: Account) -> Result<Account> {
    ensure!(
        account.session_token.is_none(),
        Misuse("a backup target needs a permanent key, but AWS_SESSION_TOKEN is set".to_owned())
    );
    Ok(account)
}

pub(super) async fn run(command: TargetCommand, session: &Session) -> Result<()> {
    let mut backups = session.client.backups();
    match command {
        TargetCommand::Add { name, location, s3 } => {
            let Location::Remote { bucket, key: prefix, .. } = Location::parse(&location, &s3)? else {
                return Err(Misuse("expected s3://BUCKET/PATH".to_owned()).into());
            };
            let Account { endpoint, region, access_key, secret_key, .. } =
                require_permanent_key(s3.account(&location)?)?;
            let ca_pem = s3
                .ca
                .map(std::fs::read_to_string)
                .transpose()
                .context("the CA cannot be read")?
                .unwrap_or_default();
            let target = v1::BackupTarget {
                name: name.clone(),
                endpoint,
                region,
                bucket,
                prefix,
                access_key,
                secret_key,
                ca_pem,
            };
            let response = backups.put_backup_target(session.request(target)).await;
            check_response(response, || format!("target {name} was not added"))?;
            Ok(report(&format!("added {name}"))?)
        }
        TargetCommand::List => {
            let response =
                backups.list_backup_targets(session.request(v1::ListBackupTargetsRequest {})).await;
            let row = |v1::BackupTarget { name, endpoint, bucket, prefix, .. }| TargetRow {
                name,
                endpoint,
                bucket,
                prefix,
            };
            let targets = check_response(response, || "the targets cannot be listed".to_owned())?.targets;
            Ok(session.output.rows(&targets.into_iter().map(row).collect::<Vec<_>>())?)
        }
        TargetCommand::Remove { name } => {
            let request = session.request(v1::DeleteBackupTargetRequest { name: name.clone() });
            check_response(backups.delete_backup_target(request).await, || {
                format!("target {name} was not deleted")
            })?;
            Ok(report(&format!("deleted {name}"))?)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn temporary_key_is_rejected() {
        let account = |session_token| Account {
            endpoint: String::new(),
            region: String::new(),
            access_key: "key".to_owned(),
            secret_key: "secret".to_owned(),
            session_token,
        };
        assert!(require_permanent_key(account(None)).is_ok());
        let error = require_permanent_key(account(Some("token".to_owned()))).unwrap_err();
        assert!(error.is::<Misuse>());
    }
}
