//! Object storage scenarios with unmodified S3 clients and crashing servers.

mod applications;
mod delta;
mod generated;
mod import;
mod javascript;
mod lists;
mod node_loss;
mod object_store;
mod projects;
mod quotas;
mod races;
mod reclamation;
mod refusals;
mod transfers;

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};

pub(super) use self::{
    applications::{
        applications_work_with_scoped_keys_acls_and_proxies, browsers_mc_and_s3cmd_work_after_an_import,
        clients_of_minio_work_unchanged, import_keeps_protection_and_replaces_lost_data,
        newer_objects_are_recovered_after_a_restore,
        no_event_is_lost_when_the_receiver_or_the_server_is_killed,
        objects_are_restored_after_losing_all_disks, one_bucket_is_restored_with_every_kind_of_object,
        replication_protects_the_target, replication_to_minio_converges_after_kills,
        restic_repository_survives_its_append_only_key,
        webhooks_stay_within_the_network_limits_of_their_project,
    },
    delta::concurrent_delta_lake_commits_are_not_lost,
    import::{bucket_import_resumes_after_interruption, import_of_a_large_bucket_resumes_after_interruption},
    javascript::aws_sdk_for_javascript_operations_work,
    lists::{
        bucket_of_a_hundred_thousand_keys_is_listed, bucket_of_a_million_keys_is_listed_in_milliseconds,
    },
    node_loss::{requests_stay_fast_when_two_of_eight_nodes_die, storage_survives_losing_two_of_eight_nodes},
    object_store::object_store_crate_tests_pass,
    projects::storage_projects_are_isolated,
    quotas::quota_is_exact_across_two_processes,
    races::{conditional_write_race_has_one_winner, thousand_conditional_write_races_have_one_winner_each},
    reclamation::{overwritten_data_is_reclaimed, overwritten_data_is_reclaimed_2_gib},
    refusals::{invalid_uploads_are_rejected_and_leave_nothing, stalled_upload_times_out_after_a_minute},
    transfers::{
        many_uploads_and_downloads_take_little_memory, uploads_and_downloads_of_256_mib_take_little_memory,
    },
};
pub(super) use super::openstack::venv;
use super::{
    Run, print_note,
    suites::{cached_dir, run_in_dir},
};
use crate::{
    cloud::{Backend, Cloud, Layout},
    process::Process,
    s3::{Key, S3Request},
    wait::{Timeout, wait_for},
};

/// The pip packages of the AWS clients.
pub(super) const CLIENTS: [&str; 2] = ["boto3==1.45.6", "awscli==1.46.3"];
/// The boto3 test scripts, which import each other.
const SCRIPTS: [(&str, &str); 4] = [
    ("client.py", include_str!("objects/client.py")),
    ("forms.py", include_str!("objects/forms.py")),
    ("guards.py", include_str!("objects/guards.py")),
    ("policies.py", include_str!("objects/policies.py")),
];
const TOOLS: &str = include_str!("objects/tools.sh");
/// The log file of the background client.
const CLIENT_LOG: &str = "client.log";
const CLIENT_EXIT_TIMEOUT: Duration = Duration::from_secs(60);
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);

/// A cloud with LightningSTOR, the AWS clients and an access key.
struct S3Fixture {
    cloud: Cloud,
    venv: PathBuf,
    key: Key,
    dir: PathBuf,
}

impl S3Fixture {
    async fn start(dir: &Path, backend: Backend) -> Result<Self> {
        let objects_config = "\n[lifecycle]\ninterval_s = 1\n";
        Self::with_layout(
            dir,
            Layout { backend, dns: false, objects: 1, objects_config, ..Layout::default() },
        )
        .await
    }

    async fn with_layout(dir: &Path, layout: Layout) -> Result<Self> {
        let venv = venv(&CLIENTS)?;
        let cloud = Cloud::start(dir, layout).await?;
        let key = Key::create(&cloud)?;
        ensure!(key.endpoint == cloud.s3_endpoint(), "the key is for {}", key.endpoint);
        for (name, text) in SCRIPTS {
            fs::write(dir.join(name), text)?;
        }
        Ok(Self { cloud, venv, key, dir: dir.to_owned() })
    }

    /// Returns the `env` arguments that run a program with the access key.
    fn env_args(&self, program: &Path, arguments: &[&str]) -> Vec<String> {
        let Key { endpoint, region, access_key, secret_key } = &self.key;
        let mut args = vec![
            format!("AWS_ENDPOINT_URL={endpoint}"),
            format!("AWS_DEFAULT_REGION={region}"),
            format!("AWS_ACCESS_KEY_ID={access_key}"),
            format!("AWS_SECRET_ACCESS_KEY={secret_key}"),
            // Stop the clients from looking for other credentials.
            "AWS_EC2_METADATA_DISABLED=true".to_owned(),
            program.display().to_string(),
        ];
        args.extend(arguments.iter().map(|&argument| argument.to_owned()));
        args
    }

    /// Runs a program with the access key in the cloud's directory, and returns its stdout.
    fn run(&self, program: &Path, arguments: &[&str]) -> Result<String> {
        run_in_dir(&self.dir, Command::new("env").args(self.env_args(program, arguments)))
    }

    fn aws(&self, arguments: &[&str]) -> Result<String> {
        self.run(&self.venv.join("bin/aws"), arguments)
    }

    fn client_args(&self, task: &str) -> Vec<String> {
        let script = self.dir.join("client.py").display().to_string();
        self.env_args(&self.venv.join("bin/python"), &[&script, task])
    }

    fn run_client(&self, task: &str) -> Result<String> {
        run_in_dir(&self.dir, Command::new("env").args(self.client_args(task)))
    }

    /// Starts a background client that writes until [`stop_client`] is called.
    fn start_client(&self, task: &str) -> Result<Process> {
        let args = self.client_args(task);
        let args: Vec<&str> = args.iter().map(String::as_str).collect();
        Process::start("env", &args, &self.dir.join(CLIENT_LOG))
    }

    /// Calls the function that a script is named after.
    fn script(&self, name: &str) -> Result<String> {
        let call = format!("import boto3, {name}; {name}.{name}(boto3.client('s3'))");
        self.run(&self.venv.join("bin/python"), &["-c", &call])
    }
}

/// Starts a cloud with LightningSTOR added to `layout`, and creates an access key and a bucket.
async fn with_bucket(dir: &Path, bucket: &str, layout: Layout) -> Result<(Cloud, Key)> {
    let cloud = Cloud::start(dir, Layout { dns: false, objects: 1, ..layout }).await?;
    let key = Key::create(&cloud)?;
    key.send_once(key.connect().await?, &S3Request::new("PUT", bucket)).await?.expect_status(200)?;
    Ok((cloud, key))
}

/// Covers buckets, objects of all sizes, conditional requests, listings and deletions.
pub(super) async fn boto3_operations_work_on_embedded_store(run: Run) -> Result<()> {
    run_boto3_operations(run, Backend::Embedded).await
}

pub(super) async fn boto3_operations_work_on_flaredb(run: Run) -> Result<()> {
    run_boto3_operations(run, Backend::Flaredb).await
}

async fn run_boto3_operations(run: Run, backend: Backend) -> Result<()> {
    let fixture = S3Fixture::start(&run.dir, backend).await?;
    print_note(fixture.run_client("work")?.trim());
    let listing = fixture.cloud.photon(&["storage", "key", "list"])?;
    ensure!(
        listing.contains(&fixture.key.access_key) && !listing.contains(&fixture.key.secret_key),
        "{listing}"
    );
    fixture.cloud.photon(&["storage", "key", "delete", &fixture.key.access_key])?;
    wait_for("the deleted key to be refused", WRITE_TIMEOUT, async || {
        let error = format!("{:#}", fixture.run_client("work").err()?);
        error.contains("InvalidAccessKeyId").then_some(())
    })
    .await
}

/// A bucket policy grants access to others and denies it to the owner, exactly as written.
pub(super) async fn bucket_policies_control_access(run: Run) -> Result<()> {
    S3Fixture::start(&run.dir, Backend::Embedded).await?.script("policies").map(drop)
}

/// Browser uploads with presigned POST forms.
pub(super) async fn post_uploads_enforce_their_policies(run: Run) -> Result<()> {
    S3Fixture::start(&run.dir, Backend::Embedded).await?.script("forms").map(drop)
}

pub(super) async fn virtual_hosted_style_addressing_works(run: Run) -> Result<()> {
    let mut fixture = S3Fixture::start(&run.dir, Backend::Embedded).await?;
    let server = 0;
    let config = run.dir.join("config/lightningstor.toml");
    let text = fs::read_to_string(&config)?.replace("[s3]\n", "[s3]\ndomains = [\"s3.photon.test\"]\n");
    fs::write(&config, text)?;
    fixture.cloud.kill_9(server)?;
    fixture.cloud.restart(server).await?;
    fixture.key = Key::create(&fixture.cloud)?;
    ensure!(fixture.key.endpoint.starts_with("http://s3.photon.test:"), "{:?}", fixture.key);
    fixture.run_client("hosts").map(drop)
}

/// Uploads and downloads a directory with each common S3 tool.
pub(super) async fn s3_tools_round_trip_data(run: Run) -> Result<()> {
    for tool in ["s3cmd", "rclone", "restic", "s3fs"] {
        run_in_dir(&run.dir, Command::new(tool).arg("--help"))?;
    }
    let fixture = S3Fixture::start(&run.dir, Backend::Embedded).await?;
    fs::write(run.dir.join("tools.sh"), TOOLS)?;
    let aws = fixture.venv.join("bin/aws").display().to_string();
    print_note(fixture.run(Path::new("bash"), &["tools.sh", &aws])?.trim());
    Ok(())
}

/// Repeatedly kills the server and its database while objects of all sizes are written.
pub(super) async fn acknowledged_objects_survive_kills(run: Run) -> Result<()> {
    kill_under_load(run, 1, 3).await
}

/// Uses three storage nodes, and kills each process twenty times.
pub(super) async fn acknowledged_objects_survive_twenty_kills(run: Run) -> Result<()> {
    kill_under_load(run, 3, 20).await
}

async fn kill_under_load(run: Run, nodes: usize, kills: usize) -> Result<()> {
    let layout = Layout { backend: Backend::Flaredb, dns: false, objects: nodes, ..Layout::default() };
    let mut fixture = S3Fixture::with_layout(&run.dir, layout).await?;
    let mut client = fixture.start_client("write")?;
    let processes = fixture.cloud.processes().count();
    for victim in (0..kills).flat_map(|_| 0..processes) {
        wait_for_writes(&run.dir, 50, &client).await?;
        fixture.cloud.kill_9(victim)?;
        fixture.cloud.restart(victim).await?;
    }
    wait_for_writes(&run.dir, 50, &client).await?;
    stop_client(&run.dir, &mut client).await?;
    let summary = fixture.run_client("verify")?;
    print_note(&format!("each of {processes} processes was killed {kills} times; {}", summary.trim()));
    Ok(())
}

/// Waits until the background client has had `count` more objects acknowledged.
async fn wait_for_writes(dir: &Path, count: usize, client: &Process) -> Result<()> {
    let ack_log = dir.join("acknowledged");
    let before = count_lines(&ack_log);
    let has_progressed = async || (count_lines(&ack_log) > before + count).then_some(());
    wait_for("objects to be written", WRITE_TIMEOUT, has_progressed).await.with_context(|| client.log_tail())
}

fn count_lines(file: &Path) -> usize {
    fs::read_to_string(file).map_or(0, |text| text.lines().count())
}

/// Stops the background client and waits for it to exit.
async fn stop_client(dir: &Path, client: &mut Process) -> Result<()> {
    fs::write(dir.join("enough"), "")?;
    let timeout = Timeout::new("the client to exit", CLIENT_EXIT_TIMEOUT);
    while client.ended()?.is_none() {
        timeout.tick().await.with_context(|| client.log_tail())?;
    }
    Ok(())
}
