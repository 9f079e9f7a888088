//! Deploys a version of an application: stage, stop, snapshot, switch and check.

use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use photon_client::{failure::NotApplied, translation::shell_quote};
use photon_runtime::output::remark;
use serde_json::{Value, json};

use super::{
    checks,
    guest::{BOOT_TIME_MAX, Guest, Status},
    snapshots::{self, Purpose},
};
use crate::{
    cloud::Cloud, content::Data, json::Json as _, kinds::app, plan::Plan, resource::Resource,
    wire::Service::PlasmaVmc,
};

/// The time for the checks of an unfinished deployment, which this one replaces.
const EARLIER_CHECK_TIMEOUT: Duration = Duration::from_secs(15);

struct Deployment<'a> {
    app: &'a Resource,
    plan: &'a Plan<'a>,
    guest: Guest,
    instance: Value,
    cloud: &'a Cloud,
}

pub(crate) async fn run(app: &Resource, plan: &Plan<'_>, timeout: Duration, cloud: &Cloud) -> Result<()> {
    let name = &app.id.name;
    let instance = cloud.call(PlasmaVmc, "GetInstance", json!({ "instance": name })).await?;
    let deployment = Deployment { app, plan, guest: Guest::of_row(cloud, &instance)?, instance, cloud };
    let unchanged = || format!("{} was not deployed, and stays as it was", app.id);

    let mut status = deployment.set_up().await.with_context(unchanged)?;
    let is_same = status.values.as_ref() == Some(&app.values);
    if status.values.is_some() && status.outcome.is_empty() {
        if is_same {
            return deployment.finish(timeout).await;
        }
        remark("checking the version of a deployment that has not ended");
        checks::verify(&deployment.guest, &deployment.instance, EARLIER_CHECK_TIMEOUT, cloud).await?;
        status = deployment.status().await?;
    }
    let has_passed = status.outcome == "passed";
    if has_passed && is_same && !plan.pulls {
        return deployment.finish(timeout).await;
    }
    if !deployment.stage().await.with_context(unchanged)? && has_passed {
        remark("its images have not changed");
        return Ok(());
    }
    let switch = deployment.switch(&status).await;
    switch.with_context(|| format!("the switch of {} has failed; another run continues here", app.id))?;
    deployment.finish(timeout).await
}

impl Deployment<'_> {
    async fn set_up(&self) -> Result<Status> {
        let volume = self.cloud.call(PlasmaVmc, "GetVolume", json!({ "volume": self.app.id.name })).await?;
        let hex_id = volume["id"].text().replace('-', "");
        let device = format!("/dev/disk/by-id/virtio-{}", hex_id.get(12..).unwrap_or_default());
        let registries = self.app.values["insecure-registry"].items();
        self.guest
            .set_up(&json!({ "device": device, "insecure_registries": registries }), BOOT_TIME_MAX)
            .await
    }

    async fn status(&self) -> Result<Status> {
        self.guest.status(BOOT_TIME_MAX).await?.context("the guest has lost its volume")
    }

    /// Returns whether the version differs from the running one.
    async fn stage(&self) -> Result<bool> {
        let Some(Data::Bundle(bundle)) = self.app.data.get("compose") else {
            bail!("the key compose is missing")
        };
        let secrets = |key: &str| match self.app.data.get(key) {
            Some(Data::Secrets(secrets)) => json!(secrets),
            _ => json!({}),
        };
        self.guest.upload(&bundle.archive()?).await.context("the files were not delivered")?;
        let version = json!({
            "id": self.guest.deployment(),
            "compose_file": bundle.compose_file,
            "values": self.app.values,
            "secrets": secrets("secret"),
        });
        let members = app::members(&self.app.id.name, &self.plan.file.resources);
        let ports: Vec<_> = members.iter().map(|(_, port)| port).collect();
        let arguments = json!({ "version": version, "logins": secrets("login"), "ports": ports });
        Ok(self.guest.job("stage", &arguments).await? == true)
    }

    /// The services stop before the snapshot, so it has every write of their version.
    async fn switch(&self, running: &Status) -> Result<()> {
        let Self { guest, cloud, .. } = self;
        let needs_snapshot = running.outcome == "passed";
        if needs_snapshot {
            snapshots::prune(guest, Purpose::Undo, &running.undo_snapshot, cloud).await?;
            snapshots::ensure_room(guest, cloud).await?;
        }
        let switch = async {
            if running.values.is_some() {
                remark("stopping the services");
                guest.job("pause", &json!({})).await?;
            }
            let undo_snapshot = match needs_snapshot {
                true => snapshots::take(guest, Purpose::Undo, cloud).await?,
                false => running.undo_snapshot.clone(),
            };
            anyhow::Ok(json!({ "version_id": guest.deployment(), "undo_snapshot": undo_snapshot }))
        };
        match switch.await {
            Ok(arguments) => guest.job("switch", &arguments).await.map(drop),
            Err(error) => {
                guest.resume().await;
                Err(error)
            }
        }
    }

    async fn finish(&self, timeout: Duration) -> Result<()> {
        let Self { guest, cloud, .. } = self;
        let id = &self.app.id;
        remark("starting the services");
        let failure = checks::verify(guest, &self.instance, timeout, cloud).await;
        let failure = failure.with_context(|| format!("{id} was not checked; another run continues here"))?;
        let undo_snapshot = self.status().await?.undo_snapshot;
        let Some(reason) = failure else {
            snapshots::prune(guest, Purpose::Undo, &undo_snapshot, cloud).await?;
            return snapshots::prune(guest, Purpose::Reverse, "", cloud).await;
        };
        let mut message = format!("{id} has failed its checks: {reason}\nApply a corrected version");
        if snapshots::list(guest, Purpose::Undo, cloud).await?.iter().any(|row| row["id"] == undo_snapshot) {
            let command = cloud.with_project(format!("photon app undo {}", shell_quote(&id.name)));
            message += &format!(", or return to the earlier one and its data: {command}");
        }
        Err(NotApplied(message).into())
    }
}
