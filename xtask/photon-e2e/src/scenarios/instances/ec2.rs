//! Manages instances with unmodified EC2 clients: boto3 and the AWS CLI.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use anyhow::{Result, ensure};

use super::{Run, guest::GuestFiles, leaks::ensure_no_resources, print_note, single_node::SingleNode};
use crate::{
    cloud::Layout,
    isolated::Isolated,
    s3::Key,
    scenarios::{
        objects::{CLIENTS, venv},
        suites::run_in_dir,
    },
    wait::wait_for,
};

const SCRIPT: &str = include_str!("ec2.py");
const IMAGE: &str = "small";
/// A deleted key stays valid for a few seconds, and an image's data is removed after its record.
const DELETION_TIMEOUT: Duration = Duration::from_secs(30);

pub(in crate::scenarios) async fn boto3_and_awscli_run_instances(run: Run) -> Result<()> {
    let venv = venv(&CLIENTS)?;
    let disk = GuestFiles::build(run.dir.join("guest"))?.build_disk()?;
    Isolated::start(move || run_clients(run.dir, venv, disk)).outcome().await
}

async fn run_clients(dir: PathBuf, venv: PathBuf, disk: PathBuf) -> Result<()> {
    let node = SingleNode::start(&dir, Layout::default()).await?;
    let cloud = &node.cloud;
    cloud.photon(&["image", "import", &disk.display().to_string(), "--name", IMAGE])?;
    cloud.photon(&["net", "create", "office", "--subnet", "10.0.1.0/24"])?;
    let client = Client { endpoint: cloud.ec2_endpoint(), key: Key::create(cloud)?, venv, dir };
    fs::write(client.dir.join("ec2.py"), SCRIPT)?;
    print_note(client.script("work")?.trim());
    client.check_aws_cli()?;
    client.script("clear")?;

    let api = node.api()?;
    let is_clear = async || ensure_no_resources(cloud, &api).await.ok();
    let result = wait_for("nothing to be left", DELETION_TIMEOUT, is_clear).await;
    if result.is_err() {
        ensure_no_resources(cloud, &api).await?;
    }
    cloud.photon(&["storage", "key", "delete", &client.key.access_key])?;
    let is_refused = async || {
        let error = format!("{:#}", client.aws("describe-instances").err()?);
        error.contains("AuthFailure").then_some(())
    };
    wait_for("the deleted key to be refused", DELETION_TIMEOUT, is_refused).await
}

/// Runs EC2 clients with an access key.
struct Client {
    endpoint: String,
    key: Key,
    venv: PathBuf,
    dir: PathBuf,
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
            // Stop the clients from looking for other credentials.
            ("AWS_EC2_METADATA_DISABLED", "true"),
        ]);
        run_in_dir(&self.dir, &mut command)
    }

    /// Calls a function of the script.
    fn script(&self, task: &str) -> Result<String> {
        self.run(&self.venv.join("bin/python"), &["ec2.py", task])
    }

    /// Runs `aws ec2` and returns its trimmed output.
    fn aws(&self, args: &str) -> Result<String> {
        let args: Vec<_> = ["--output", "text", "ec2"].into_iter().chain(args.split(' ')).collect();
        self.run(&self.venv.join("bin/aws"), &args).map(|output| output.trim().to_owned())
    }

    /// Launches, tags and terminates an instance with the AWS CLI.
    fn check_aws_cli(&self) -> Result<()> {
        let run = "run-instances --image-id small --instance-type photon.1x128 --count 1 --query Instances[0].InstanceId";
        let id = self.aws(run)?;
        self.aws(&format!("wait instance-exists --instance-ids {id}"))?;
        self.aws(&format!("create-tags --resources {id} --tags Key=team,Value=shop"))?;
        let describe = "describe-instances --filters Name=tag:team,Values=shop --query Reservations[].Instances[].InstanceId";
        let tagged_ids = self.aws(describe)?;
        ensure!(tagged_ids == id, "{id} is tagged, but the filter returned {tagged_ids:?}");
        let query = "--query TerminatingInstances[0].CurrentState.Name";
        let state = self.aws(&format!("terminate-instances --instance-ids {id} {query}"))?;
        ensure!(state == "shutting-down", "{id} was terminated, but its state is {state}");
        self.aws(&format!("wait instance-terminated --instance-ids {id}")).map(drop)
    }
}
