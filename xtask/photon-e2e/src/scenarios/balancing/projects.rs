//! A project member's permissions on load balancers, and deleting a project that has one.

use std::{fs, time::Duration};

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use super::{NAME, Run};
use crate::{
    cloud::{Cloud, Layout},
    ports,
    wait::wait_for,
};

/// The time allowed for FiberLB to accept a new token.
const TOKEN_TIMEOUT: Duration = Duration::from_secs(10);
const USER: &str = "seller";

/// An editor can create a load balancer but has no access to the nodes. The project can be deleted only after
/// its load balancer.
pub(in crate::scenarios) async fn load_balancers_belong_to_their_project(run: Run) -> Result<()> {
    let cloud = Cloud::start(&run.dir, Layout { dns: false, balancers: 1, ..Layout::default() }).await?;
    cloud.photon(&["project", "create", "shop"])?;
    let token = cloud.photon(&["token", "create", USER, "--project", "shop", "--role", "editor"])?;
    let file = run.dir.join("seller.token");
    fs::write(&file, token)?;
    let context: Value = serde_json::from_str(&cloud.photon(&["--output", "json", "context", "show"])?)?;
    let operator_setting =
        |field: &str| context[field].as_str().with_context(|| format!("no {field}: {context}"));
    let ca = cloud.ca().display().to_string();
    let file = file.display().to_string();
    let files = ["--ca", &ca, "--token-file", &file];
    let set = ["context", "set", USER, "--fiberlb-endpoint", operator_setting("fiberlb_endpoint")?];
    cloud.photon(&[&set[..], &files].concat())?;
    cloud.photon(&["context", "use", operator_setting("name")?])?;

    let photon = |args: &[&str]| cloud.photon(&[&["--context", USER, "lb"], args].concat());
    let ensure_rejected = |args: &[&str], expected: &str| -> Result<()> {
        let error = photon(args).err().with_context(|| format!("{USER} may {args:?}"))?;
        ensure!(format!("{error:#}").contains(expected), "{args:?}: {error:#}");
        Ok(())
    };
    wait_for("a new token to be accepted", TOKEN_TIMEOUT, async || photon(&["list"]).ok()).await?;
    ensure_rejected(&["create", NAME, "--listen", "7203"], "the reserved ports")?;
    ensure_rejected(
        &["create", NAME, "--listen", "80", "--member", "127.0.0.1:80"],
        "those are for operators",
    )?;
    ensure_rejected(&["machine", "list"], "may not")?;
    let port = ports::free(1)?[0].to_string();
    photon(&["create", NAME, "--listen", &port, "--member", "10.99.0.1:80", "--check", "none", "--no-wait"])?;
    let listing = cloud.photon(&["lb", "list"])?;
    ensure!(listing.contains(NAME) && listing.contains("shop") && listing.contains(&port), "{listing}");

    let delete = ["project", "delete", "shop"];
    let in_use = cloud.photon(&delete).err().context("a project with a load balancer was deleted")?;
    ensure!(format!("{in_use:#}").contains("1 load balancer, which must be deleted first"), "{in_use:#}");
    ensure_rejected(&["delete", NAME], "--cascade")?;
    photon(&["delete", NAME, "--cascade"])?;
    cloud.photon(&delete).map(drop)
}
