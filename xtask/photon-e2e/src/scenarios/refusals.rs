//! User errors must produce one clear message and the right code, and change nothing.

use std::{fs, net::TcpListener, time::Duration};

use anyhow::{Context as _, Result, ensure};
use flaredb_client::{Error, RdbClient};
use flaredb_proto::{limits::VALUE_BYTES_MAX, v1::CasRequest};
use photon_runtime::Token;
use tonic::Code;

use super::Run;
use crate::{
    cloud::{Cloud, Layout},
    wait::wait_for,
};

const NAMESPACE: &str = "refusals";
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);
const EXIT_CONFIG: i32 = 64;
const EXIT_FAILURE: i32 = 1;

/// Sends a wrong token, an unknown namespace and an oversized value, both through the client library and as
/// raw gRPC calls. None may advance the namespace's revision.
pub(super) async fn invalid_calls_fail_with_clear_errors(run: Run) -> Result<()> {
    let cloud = Cloud::start(&run.dir, Layout { dns: false, ..Layout::default() }).await?;
    cloud.create_namespace(NAMESPACE).await?;
    let client = cloud.rdb().await?;
    let before = client.create(NAMESPACE, "key", "value").await?;
    check_client_errors(&cloud, &client).await?;
    check_raw_grpc_errors(&cloud).await?;
    let after = client.create(NAMESPACE, "last", "value").await?;
    ensure!(after == before + 1, "a refused call moved the revision from {before} to {after}");
    Ok(())
}

async fn check_client_errors(cloud: &Cloud, client: &RdbClient) -> Result<()> {
    let unauthenticated = cloud.rdb_with_token("pct_wrong").await?;
    let result = unauthenticated.create(NAMESPACE, "other", "value").await;
    ensure!(matches!(result, Err(Error::Unauthenticated { .. })), "a wrong token got {result:?}");

    let result = client.create("nowhere", "key", "value").await;
    ensure!(matches!(result, Err(Error::NotFound { .. })), "an unknown namespace got {result:?}");
    let message = result.err().context("no error")?.to_string();
    ensure!(message.contains("nowhere"), "the message does not name the namespace: {message}");

    let result = client.create(NAMESPACE, "big", "x".repeat(VALUE_BYTES_MAX + 1)).await;
    let message = result.err().context("an oversized value was accepted")?.to_string();
    ensure!(names_the_limit(&message), "no field or limit in: {message}");
    Ok(())
}

async fn check_raw_grpc_errors(cloud: &Cloud) -> Result<()> {
    let put = |namespace: &str, bytes| CasRequest {
        namespace: namespace.to_owned(),
        key: "bare".into(),
        value: vec![b'x'; bytes].into(),
        ..CasRequest::default()
    };
    let operator = cloud.operator()?.token;
    let wrong_token = Some(Token::generate());
    for (description, token, request, code) in [
        ("no token", None, put(NAMESPACE, 1), Code::Unauthenticated),
        ("a wrong token", wrong_token, put(NAMESPACE, 1), Code::Unauthenticated),
        ("an unknown namespace", operator.clone(), put("nowhere", 1), Code::NotFound),
        ("an oversized value", operator, put(NAMESPACE, VALUE_BYTES_MAX + 1), Code::InvalidArgument),
    ] {
        let result = cloud.kv_cas(token)?.compare_and_swap(request).await;
        let status = result.err().with_context(|| format!("{description} was accepted"))?;
        ensure!(status.code() == code, "{description} got {status:?}");
        ensure!(
            code != Code::InvalidArgument || names_the_limit(status.message()),
            "no field or limit in: {status:?}"
        );
        ensure!(!status.message().contains('\n'), "more than one line for {description}: {status:?}");
    }
    Ok(())
}

fn names_the_limit(message: &str) -> bool {
    message.contains("value") && message.contains(&VALUE_BYTES_MAX.to_string())
}

/// A bad configuration, a port in use and a bad certificate each produce the right exit code, and a message
/// with the field and the value.
pub(super) async fn startup_failures_report_their_cause(run: Run) -> Result<()> {
    let mut cloud = Cloud::start(&run.dir, Layout { dns: false, ..Layout::default() }).await?;
    let valid_config = fs::read_to_string(cloud.config_file(0))?;
    let certificate = fs::read_to_string(cloud.certificate(0).0)?;
    cloud.stop_node(0)?;

    fs::write(cloud.config_file(0), format!("{valid_config}\n[surver]\nlisten = \"x\"\n"))?;
    let output = expect_startup_failure(&mut cloud, EXIT_CONFIG).await?;
    ensure!(output.contains("surver") && output.contains("server"), "no key or suggestion in: {output}");

    fs::write(cloud.config_file(0), &valid_config)?;
    let listener = TcpListener::bind(("127.0.0.1", cloud.database_port(0)))?;
    let output = expect_startup_failure(&mut cloud, EXIT_FAILURE).await?;
    ensure!(output.contains("server.listen") && output.contains("in use"), "no key or cause in: {output}");
    drop(listener);

    fs::write(cloud.certificate(0).0, "no certificate\n")?;
    let output = expect_startup_failure(&mut cloud, EXIT_CONFIG).await?;
    let file = cloud.certificate(0).0.display().to_string();
    ensure!(output.contains(&file), "the certificate's file is not named in: {output}");

    let dir = run.dir.join("few-files");
    fs::create_dir(&dir)?;
    let few_files = Layout { dns: false, wrapper: &["prlimit", "--nofile=64:64"], ..Layout::default() };
    let output = expect_startup_failure(&mut Cloud::prepare(&dir, few_files)?, EXIT_FAILURE).await?;
    ensure!(
        output.contains("may have 64 files open") && output.contains("LimitNOFILE="),
        "no advice in: {output}"
    );

    fs::write(cloud.certificate(0).0, certificate)?;
    cloud.start_node(0)?;
    cloud.ready().await
}

async fn expect_startup_failure(cloud: &mut Cloud, code: i32) -> Result<String> {
    let log = cloud.log_file(0);
    fs::write(&log, "")?;
    cloud.start_node(0)?;
    let status = wait_for("the process to refuse to start", EXIT_TIMEOUT, async || {
        cloud.node_exit_status(0).ok().flatten()
    })
    .await?;
    let output = fs::read_to_string(&log)?;
    ensure!(status.code() == Some(code), "the process exited with {status}, not {code}: {output}");
    ensure!(
        !output.contains("panicked") && !output.contains("backtrace"),
        "a panic instead of a message: {output}"
    );
    Ok(output)
}
