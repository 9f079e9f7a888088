//! Instances that go on from a template: they answer in a moment, and none has a name, a key or a random number of another one.

use std::{collections::BTreeSet, path::PathBuf, time::Instant};

use anyhow::{Context as _, Result, ensure};
use futures::future::try_join_all;
use plasmavmc_proto::v1::{
    CreateInstanceRequest, GetTemplateRequest, TemplateState, create_instance_request::Source,
};

use super::{
    Run,
    api::Api,
    guest::{BOOTED_WITHIN, Files, MEMORY_MIB, READY, address},
    leaks::{cleared, ensure_has_no_files, ensure_nothing_is_known},
    say,
    single_node::SingleNode,
};
use crate::{budget, cloud::Layout, isolated::Isolated, wait::wait_for};

const IMAGE: &str = "small";
pub(crate) const TEMPLATE: &str = "ready-made";
/// How many begin at once.
pub(crate) const CLONES: usize = 20;
/// Each has a processor of its own.
const NODE: &str = "cpus = 200\n";
/// What no two guests may have in common, a line each.
const SECRETS: &str = "cat /proc/sys/kernel/random/uuid /etc/machine-id /etc/ssh/ssh_host_ed25519_key.pub; hostname; \
    head -c 16 /dev/urandom | hexdump -e '16/1 \"%02x\"'; echo";
const SECRETS_COUNT: usize = 5;
/// A key that the image has.
const OLD_KEY: &str = "/etc/ssh/ssh_host_rsa_key";

/// From the first boot to the end of the last clone.
pub(in crate::scenarios) async fn clones_answer_quickly_and_share_no_secret(run: Run) -> Result<()> {
    let disk = Files::make(run.folder.join("guest"))?.disk()?;
    Isolated::start(move || live(run.folder, disk)).outcome().await
}

async fn live(folder: PathBuf, disk: PathBuf) -> Result<()> {
    let alone = SingleNode::start(&folder, Layout { host_node: NODE, ..Layout::default() }).await?;
    let (cloud, api) = (&alone.cloud, alone.api()?);
    cloud.photon(&["image", "import", &disk.display().to_string(), "--name", IMAGE])?;
    cloud.photon(&["net", "create", "office", "--subnet", "10.0.1.0/24"])?;
    let memory = format!("{MEMORY_MIB}M");
    let create = ["vm", "template", "create", TEMPLATE, IMAGE, "--memory", &memory, "--ready", READY];
    cloud.photon(&[&create[..], &["--no-wait"]].concat())?;

    // Nobody waits for the template, which boots at the same time.
    let began = Instant::now();
    launch(&api, "early", false).await?;
    api.follow("early", READY, BOOTED_WITHIN).await?;
    let booted = began.elapsed();
    let why = api.instance("early").await?.reason;
    ensure!(why.contains("has booted"), "it had no template, and says {why:?}");
    until_ready(&api).await?;

    let began = Instant::now();
    launch(&api, "first", false).await?;
    api.converse("first", BOOTED_WITHIN).await?;
    let answered = began.elapsed();
    budget::check(
        answered * 2 < booted,
        &format!("a clone answers after {answered:.1?}, and others after {booted:.1?}"),
    )?;
    is_connected(&api, "first").await?;

    let names: Vec<String> = (1..=CLONES).map(|number| format!("clone-{number}")).collect();
    let began = Instant::now();
    try_join_all(names.iter().map(async |name| {
        launch(&api, name, true).await?;
        api.converse(name, BOOTED_WITHIN).await
    }))
    .await?;
    let all = began.elapsed();
    let names: Vec<String> = ["early", "first"].map(str::to_owned).into_iter().chain(names).collect();
    ensure_share_nothing(&api, names.get(1..).unwrap_or_default()).await?;

    for name in &names {
        api.delete(name).await?;
    }
    cloud.photon(&["vm", "template", "delete", TEMPLATE, "--yes"])?;
    cloud.photon(&["image", "delete", IMAGE, "--yes"])?;
    cleared(async || ensure_nothing_is_known(cloud, &api).await).await?;
    cleared(async || ensure_has_no_files(&cloud.host_folder(0))).await?;
    say(&format!(
        "a guest booted in {booted:.1?}; a clone answered after {answered:.2?}, and {CLONES} after {all:.1?}"
    ));
    Ok(())
}

/// Makes an instance of the template, and returns when it runs.
///
/// # Errors
/// When it does not.
pub(crate) async fn launch(api: &Api, name: &str, has_no_interface: bool) -> Result<()> {
    let request = CreateInstanceRequest {
        name: name.to_owned(),
        source: Some(Source::Template(TEMPLATE.to_owned())),
        has_no_interface,
        ..CreateInstanceRequest::default()
    };
    api.done(api.instances().create_instance(request).await).await
}

/// Waits until a machine has the template.
///
/// # Errors
/// When it could not be made.
pub(crate) async fn until_ready(api: &Api) -> Result<()> {
    let request = GetTemplateRequest { template: TEMPLATE.to_owned(), ..GetTemplateRequest::default() };
    let settled = async || {
        let found = api.templates().get_template(request.clone()).await.ok()?.into_inner();
        found.copies.into_iter().find(|copy| copy.state() != TemplateState::Creating)
    };
    let copy = wait_for("a template to be ready", BOOTED_WITHIN, settled).await?;
    ensure!(copy.state() == TemplateState::Ready, "a template could not be made: {}", copy.error);
    Ok(())
}

/// Makes sure that no two guests have the same name, id, key or random numbers, and that none has the key of the image.
///
/// # Errors
/// What they have in common.
pub(crate) async fn ensure_share_nothing(api: &Api, names: &[String]) -> Result<()> {
    let mut known = BTreeSet::new();
    for name in names {
        let said = api.run(name, &["/bin/sh", "-c", SECRETS]).await?;
        let secrets: Vec<&str> = said.lines().collect();
        ensure!(secrets.len() == SECRETS_COUNT && secrets.contains(&name.as_str()), "{name} says {said:?}");
        for secret in secrets {
            ensure!(known.insert(secret.to_owned()), "{name} and another guest both have {secret:?}");
        }
        let old = api.run(name, &["/bin/sh", "-c", &format!("cat {OLD_KEY} || true")]).await?;
        ensure!(old.is_empty(), "{name} has a key of its image: {old:?}");
    }
    Ok(())
}

/// Waits until a guest has its address, whose network interface came after its system had booted.
async fn is_connected(api: &Api, name: &str) -> Result<()> {
    let address = address(&api.instance(name).await?)?.to_string();
    let has_it = async || {
        let said = api.run(name, &["/bin/ip", "-4", "address", "show", "eth0"]).await.ok()?;
        said.contains(&address).then_some(())
    };
    let waited = wait_for("a clone to have its address", BOOTED_WITHIN, has_it).await;
    waited.with_context(|| format!("{name} does not have {address}"))
}
