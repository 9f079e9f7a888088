//! Two projects share a cloud, and can access each other's data only where a policy allows it.

use std::{fs, path::Path, time::Duration};

use anyhow::{Context as _, Result, ensure};
use serde::Deserialize;
use serde_json::Value;

use super::Run;
use crate::{
    cloud::{Backend, Cloud, Layout},
    s3::{HttpResponse, Key, S3Request},
    wait::wait_for,
};

/// The time allowed for a new or revoked token to reach every process.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(10);
const BUCKET: &str = "/shop-photos";
const OBJECT: &str = "/shop-photos/cat";

#[derive(Debug, Deserialize)]
struct Project {
    id: String,
    account: String,
}

/// A user with a token and a separate CLI context.
struct User<'a> {
    cloud: &'a Cloud,
    name: &'a str,
}

impl<'a> User<'a> {
    /// Creates a token and a context, and waits until the token is accepted.
    async fn start(cloud: &'a Cloud, dir: &Path, name: &'a str, grant: [&str; 2]) -> Result<Self> {
        let [project, role] = grant;
        let token = cloud.photon(&["token", "create", name, "--project", project, "--role", role])?;
        let file = dir.join(format!("{name}.token"));
        fs::write(&file, token)?;
        let output: Value = serde_json::from_str(&cloud.photon(&["--output", "json", "context", "show"])?)?;
        let operator_field =
            |field: &str| output[field].as_str().with_context(|| format!("no {field}: {output}"));
        let ca = cloud.ca().display().to_string();
        let file = file.display().to_string();
        let endpoint = operator_field("lightningstor_endpoint")?;
        let files = ["--ca", &ca, "--token-file", &file];
        let set = ["context", "set", name, "--lightningstor-endpoint", endpoint];
        cloud.photon(&[&set[..], &files].concat())?;
        cloud.photon(&["context", "use", operator_field("name")?])?;
        let user = Self { cloud, name };
        let is_accepted = async || user.photon(&["storage", "key", "list"]).ok();
        wait_for("a new token to be accepted", PROPAGATION_TIMEOUT, is_accepted).await?;
        Ok(user)
    }

    fn photon(&self, args: &[&str]) -> Result<String> {
        self.cloud.photon(&[&["--context", self.name], args].concat())
    }

    fn new_key(&self) -> Result<Key> {
        let json = self.photon(&["--output", "json", "storage", "key", "create"])?;
        serde_json::from_str(&json).with_context(|| json.clone())
    }

    async fn wait_until_token_rejected(&self) -> Result<()> {
        let is_refused = async || {
            let error = format!("{:#}", self.photon(&["storage", "key", "list"]).err()?);
            error.contains("the token is not known here").then_some(())
        };
        wait_for("a token to be refused", PROPAGATION_TIMEOUT, is_refused).await
    }

    /// Checks that a command fails with an error that contains `message`.
    fn expect_error(&self, args: &[&str], message: &str) -> Result<()> {
        let error = self.photon(args).err().with_context(|| format!("{} may {args:?}", self.name))?;
        ensure!(format!("{error:#}").contains(message), "{error:#}");
        Ok(())
    }
}

/// A project can be deleted only once it is empty, and its tokens are deleted with it. Reusing its name
/// creates a distinct project.
async fn check_project_deletion(cloud: &Cloud, shop_key: &Key, project: &Project) -> Result<()> {
    let delete = ["project", "delete", "store"];
    let error = cloud.photon(&delete).err().context("a project with a bucket was deleted")?;
    let error = format!("{error:#}");
    ensure!(error.contains("1 bucket and 1 access key must be deleted first"), "{error}");
    send(shop_key, &S3Request::new("DELETE", OBJECT)).await?.expect_status(204)?;
    send(shop_key, &S3Request::new("DELETE", BUCKET)).await?.expect_status(204)?;
    cloud.photon(&["storage", "key", "delete", &shop_key.access_key])?;
    cloud.photon(&delete)?;
    let next = create(cloud, "store")?;
    ensure!(
        next.id != project.id && next.account != project.account,
        "{next:?} reuses the deleted project's id or account"
    );
    Ok(())
}

fn create(cloud: &Cloud, name: &str) -> Result<Project> {
    let json = cloud.photon(&["--output", "json", "project", "create", name])?;
    serde_json::from_str(&json).with_context(|| json.clone())
}

async fn send(key: &Key, request: &S3Request<'_>) -> Result<HttpResponse> {
    key.send_once(key.connect().await?, request).await
}

/// Each project sees only its own keys and buckets, policies grant cross-project access, revoked tokens stop
/// working promptly, and an empty project can be deleted.
pub(in crate::scenarios) async fn storage_projects_are_isolated(run: Run) -> Result<()> {
    let layout = Layout { backend: Backend::Flaredb, dns: false, objects: 1, ..Layout::default() };
    let cloud = Cloud::start(&run.dir, layout).await?;
    let shop = create(&cloud, "shop")?;
    let lab = create(&cloud, "lab")?;
    ensure!(shop.id != lab.id && shop.account != lab.account, "{shop:?} {lab:?}");
    let shop_editor = User::start(&cloud, &run.dir, "seller", ["shop", "editor"]).await?;
    let lab_editor = User::start(&cloud, &run.dir, "chemist", ["lab", "editor"]).await?;
    let shop_viewer = User::start(&cloud, &run.dir, "guest", ["shop", "viewer"]).await?;
    let shop_key = shop_editor.new_key()?;
    let lab_key = lab_editor.new_key()?;
    check_key_visibility(&shop_editor, &lab_editor, &shop_viewer, [&shop_key, &lab_key])?;
    check_bucket_visibility(&shop_editor, &lab_editor, [&shop_key, &lab_key]).await?;
    check_viewer_is_read_only(&shop_viewer)?;
    check_public_access(&shop_editor, &lab_key).await?;
    check_cross_account_policy(&shop_key, &lab_key, &lab).await?;

    cloud.photon(&["project", "rename", "shop", "store"])?;
    let shows_name = async || cloud.photon(&["storage", "usage"]).ok()?.contains("store").then_some(());
    wait_for("the new name of a project", PROPAGATION_TIMEOUT, shows_name).await?;
    cloud.photon(&["token", "revoke", "seller"])?;
    shop_editor.wait_until_token_rejected().await?;
    shop_viewer.photon(&["storage", "key", "list"])?;
    check_project_deletion(&cloud, &shop_key, &shop).await?;
    shop_viewer.wait_until_token_rejected().await
}

fn check_key_visibility(
    shop_editor: &User<'_>,
    lab_editor: &User<'_>,
    shop_viewer: &User<'_>,
    [shop_key, lab_key]: [&Key; 2],
) -> Result<()> {
    for (user, visible, hidden) in
        [(shop_editor, shop_key, lab_key), (shop_viewer, shop_key, lab_key), (lab_editor, lab_key, shop_key)]
    {
        let listing = user.photon(&["storage", "key", "list"])?;
        let is_right = listing.contains(&visible.access_key) && !listing.contains(&hidden.access_key);
        ensure!(is_right, "{} sees {listing}", user.name);
    }
    let all_keys = shop_editor.cloud.photon(&["storage", "key", "list"])?;
    ensure!(all_keys.contains(&shop_key.access_key) && all_keys.contains(&lab_key.access_key), "{all_keys}");
    lab_editor.expect_error(&["storage", "key", "delete", &shop_key.access_key], "there is no access key")?;
    lab_editor.expect_error(&["storage", "key", "create", "--project", "shop"], "there is no project")?;
    shop_viewer.expect_error(&["storage", "key", "create"], "may not write to object storage")?;
    shop_viewer.expect_error(
        &["storage", "key", "delete", &shop_key.access_key],
        "may not write to object storage",
    )?;
    shop_editor.expect_error(&["storage", "disk", "list"], "may not read the disks")
}

async fn check_bucket_visibility(
    shop_editor: &User<'_>,
    lab_editor: &User<'_>,
    [shop_key, lab_key]: [&Key; 2],
) -> Result<()> {
    send(shop_key, &S3Request::new("PUT", BUCKET)).await?.expect_status(200)?;
    send(shop_key, &S3Request { data: b"meow", ..S3Request::new("PUT", OBJECT) })
        .await?
        .expect_status(200)?;
    // Bucket names are unique across the cloud.
    send(lab_key, &S3Request::new("PUT", BUCKET)).await?.expect_status(409)?;
    for (user, key, is_visible) in [(shop_editor, shop_key, true), (lab_editor, lab_key, false)] {
        let listing = send(key, &S3Request::new("GET", "/")).await?.expect_status(200)?;
        let buckets = String::from_utf8_lossy(&listing.data).into_owned();
        for visible in [buckets, user.photon(&["storage", "usage"])?] {
            ensure!(visible.contains("shop-photos") == is_visible, "{} sees {visible}", user.name);
        }
    }
    Ok(())
}

/// Also checks that the CLI deletes its temporary access keys.
fn check_viewer_is_read_only(shop_viewer: &User<'_>) -> Result<()> {
    for (args, expected) in [
        (&["bucket", "list"][..], "shop-photos"),
        (&["object", "list", "shop-photos"], "cat"),
        (&["object", "get", "shop-photos/cat", "-"], "meow"),
    ] {
        let output = shop_viewer.photon(&[&["storage"], args].concat())?;
        ensure!(output.contains(expected), "{args:?}: {output}");
    }
    let delete = ["storage", "object", "delete", "shop-photos/cat"];
    shop_viewer.expect_error(&delete, "may not write to object storage")?;
    let keys = shop_viewer.photon(&["storage", "key", "list"])?;
    ensure!(!keys.contains("while it runs"), "{keys}");
    Ok(())
}

/// Another project can read public objects until the policy is removed.
async fn check_public_access(shop_editor: &User<'_>, lab_key: &Key) -> Result<()> {
    let read = S3Request::new("GET", OBJECT);
    shop_editor.photon(&["storage", "policy", "public", "shop-photos", "--prefix", "ca"])?;
    ensure!(send(lab_key, &read).await?.expect_status(200)?.data == b"meow", "the wrong object was read");
    let output = shop_editor.photon(&["storage", "policy", "show", "shop-photos"])?;
    ensure!(output.contains("arn:aws:s3:::shop-photos/ca*"), "{output}");
    shop_editor.photon(&["storage", "policy", "private", "shop-photos"])?;
    shop_editor.expect_error(&["storage", "policy", "show", "shop-photos"], "it has none")?;
    send(lab_key, &read).await?.expect_status(403).map(drop)
}

/// A policy grants access to another project by account id, as in AWS.
async fn check_cross_account_policy(shop_key: &Key, lab_key: &Key, project: &Project) -> Result<()> {
    let read = S3Request::new("GET", OBJECT);
    let response = send(lab_key, &read).await?.expect_status(403)?;
    ensure!(response.element("Code").as_deref() == Some("AccessDenied"), "{}", response.describe());
    let policy = format!(
        r#"{{"Statement": {{"Effect": "Allow", "Principal": {{"AWS": "arn:aws:iam::{}:root"}},
        "Action": "s3:GetObject", "Resource": "arn:aws:s3:::shop-photos/*"}}}}"#,
        project.account
    );
    let set = S3Request { query: "policy", data: policy.as_bytes(), ..S3Request::new("PUT", BUCKET) };
    send(shop_key, &set).await?.expect_status(204)?;
    ensure!(send(lab_key, &read).await?.expect_status(200)?.data == b"meow", "the wrong object was read");
    send(lab_key, &S3Request::new("DELETE", OBJECT)).await?.expect_status(403).map(drop)
}
