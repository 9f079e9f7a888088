//! Calls the program in an application's guest, through the guest agent. Secrets travel only as standard input.

use std::{cell::Cell, time::Duration};

use anyhow::{Context as _, Result, anyhow, bail};
use photon_client::connect::PlasmaVmc;
use photon_runtime::{
    advice::Reason,
    output::{printable, remark},
};
use plasmavmc_proto::v1::{Instance, RunProgramRequest, RunProgramResponse};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};
use tonic::Code;
use uuid::Uuid;

use super::bundle;
use crate::{cloud::Cloud, json::Json as _};

const PROGRAM: [(&str, &str); 7] = [
    ("__main__.py", include_str!("../../guest/__main__.py")),
    ("common.py", include_str!("../../guest/common.py")),
    ("engine.py", include_str!("../../guest/engine.py")),
    ("files.py", include_str!("../../guest/files.py")),
    ("jobs.py", include_str!("../../guest/jobs.py")),
    ("system.py", include_str!("../../guest/system.py")),
    ("versions.py", include_str!("../../guest/versions.py")),
];
/// The copy of the program that the last deployment has left.
const INSTALLED: &str = "/srv/photon/program";
const UPLOAD: &str = "/srv/photon/upload";
/// Runs a program with its arguments, or exits with [`ABSENT`].
const RUN: &str = r#"
if test -e "$1/__main__.py"; then exec python3 -B "$@"; fi
if grep -qs photon-app /etc/fstab && ! mountpoint -q /srv/photon; then
    echo "the application's volume is not mounted" >&2
    exit 1
fi
exit 97"#;
const ABSENT: i32 = 97;
const PART_BYTES: usize = 4 << 20;
const CALL_TIMEOUT_S: u32 = 120;
/// How long a first boot may take to install the agent.
pub(super) const BOOT_TIME_MAX: Duration = Duration::from_mins(15);
/// How long a guest may be out of reach during a deployment, as in a live move.
const OUTAGE_MAX: Duration = Duration::from_mins(2);
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// What a guest reports about its application.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Status {
    /// The bytes in use on the volume.
    pub used_bytes: u64,
    /// The bytes that a service can still write.
    pub free_bytes: u64,
    /// Whether the guest installs security updates.
    pub gets_updates: bool,
    /// Whether an update needs a restart.
    pub needs_restart: bool,
    /// Of the version's first checks: `passed`, `failed`, or empty until they are complete.
    pub outcome: String,
    /// The containers.
    pub services: Vec<Service>,
    /// Why the containers are unknown, or empty.
    pub docker_error: String,
    pub(super) is_set_up: bool,
    /// The values of the version's keys. Absent before the first switch.
    pub(super) values: Option<Value>,
    pub(super) undo_snapshot: String,
}

/// A container of a service.
#[derive(Debug, Clone, Deserialize, Serialize)]
#[non_exhaustive]
pub struct Service {
    /// The name in the compose file.
    pub name: String,
    /// Such as `healthy`, `running`, `finished` or `exited with 1`.
    pub state: String,
}

/// The guest of an application.
#[derive(Debug)]
pub struct Guest {
    client: PlasmaVmc,
    project: String,
    pub(super) id: String,
    pub(super) name: String,
    /// Identifies this command's jobs.
    deployment: String,
    job_count: Cell<u32>,
}

impl Guest {
    /// Nothing is sent yet.
    pub fn new(client: PlasmaVmc, instance: &Instance) -> Self {
        Self::with(client, &instance.project_id, &instance.id, &instance.name)
    }

    pub(super) fn of_row(cloud: &Cloud, row: &Value) -> Result<Self> {
        Ok(Self::with(cloud.compute()?, &cloud.project.id, row["id"].text(), row["name"].text()))
    }

    fn with(client: PlasmaVmc, project: &str, id: &str, name: &str) -> Self {
        Self {
            client,
            project: project.to_owned(),
            id: id.to_owned(),
            name: name.to_owned(),
            deployment: Uuid::new_v4().simple().to_string(),
            job_count: Cell::new(0),
        }
    }

    pub(super) fn deployment(&self) -> &str {
        &self.deployment
    }

    /// Returns the status with the services, or `None` before the first deployment.
    pub async fn services(&self) -> Result<Option<Status>> {
        let answer = self.command(INSTALLED, &["services"], Vec::new(), Duration::ZERO).await?;
        Ok(answer.map(serde_json::from_value).transpose()?)
    }

    /// Lets a key run Compose for a short time, and returns the guest's host keys.
    pub async fn authorize(&self, public_key: &str) -> Result<Vec<String>> {
        let answer = self.command(INSTALLED, &["authorize"], public_key.into(), Duration::ZERO).await?;
        let answer = answer.context("the application has not been deployed yet")?;
        Ok(answer["host_keys"].texts().into_iter().map(str::to_owned).collect())
    }

    pub(super) async fn status(&self, patience: Duration) -> Result<Option<Status>> {
        let answer = self.command(INSTALLED, &["status"], Vec::new(), patience).await?;
        Ok(answer.map(serde_json::from_value).transpose()?)
    }

    /// Installs this release's program. Its first job ends those of an earlier deployment.
    pub(super) async fn take_over(&self, patience: Duration) -> Result<()> {
        let archive = bundle::archive(PROGRAM.iter().map(|(name, text)| (*name, text.as_bytes(), false)))?;
        let script = r#"mkdir -p "$1" && tar -xmC "$1""#;
        let result = self.run(script, &[&self.program()], archive, patience).await;
        output(result.with_context(|| {
            format!("the guest's agent does not answer; its log may say why: photon vm logs {}", self.name)
        })?)?;
        self.job_count.set(0);
        Ok(())
    }

    pub(super) async fn set_up(&self, arguments: &Value, patience: Duration) -> Result<Status> {
        self.take_over(patience).await?;
        Ok(serde_json::from_value(self.job("set-up", arguments).await.context("the guest was not set up")?)?)
    }

    pub(super) async fn upload(&self, archive: &[u8]) -> Result<()> {
        let script = r#"dd of="$1" seek="$2" oflag=seek_bytes bs=64K status=none"#;
        let path = format!("{UPLOAD}-{}", self.deployment);
        for (index, part) in archive.chunks(PART_BYTES).enumerate() {
            let offset = (index * PART_BYTES).to_string();
            output(self.run(script, &[&path, &offset], part.to_vec(), OUTAGE_MAX).await?)?;
        }
        Ok(())
    }

    /// Runs a job of the program, shows its progress, and returns its result.
    pub(super) async fn job(&self, name: &str, arguments: &Value) -> Result<Value> {
        let id = format!("{}-{}", self.deployment, self.job_count.replace(self.job_count.get() + 1));
        let mut seen_lines = 0;
        loop {
            let words = ["job", &id, name, &seen_lines.to_string()];
            let answer =
                self.command(&self.program(), &words, arguments.to_string().into(), OUTAGE_MAX).await?;
            let mut answer = answer.context("the guest has restarted meanwhile")?;
            for line in answer["progress"].texts() {
                remark(&printable(line));
                seen_lines += 1;
            }
            if let Some(message) = answer["error"].as_str() {
                bail!("{}", printable_lines(message));
            }
            if answer["is_done"] == true {
                return Ok(answer["result"].take());
            }
        }
    }

    /// Starts the services again after a failure that has left them stopped.
    pub(super) async fn resume(&self) {
        if let Err(error) = self.job("check", &json!({ "timeout_s": 0 })).await {
            remark(&format!("warning: the services start again by themselves within two minutes: {error:#}"));
        }
    }

    fn program(&self) -> String {
        format!("/run/photon-app/program-{}", self.deployment)
    }

    /// Returns `None` if the guest lacks the program.
    async fn command(
        &self,
        program: &str,
        words: &[&str],
        input: Vec<u8>,
        patience: Duration,
    ) -> Result<Option<Value>> {
        let response = self.run(RUN, &[&[program], words].concat(), input, patience).await?;
        if response.exit_code == ABSENT {
            return Ok(None);
        }
        Ok(Some(serde_json::from_slice(&output(response)?).context("the guest's answer cannot be read")?))
    }

    /// Runs a script, and repeats it while the guest is out of reach. All scripts here are safe to repeat.
    async fn run(
        &self,
        script: &str,
        arguments: &[&str],
        input: Vec<u8>,
        patience: Duration,
    ) -> Result<RunProgramResponse> {
        let request = RunProgramRequest {
            project: self.project.clone(),
            instance: self.id.clone(),
            words: ["sh", "-c", script, "sh"]
                .iter()
                .chain(arguments)
                .map(|word| (*word).to_owned())
                .collect(),
            input,
            timeout_s: CALL_TIMEOUT_S,
        };
        let deadline = Instant::now() + patience;
        let mut is_announced = false;
        loop {
            let time = Duration::from_secs(CALL_TIMEOUT_S.into());
            let call = self.client.request_with_extra_time(request.clone(), time);
            match self.client.consoles().run_program(call).await {
                Err(status) if may_pass(&status) && Instant::now() < deadline => {}
                result => return Ok(result?.into_inner()),
            }
            if !is_announced {
                remark(&format!("waiting for the agent of {}", self.name));
                is_announced = true;
            }
            sleep(RETRY_INTERVAL).await;
        }
    }
}

fn may_pass(status: &tonic::Status) -> bool {
    let codes = [Code::Unavailable, Code::Unknown, Code::DeadlineExceeded, Code::Cancelled];
    Reason::AgentNotResponding.explains(status) || codes.contains(&status.code())
}

fn output(response: RunProgramResponse) -> Result<Vec<u8>> {
    match response.exit_code {
        0 => Ok(response.output),
        _ => Err(anyhow!("{}", printable_lines(String::from_utf8_lossy(&response.error_output).trim()))),
    }
}

pub(super) fn printable_lines(text: &str) -> String {
    text.lines().map(printable).collect::<Vec<_>>().join("\n")
}
