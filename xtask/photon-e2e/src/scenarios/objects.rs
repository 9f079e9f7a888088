//! Object storage as its users have it: by an unchanged client of S3's, and with a server that dies.

mod applications;
mod delta;
mod generated;
mod import;
mod lists;
mod machines;
mod node;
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
        applications_work_with_scoped_keys_acls_and_proxies, replication_to_minio_converges_after_kills,
    },
    delta::no_commit_to_a_table_of_delta_lake_is_lost,
    import::buckets_are_imported_and_go_on_after_an_interruption,
    lists::{
        bucket_of_a_hundred_thousand_keys_is_listed, bucket_of_a_million_keys_is_listed_in_milliseconds,
    },
    machines::{requests_stay_quick_when_two_of_eight_machines_die, two_of_eight_machines_die_for_good},
    node::aws_sdk_for_javascript_does_its_daily_work,
    object_store::tests_of_object_store_pass,
    projects::projects_know_nothing_of_each_other,
    quotas::two_processes_use_up_one_quota_and_no_more,
    races::{of_64_writers_of_one_key_one_wins, of_64_writers_of_one_key_one_wins_a_thousand_times},
    reclamation::{room_of_ten_times_2_gib_comes_back, room_of_what_was_replaced_comes_back},
    refusals::{silent_client_is_given_up_after_a_minute, what_cannot_be_done_is_refused_and_leaves_nothing},
    transfers::{
        many_uploads_and_downloads_take_little_memory, uploads_and_downloads_of_256_mib_take_little_memory,
    },
};
pub(super) use super::openstack::venv;
use super::{
    Run, say,
    suites::{done, kept},
};
use crate::{
    cloud::{Backend, Cloud, Layout},
    process::Process,
    s3::{Asked, Key},
    wait::{Timeout, wait_for},
};

/// What pip installs.
pub(super) const CLIENTS: [&str; 2] = ["boto3==1.45.6", "awscli==1.46.3"];
/// Scripts that use boto3, and each other.
const SCRIPTS: [(&str, &str); 4] = [
    ("client.py", include_str!("objects/client.py")),
    ("forms.py", include_str!("objects/forms.py")),
    ("guards.py", include_str!("objects/guards.py")),
    ("policies.py", include_str!("objects/policies.py")),
];
const TOOLS: &str = include_str!("objects/tools.sh");
/// What a client says that runs beside the scenario.
const CLIENT_LOG: &str = "client.log";
/// How long the client may go on after it was told to end.
const END_AT_MOST: Duration = Duration::from_secs(60);
const WRITTEN_AT_MOST: Duration = Duration::from_secs(30);

/// A cloud with LightningSTOR, and a client with a key for it.
struct Bench {
    cloud: Cloud,
    venv: PathBuf,
    key: Key,
    folder: PathBuf,
}

impl Bench {
    async fn start(folder: &Path, backend: Backend) -> Result<Self> {
        let objects_config = "\n[lifecycle]\ninterval_s = 1\n";
        Self::with(folder, Layout { backend, dns: false, objects: 1, objects_config, ..Layout::default() })
            .await
    }

    async fn with(folder: &Path, layout: Layout) -> Result<Self> {
        let venv = venv(&CLIENTS)?;
        let cloud = Cloud::start(folder, layout).await?;
        let key = Key::create(&cloud)?;
        ensure!(key.endpoint == cloud.s3_endpoint(), "the key is for {}", key.endpoint);
        for (name, text) in SCRIPTS {
            fs::write(folder.join(name), text)?;
        }
        Ok(Self { cloud, venv, key, folder: folder.to_owned() })
    }

    /// What `env` gets to run a program with the key.
    fn words(&self, program: &Path, arguments: &[&str]) -> Vec<String> {
        let Key { endpoint, region, access_key, secret_key } = &self.key;
        let mut words = vec![
            format!("AWS_ENDPOINT_URL={endpoint}"),
            format!("AWS_DEFAULT_REGION={region}"),
            format!("AWS_ACCESS_KEY_ID={access_key}"),
            format!("AWS_SECRET_ACCESS_KEY={secret_key}"),
            // Nobody is to look for another key.
            "AWS_EC2_METADATA_DISABLED=true".to_owned(),
            program.display().to_string(),
        ];
        words.extend(arguments.iter().map(|&argument| argument.to_owned()));
        words
    }

    /// Runs a program with the key in the cloud's folder; returns what it printed.
    fn run(&self, program: &Path, arguments: &[&str]) -> Result<String> {
        done(&self.folder, Command::new("env").args(self.words(program, arguments)))
    }

    fn aws(&self, arguments: &[&str]) -> Result<String> {
        self.run(&self.venv.join("bin/aws"), arguments)
    }

    fn client_words(&self, task: &str) -> Vec<String> {
        let script = self.folder.join("client.py").display().to_string();
        self.words(&self.venv.join("bin/python"), &[&script, task])
    }

    fn client(&self, task: &str) -> Result<String> {
        done(&self.folder, Command::new("env").args(self.client_words(task)))
    }

    /// Starts a client that writes until it is told to [`end`].
    fn start_client(&self, task: &str) -> Result<Process> {
        let words = self.client_words(task);
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        Process::start("env", &words, &self.folder.join(CLIENT_LOG))
    }

    /// Calls the function that a script is named after.
    fn script(&self, name: &str) -> Result<String> {
        let call = format!("import boto3, {name}; {name}.{name}(boto3.client('s3'))");
        self.run(&self.venv.join("bin/python"), &["-c", &call])
    }
}

/// A cloud like this one with LightningSTOR, a key for it, and a new bucket.
async fn with_bucket(folder: &Path, bucket: &str, layout: Layout) -> Result<(Cloud, Key)> {
    let cloud = Cloud::start(folder, Layout { dns: false, objects: 1, ..layout }).await?;
    let key = Key::create(&cloud)?;
    key.ask(key.connect().await?, &Asked::new("PUT", bucket)).await?.must_be(200)?;
    Ok((cloud, key))
}

/// Buckets, objects of all sizes, conditions, lists and deletions, with the records in LightningSTOR's own process.
pub(super) async fn boto3_does_its_daily_work(run: Run) -> Result<()> {
    daily_work(run, Backend::Embedded).await
}

/// The same over a database.
pub(super) async fn boto3_does_its_daily_work_over_flaredb(run: Run) -> Result<()> {
    daily_work(run, Backend::Flaredb).await
}

async fn daily_work(run: Run, backend: Backend) -> Result<()> {
    let bench = Bench::start(&run.folder, backend).await?;
    say(bench.client("work")?.trim());
    let shown = bench.cloud.photon(&["storage", "key", "list"])?;
    ensure!(shown.contains(&bench.key.access_key) && !shown.contains(&bench.key.secret_key), "{shown}");
    bench.cloud.photon(&["storage", "key", "delete", &bench.key.access_key])?;
    wait_for("the deleted key to be refused", WRITTEN_AT_MOST, async || {
        let refused = format!("{:#}", bench.client("work").err()?);
        refused.contains("InvalidAccessKeyId").then_some(())
    })
    .await
}

/// A bucket is opened to others, closed to its owners, and both only as far as its policy says.
pub(super) async fn bucket_policies_decide_who_gets_in(run: Run) -> Result<()> {
    Bench::start(&run.folder, Backend::Embedded).await?.script("policies").map(drop)
}

/// Browsers upload files with what somebody has signed for them.
pub(super) async fn forms_of_web_pages_upload_as_their_policies_say(run: Run) -> Result<()> {
    Bench::start(&run.folder, Backend::Embedded).await?.script("forms").map(drop)
}

/// With a domain, buckets are addressed as AWS's are.
pub(super) async fn buckets_are_hosts_under_a_domain(run: Run) -> Result<()> {
    let mut bench = Bench::start(&run.folder, Backend::Embedded).await?;
    let server = 0;
    let config = run.folder.join("config/lightningstor.toml");
    let text = fs::read_to_string(&config)?.replace("[s3]\n", "[s3]\ndomains = [\"s3.photon.test\"]\n");
    fs::write(&config, text)?;
    bench.cloud.kill_9(server)?;
    bench.cloud.restart(server).await?;
    bench.key = Key::create(&bench.cloud)?;
    ensure!(bench.key.endpoint.starts_with("http://s3.photon.test:"), "{:?}", bench.key);
    bench.client("hosts").map(drop)
}

/// A folder goes into object storage and comes back by each tool that people use for it.
pub(super) async fn tools_for_s3_get_back_what_they_store(run: Run) -> Result<()> {
    for tool in ["s3cmd", "rclone", "restic", "s3fs"] {
        done(&run.folder, Command::new(tool).arg("--help"))?;
    }
    let bench = Bench::start(&run.folder, Backend::Embedded).await?;
    fs::write(run.folder.join("tools.sh"), TOOLS)?;
    let aws = bench.venv.join("bin/aws").display().to_string();
    say(bench.run(Path::new("bash"), &["tools.sh", &aws])?.trim());
    Ok(())
}

/// The server and its database die again and again while objects of all sizes are written.
pub(super) async fn acknowledged_objects_survive_kills(run: Run) -> Result<()> {
    survive(run, 1, 3).await
}

/// The same on three machines, twenty times for each process.
pub(super) async fn acknowledged_objects_survive_twenty_kills(run: Run) -> Result<()> {
    survive(run, 3, 20).await
}

async fn survive(run: Run, machines: usize, kills: usize) -> Result<()> {
    let layout = Layout { backend: Backend::Flaredb, dns: false, objects: machines, ..Layout::default() };
    let mut bench = Bench::with(&run.folder, layout).await?;
    let mut client = bench.start_client("write")?;
    let processes = bench.cloud.processes().count();
    for victim in (0..kills).flat_map(|_| 0..processes) {
        written(&run.folder, 50, &client).await?;
        bench.cloud.kill_9(victim)?;
        bench.cloud.restart(victim).await?;
    }
    written(&run.folder, 50, &client).await?;
    end(&run.folder, &mut client).await?;
    let verified = bench.client("verify")?;
    say(&format!("each of {processes} processes was killed {kills} times; {}", verified.trim()));
    Ok(())
}

/// Waits until so many more objects are acknowledged to a client that writes.
async fn written(folder: &Path, more: usize, client: &Process) -> Result<()> {
    let acknowledged = folder.join("acknowledged");
    let before = lines(&acknowledged);
    let are_there = async || (lines(&acknowledged) > before + more).then_some(());
    wait_for("objects to be written", WRITTEN_AT_MOST, are_there).await.with_context(|| client.last_words())
}

/// How many objects were acknowledged.
fn lines(file: &Path) -> usize {
    fs::read_to_string(file).map_or(0, |text| text.lines().count())
}

/// Has a client that writes come to its end.
async fn end(folder: &Path, client: &mut Process) -> Result<()> {
    fs::write(folder.join("enough"), "")?;
    let patience = Timeout::new("the client to end", END_AT_MOST);
    while client.ended()?.is_none() {
        patience.look_again().await.with_context(|| client.last_words())?;
    }
    Ok(())
}
