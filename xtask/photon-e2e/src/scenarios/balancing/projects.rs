//! What members of a project may do with load balancers, and how a project goes that has some.

use std::{fs, time::Duration};

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use super::{NAME, Run};
use crate::{
    cloud::{Cloud, Layout},
    ports,
    wait::wait_for,
};

/// How long it may take until FiberLB knows a new token.
const KNOWN_AT_MOST: Duration = Duration::from_secs(10);
const PERSON: &str = "seller";

/// An editor of a project creates one, gets at nothing of the machines, and the project is deleted once it has none.
pub(in crate::scenarios) async fn load_balancers_belong_to_their_project(run: Run) -> Result<()> {
    let cloud = Cloud::start(&run.folder, Layout { dns: false, balancers: 1, ..Layout::default() }).await?;
    cloud.photon(&["project", "create", "shop"])?;
    let token = cloud.photon(&["token", "create", PERSON, "--project", "shop", "--role", "editor"])?;
    let file = run.folder.join("seller.token");
    fs::write(&file, token)?;
    let shown: Value = serde_json::from_str(&cloud.photon(&["--output", "json", "context", "show"])?)?;
    let of_operator = |field: &str| shown[field].as_str().with_context(|| format!("no {field}: {shown}"));
    let (ca, file) = (cloud.ca().display().to_string(), file.display().to_string());
    let files = ["--ca", &ca, "--token-file", &file];
    let set = ["context", "set", PERSON, "--fiberlb-endpoint", of_operator("fiberlb_endpoint")?];
    cloud.photon(&[&set[..], &files].concat())?;
    cloud.photon(&["context", "use", of_operator("name")?])?;

    let photon = |words: &[&str]| cloud.photon(&[&["--context", PERSON, "lb"], words].concat());
    let refused = |words: &[&str], why: &str| -> Result<()> {
        let refused = photon(words).err().with_context(|| format!("{PERSON} may {words:?}"))?;
        ensure!(format!("{refused:#}").contains(why), "{words:?}: {refused:#}");
        Ok(())
    };
    wait_for("a new token to count", KNOWN_AT_MOST, async || photon(&["list"]).ok()).await?;
    refused(&["create", NAME, "--listen", "7203"], "the reserved ports")?;
    refused(&["create", NAME, "--listen", "80", "--member", "127.0.0.1:80"], "those are for operators")?;
    refused(&["machine", "list"], "may not")?;
    let port = ports::free(1)?[0].to_string();
    photon(&["create", NAME, "--listen", &port, "--member", "10.99.0.1:80", "--check", "none", "--no-wait"])?;
    let listed = cloud.photon(&["lb", "list"])?;
    ensure!(listed.contains(NAME) && listed.contains("shop") && listed.contains(&port), "{listed}");

    let delete = ["project", "delete", "shop"];
    let in_use = cloud.photon(&delete).err().context("a project with a load balancer was deleted")?;
    ensure!(format!("{in_use:#}").contains("1 load balancer, which must be deleted first"), "{in_use:#}");
    refused(&["delete", NAME], "--cascade")?;
    photon(&["delete", NAME, "--cascade"])?;
    cloud.photon(&delete).map(drop)
}
