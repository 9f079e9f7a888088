//! Runs MinIO and SeaweedFS, each as one process with one data directory, on loopback and with its default
//! durability.

use std::{fs, path::Path, process::Command, time::Duration};

use anyhow::{Context as _, Result};

use crate::{
    bench::results::{note_program, note_version},
    ports,
    process::{Process, output},
    s3::{Key, S3Request, install_peer_stores},
    wait::wait_for,
};

const ACCESS_KEY: &str = "bench";
const SECRET_KEY: &str = "benchmark";
const START_TIMEOUT: Duration = Duration::from_secs(90);
const SEAWEEDFS_PORTS: [&str; 8] = [
    "s3.port",
    "s3.port.grpc",
    "master.port",
    "master.port.grpc",
    "volume.port",
    "volume.port.grpc",
    "filer.port",
    "filer.port.grpc",
];

/// MinIO syncs an object's files before it responds.
pub(super) async fn minio(dir: &Path) -> Result<(Process, Key)> {
    let output = output(Command::new(program_path("minio")?).arg("--version"))?;
    let release = output.split_whitespace().find(|word| word.starts_with("RELEASE."));
    note_version("MinIO", release.with_context(|| format!("minio --version printed {output:?}"))?);
    let port = ports::free(1)?[0];
    let env = format!(
        "MINIO_ROOT_USER={ACCESS_KEY} MINIO_ROOT_PASSWORD={SECRET_KEY} MINIO_UPDATE=off MINIO_BROWSER=off"
    );
    start(
        dir,
        &env,
        "minio",
        &format!("server --quiet --certs-dir certs --address 127.0.0.1:{port} data"),
        port,
    )
    .await
}

/// SeaweedFS responds without syncing, so a power failure can lose acknowledged objects.
pub(super) async fn seaweedfs(dir: &Path) -> Result<(Process, Key)> {
    note_program("SeaweedFS", &program_path("weed")?, "version")?;
    let ports = ports::free(SEAWEEDFS_PORTS.len())?;
    let flags: Vec<_> =
        SEAWEEDFS_PORTS.iter().zip(&ports).map(|(flag, port)| format!("-{flag}={port}")).collect();
    let arguments = format!(
        "-logtostderr server -dir=data -ip=127.0.0.1 -ip.bind=127.0.0.1 -volume.max=100 -s3 -s3.port.iceberg=0 {}",
        flags.join(" ")
    );
    let env = format!("AWS_ACCESS_KEY_ID={ACCESS_KEY} AWS_SECRET_ACCESS_KEY={SECRET_KEY}");
    start(dir, &env, "weed", &arguments, ports[0]).await
}

fn program_path(program: &str) -> Result<String> {
    Ok(install_peer_stores()?.join("bin").join(program).display().to_string())
}

/// Starts a store, and waits until it accepts an object.
async fn start(dir: &Path, env: &str, program: &str, arguments: &str, port: u16) -> Result<(Process, Key)> {
    fs::create_dir_all(dir.join("data"))?;
    let chdir = format!("--chdir={}", dir.display());
    let path = program_path(program)?;
    let args: Vec<_> =
        [&*chdir].into_iter().chain(env.split(' ')).chain([&*path]).chain(arguments.split(' ')).collect();
    let process = Process::start("env", &args, &dir.join("log"))?;
    let key = Key {
        endpoint: format!("http://127.0.0.1:{port}"),
        region: "us-east-1".to_owned(),
        access_key: ACCESS_KEY.to_owned(),
        secret_key: SECRET_KEY.to_owned(),
    };
    let put =
        async |path: &str| key.send_once(key.connect().await.ok()?, &S3Request::new("PUT", path)).await.ok();
    let is_ready = async || {
        put("/ready").await?;
        put("/ready/object").await?.expect_status(200).ok()
    };
    wait_for(program, START_TIMEOUT, is_ready).await.with_context(|| process.log_tail())?;
    Ok((process, key))
}
