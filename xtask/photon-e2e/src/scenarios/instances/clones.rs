//! Instances cloned from a template must respond quickly, and share no host name, key or random state.

use std::{collections::BTreeSet, path::PathBuf, time::Instant};

use anyhow::{Context as _, Result, ensure};
use futures::future::try_join_all;
use plasmavmc_proto::v1::{
    CreateInstanceRequest, GetTemplateRequest, TemplateState, create_instance_request::Source,
};

use super::{
    Run,
    api::Api,
    guest::{BOOT_TIMEOUT, GuestFiles, MEMORY_MIB, READY, address},
    leaks::{ensure_has_no_files, ensure_no_resources, wait_for_cleanup},
    print_note,
    single_node::SingleNode,
};
use crate::{budget, cloud::Layout, isolated::Isolated, wait::wait_for};

const IMAGE: &str = "small";
pub(crate) const TEMPLATE: &str = "ready-made";
/// The number of clones launched concurrently.
pub(crate) const CLONES: usize = 20;
/// Declares enough CPUs for every clone to reserve one.
const NODE_CONFIG: &str = "cpus = 200\n";
/// Prints the values that must be unique to each guest, one per line.
const PRINT_SECRETS: &str = "cat /proc/sys/kernel/random/uuid /etc/machine-id /etc/ssh/ssh_host_ed25519_key.pub; hostname; \
    head -c 16 /dev/urandom | hexdump -e '16/1 \"%02x\"'; echo";
const SECRETS_COUNT: usize = 5;
/// A host key baked into the image.
const IMAGE_HOST_KEY: &str = "/etc/ssh/ssh_host_rsa_key";

pub(in crate::scenarios) async fn clones_start_quickly_and_share_no_secret(run: Run) -> Result<()> {
    let disk = GuestFiles::build(run.dir.join("guest"))?.build_disk()?;
    Isolated::start(move || check_clones(run.dir, disk)).outcome().await
}

async fn check_clones(dir: PathBuf, disk: PathBuf) -> Result<()> {
    let node = SingleNode::start(&dir, Layout { host_node_config: NODE_CONFIG, ..Layout::default() }).await?;
    let cloud = &node.cloud;
    let api = node.api()?;
    cloud.photon(&["image", "import", &disk.display().to_string(), "--name", IMAGE])?;
    cloud.photon(&["net", "create", "office", "--subnet", "10.0.1.0/24"])?;
    let memory = format!("{MEMORY_MIB}M");
    let create = ["vm", "template", "create", TEMPLATE, IMAGE, "--memory", &memory, "--ready", READY];
    cloud.photon(&[&create[..], &["--no-wait"]].concat())?;

    // The template is still booting, so this instance falls back to a normal boot.
    let start = Instant::now();
    launch(&api, "early", false).await?;
    api.follow_console_until("early", READY, BOOT_TIMEOUT).await?;
    let boot_time = start.elapsed();
    let reason = api.instance("early").await?.reason;
    ensure!(reason.contains("was booted"), "expected a normal boot, but the reason is {reason:?}");
    wait_for_template(&api).await?;

    let start = Instant::now();
    launch(&api, "first", false).await?;
    api.ping_console("first", BOOT_TIMEOUT).await?;
    let clone_time = start.elapsed();
    budget::check(
        clone_time * 2 < boot_time,
        &format!("a clone responded after {clone_time:.1?}, and a normal boot took {boot_time:.1?}"),
    )?;
    wait_for_address(&api, "first").await?;

    let names: Vec<String> = (1..=CLONES).map(|number| format!("clone-{number}")).collect();
    let start = Instant::now();
    try_join_all(names.iter().map(async |name| {
        launch(&api, name, true).await?;
        api.ping_console(name, BOOT_TIMEOUT).await
    }))
    .await?;
    let batch_time = start.elapsed();
    let names: Vec<String> = ["early", "first"].map(str::to_owned).into_iter().chain(names).collect();
    ensure_no_shared_secrets(&api, names.get(1..).unwrap_or_default()).await?;

    for name in &names {
        api.delete(name).await?;
    }
    cloud.photon(&["vm", "template", "delete", TEMPLATE, "--yes"])?;
    cloud.photon(&["image", "delete", IMAGE, "--yes"])?;
    wait_for_cleanup(async || ensure_no_resources(cloud, &api).await).await?;
    wait_for_cleanup(async || ensure_has_no_files(&cloud.host_dir(0))).await?;
    print_note(&format!(
        "a guest booted in {boot_time:.1?}; a clone responded after {clone_time:.2?}, and {CLONES} after {batch_time:.1?}"
    ));
    Ok(())
}

/// Creates an instance from the template and waits until it runs.
pub(crate) async fn launch(api: &Api, name: &str, has_no_interface: bool) -> Result<()> {
    let request = CreateInstanceRequest {
        name: name.to_owned(),
        source: Some(Source::Template(TEMPLATE.to_owned())),
        has_no_interface,
        ..CreateInstanceRequest::default()
    };
    api.wait_for_operation(api.instances().create_instance(request).await).await
}

/// Waits until the template is ready on a node.
pub(crate) async fn wait_for_template(api: &Api) -> Result<()> {
    let request = GetTemplateRequest { template: TEMPLATE.to_owned(), ..GetTemplateRequest::default() };
    let finished_copy = async || {
        let template = api.templates().get_template(request.clone()).await.ok()?.into_inner();
        template.copies.into_iter().find(|copy| copy.state() != TemplateState::Creating)
    };
    let copy = wait_for("a template to be ready", BOOT_TIMEOUT, finished_copy).await?;
    ensure!(copy.state() == TemplateState::Ready, "template creation failed: {}", copy.error);
    Ok(())
}

/// Checks that no two guests share a name, id, key or random numbers, and that none still has the image's
/// key.
pub(crate) async fn ensure_no_shared_secrets(api: &Api, names: &[String]) -> Result<()> {
    let mut seen_secrets = BTreeSet::new();
    for name in names {
        let output = api.run(name, &["/bin/sh", "-c", PRINT_SECRETS]).await?;
        let secrets: Vec<&str> = output.lines().collect();
        ensure!(
            secrets.len() == SECRETS_COUNT && secrets.contains(&name.as_str()),
            "{name} printed {output:?}"
        );
        for secret in secrets {
            ensure!(seen_secrets.insert(secret.to_owned()), "{name} and another guest both have {secret:?}");
        }
        let image_key = api.run(name, &["/bin/sh", "-c", &format!("cat {IMAGE_HOST_KEY} || true")]).await?;
        ensure!(image_key.is_empty(), "{name} has a key of its image: {image_key:?}");
    }
    Ok(())
}

/// Waits until a clone has configured the address of its hot-plugged network interface.
async fn wait_for_address(api: &Api, name: &str) -> Result<()> {
    let address = address(&api.instance(name).await?)?.to_string();
    let has_address = async || {
        let output = api.run(name, &["/bin/ip", "-4", "address", "show", "eth0"]).await.ok()?;
        output.contains(&address).then_some(())
    };
    let result = wait_for("a clone to have its address", BOOT_TIMEOUT, has_address).await;
    result.with_context(|| format!("{name} does not have {address}"))
}
