//! Instances by EC2's clients, unchanged: boto3, and AWS's command line.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use anyhow::{Result, ensure};

use super::{Run, guest::Files, leaks::ensure_nothing_is_known, say, single_node::SingleNode};
use crate::{
    cloud::Layout,
    isolated::Isolated,
    s3::Key,
    scenarios::{
        objects::{CLIENTS, venv},
        suites::done,
    },
    wait::wait_for,
};

const SCRIPT: &str = include_str!("ec2.py");
const IMAGE: &str = "small";
/// A key that was deleted counts for some seconds, and data of an image goes after its record.
const GONE_WITHIN: Duration = Duration::from_secs(30);

/// From an access key to the end of the last instance.
pub(in crate::scenarios) async fn boto3_and_awscli_run_instances(run: Run) -> Result<()> {
    let (venv, disk) = (venv(&CLIENTS)?, Files::make(run.folder.join("guest"))?.disk()?);
    Isolated::start(move || work(run.folder, venv, disk)).outcome().await
}

async fn work(folder: PathBuf, venv: PathBuf, disk: PathBuf) -> Result<()> {
    let alone = SingleNode::start(&folder, Layout::default()).await?;
    let cloud = &alone.cloud;
    cloud.photon(&["image", "import", &disk.display().to_string(), "--name", IMAGE])?;
    cloud.photon(&["net", "create", "office", "--subnet", "10.0.1.0/24"])?;
    let client = Client { endpoint: cloud.ec2_endpoint(), key: Key::create(cloud)?, venv, folder };
    fs::write(client.folder.join("ec2.py"), SCRIPT)?;
    say(client.script("work")?.trim());
    client.by_command_line()?;
    client.script("clear")?;

    let api = alone.api()?;
    let is_clear = async || ensure_nothing_is_known(cloud, &api).await.ok();
    let cleared = wait_for("nothing to be left", GONE_WITHIN, is_clear).await;
    if cleared.is_err() {
        ensure_nothing_is_known(cloud, &api).await?;
    }
    cloud.photon(&["storage", "key", "delete", &client.key.access_key])?;
    let is_refused = async || {
        let refused = format!("{:#}", client.aws("describe-instances").err()?);
        refused.contains("AuthFailure").then_some(())
    };
    wait_for("the deleted key to be refused", GONE_WITHIN, is_refused).await
}

/// Somebody who has an access key.
struct Client {
    endpoint: String,
    key: Key,
    venv: PathBuf,
    folder: PathBuf,
}

impl Client {
    fn run(&self, program: &Path, arguments: &[&str]) -> Result<String> {
        let Key { region, access_key, secret_key, .. } = &self.key;
        let mut command = Command::new(program);
        command.args(arguments).envs([
            ("AWS_ENDPOINT_URL", self.endpoint.as_str()),
            ("AWS_DEFAULT_REGION", region.as_str()),
            ("AWS_ACCESS_KEY_ID", access_key.as_str()),
            ("AWS_SECRET_ACCESS_KEY", secret_key.as_str()),
            // Nobody is to look for another key.
            ("AWS_EC2_METADATA_DISABLED", "true"),
        ]);
        done(&self.folder, &mut command)
    }

    /// Calls a function of the script.
    fn script(&self, task: &str) -> Result<String> {
        self.run(&self.venv.join("bin/python"), &["ec2.py", task])
    }

    /// What `aws ec2` prints.
    fn aws(&self, words: &str) -> Result<String> {
        let words: Vec<_> = ["--output", "text", "ec2"].into_iter().chain(words.split(' ')).collect();
        self.run(&self.venv.join("bin/aws"), &words).map(|printed| printed.trim().to_owned())
    }

    /// The same once more, as people type it.
    fn by_command_line(&self) -> Result<()> {
        let run = "run-instances --image-id small --instance-type photon.1x128 --count 1 --query Instances[0].InstanceId";
        let id = self.aws(run)?;
        self.aws(&format!("wait instance-exists --instance-ids {id}"))?;
        self.aws(&format!("create-tags --resources {id} --tags Key=team,Value=shop"))?;
        let found = "describe-instances --filters Name=tag:team,Values=shop --query Reservations[].Instances[].InstanceId";
        let found = self.aws(found)?;
        ensure!(found == id, "{id} is tagged, and the command line finds {found:?}");
        let state = "--query TerminatingInstances[0].CurrentState.Name";
        let state = self.aws(&format!("terminate-instances --instance-ids {id} {state}"))?;
        ensure!(state == "shutting-down", "{id} was terminated, and is {state}");
        self.aws(&format!("wait instance-terminated --instance-ids {id}")).map(drop)
    }
}
