//! Calls the control APIs over HTTP without a gRPC client: with curl, and with schemathesis, which knows only
//! the OpenAPI documents that the services serve.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};

use super::{Run, openstack::venv, print_note, scripts::script};
use crate::{
    cloud::{Cloud, Layout},
    isolated::Isolated,
    process::{Process, output},
    wait::wait_for,
};

const PACKAGES: [&str; 1] = ["schemathesis==4.32.5"];
/// Each service with its published OpenAPI document. FlareDB comes first, because it stores the others'
/// records.
const SERVICES: [(&str, &str); 6] = [
    ("flaredb", include_str!("../../../../docs/openapi/flaredb.json")),
    ("flashdns", include_str!("../../../../docs/openapi/flashdns.json")),
    ("lightningstor", include_str!("../../../../docs/openapi/lightningstor.json")),
    ("fiberlb", include_str!("../../../../docs/openapi/fiberlb.json")),
    ("prismnet", include_str!("../../../../docs/openapi/prismnet.json")),
    ("plasmavmc", include_str!("../../../../docs/openapi/plasmavmc.json")),
];
const ABSENT_BLOCK: &str = r#"{"data_id":"AZtvLnwafUCaO16PHC1KYA==","bytes":5}"#;
/// The service, method, request body, expected status, and an expected part of the response.
const CALLS: [(&str, &str, &str, &str, &str); 14] = [
    ("flashdns", "Zones/CreateZone", r#"{"name":"example.org"}"#, "200", r#""name":"example.org.""#),
    ("flashdns", "Zones/GetZone", r#"{"name":"example.net"}"#, "404", r#"{"code":"not_found","message""#),
    ("flashdns", "Zones/ExportZone", r#"{"name":"example.org"}"#, "200", r#"{"result":{"text":""#),
    ("prismnet", "Networks/CreateNetwork", r#"{"spec":{"name":"office"}}"#, "200", r#""name":"office""#),
    ("prismnet", "Networks/GetNetwork", r#"{"netwrok":"office"}"#, "400", "unrecognized field name 'netwrok"),
    ("flaredb", "Cluster/Status", "{}", "200", r#""role":"leader""#),
    ("flaredb", "Cluster/AddMember", r#"{"node_id":"2","endpoint":"x"}"#, "400", "invalid_argument"),
    ("flaredb", "KvCas/Watch", r#"{"namespace":"absent"}"#, "404", r#""code":"not_found""#),
    ("lightningstor", "Disks/ListDisks", "{}", "200", r#""disks":["#),
    ("lightningstor", "Placement/GetStorageStatus", "{}", "200", r#""active_scheme":"copies""#),
    ("lightningstor", "Placement/SetScheme", r#"{"scheme":"9+9"}"#, "400", "invalid_argument"),
    ("lightningstor", "Recovery/ReadData", ABSENT_BLOCK, "500", r#""code":"data_loss""#),
    ("fiberlb", "LoadBalancers/ListLoadBalancers", "{}", "200", r#""load_balancers":[]"#),
    ("plasmavmc", "Instances/ListInstances", "{}", "200", r#""instances":[]"#),
];
/// Fuzzes each operation ten times, except those that wait: for a version, an event, or a new member to catch
/// up. The acceptance and rejection checks are off: the documents do not specify which strings are names,
/// addresses or ids, and `null` equals an absent field.
const OPTIONS: &str = "--phases fuzzing --max-examples 10 \
                       --exclude-operation-id-regex _(AwaitVersion|Watch|AddMember)$ \
                       --exclude-checks positive_data_acceptance,negative_data_rejection \
                       --continue-on-failure --no-color --generation-database none";
/// A node cannot tell a lost block from one that never existed, so `data_loss` is the documented answer to both.
/// The example's backup server has a name that does not resolve, which asks the caller to try again.
const CONFIG: &str = r#"
[[operations]]
include-operation-id = "Recovery_ReadData"
checks.not_a_server_error.expected-statuses = ["2xx", "4xx", "500"]

[[operations]]
include-operation-id = "BackupServers_ReportBackupServers"
checks.not_a_server_error.expected-statuses = ["2xx", "4xx", "503"]
"#;
/// The time limit for a schemathesis run.
const FUZZ_TIMEOUT: Duration = Duration::from_secs(180);

/// The services refuse requests without a required field, understand the examples, and give refused streams an
/// error status.
pub(super) async fn http_apis_honour_required_fields_and_examples(run: Run) -> Result<()> {
    script(run, "http_api/examples.sh").await
}

/// Fuzzing causes no server error, and no response that the OpenAPI document does not describe.
pub(super) async fn http_control_apis_match_their_openapi_documents(run: Run) -> Result<()> {
    let schemathesis = venv(&PACKAGES)?.join("bin/schemathesis");
    // Use a private network namespace, because fuzzed load balancers listen on arbitrary ports.
    Isolated::start(move || check_apis(run, schemathesis)).outcome().await
}

async fn check_apis(run: Run, schemathesis: PathBuf) -> Result<()> {
    let layout = Layout { objects: 1, balancers: 1, nets: 1, hosts: 1, ..Layout::default() };
    let cloud = Cloud::start(&run.dir, layout).await?;
    for (service, document) in SERVICES {
        let (code, body) = curl(&cloud, service, "/openapi.json", None)?;
        ensure!(
            (code.as_str(), body.trim()) == ("200", document.trim()),
            "{service} serves a different document"
        );
    }
    for (service, call, request, code, expected) in CALLS {
        let response = curl(&cloud, service, &format!("/photon.{service}.v1.{call}"), Some(request))?;
        ensure!(
            response.0 == code && response.1.contains(expected),
            "{call} {request} returned {response:?}"
        );
    }
    ensure!(
        cloud.photon(&["net", "list"])?.contains("office"),
        "photon does not list the network that curl created"
    );

    fs::write(run.dir.join("schemathesis.toml"), CONFIG)?;
    let schemathesis = Schemathesis { program: schemathesis, dir: run.dir, seed: run.seed };
    let [database, others @ ..] = SERVICES.map(|(service, _)| service);
    schemathesis.fuzz(&cloud, &others).await?;
    create_shared_records(&cloud).await?;
    schemathesis.fuzz(&cloud, &[database]).await
}

/// While FlareDB loads the first shared records, it answers an unknown token with 503 instead of 401.
async fn create_shared_records(cloud: &Cloud) -> Result<()> {
    let token = cloud.photon(&["token", "create", "member", "--role", "viewer"])?;
    let authorization = format!("Authorization: Bearer {}", token.trim());
    let path = "/photon.flaredb.v1.ProjectBudgets/GetProjectBudget";
    wait_for("FlareDB to accept a stored token", Duration::from_secs(60), async || {
        curl_as(&authorization, cloud, "flaredb", path, Some("{}")).ok().filter(|(code, _)| code == "200")
    })
    .await
    .map(drop)
}

/// Calls a service as the operator, and returns the status code and the body.
fn curl(cloud: &Cloud, service: &str, path: &str, request: Option<&str>) -> Result<(String, String)> {
    curl_as(&authorization(cloud)?, cloud, service, path, request)
}

fn curl_as(
    authorization: &str,
    cloud: &Cloud,
    service: &str,
    path: &str,
    request: Option<&str>,
) -> Result<(String, String)> {
    let mut curl = Command::new("curl");
    curl.args(["-sS", "-m", "10", "-w", "\n%{http_code}", "-H", authorization, "--cacert"]);
    curl.arg(cloud.ca()).arg(format!("{}{path}", cloud.api_url(service)?));
    curl.args(request.into_iter().flat_map(|request| ["--json", request]));
    let stdout = output(&mut curl)?;
    let (body, code) = stdout.rsplit_once('\n').context("curl printed no status code")?;
    Ok((code.to_owned(), body.to_owned()))
}

fn authorization(cloud: &Cloud) -> Result<String> {
    Ok(format!("Authorization: Bearer {}", fs::read_to_string(cloud.token_file())?.trim()))
}

struct Schemathesis {
    program: PathBuf,
    dir: PathBuf,
    seed: u64,
}

impl Schemathesis {
    /// Fuzzes `services` concurrently.
    async fn fuzz(&self, cloud: &Cloud, services: &[&str]) -> Result<()> {
        let mut runs = Vec::new();
        for service in services {
            let log = self.dir.join(format!("schemathesis-{service}.log"));
            runs.push((service, self.start(cloud, service, &log)?, log));
        }
        for (service, mut process, log) in runs {
            let description = format!("schemathesis at {service}");
            let status =
                wait_for(&description, FUZZ_TIMEOUT, async || process.ended().ok().flatten()).await?;
            let stdout = fs::read_to_string(log)?;
            let (_, failures) = stdout.split_once("= FAILURES =").unwrap_or(("", &stdout));
            ensure!(status.success(), "{service} violates its OpenAPI document:\n{failures}");
            let cases = stdout.lines().find(|line| line.contains(" generated, "));
            print_note(&format!("{service}: {}", cases.context("no test cases were generated")?.trim()));
        }
        Ok(())
    }

    fn start(&self, cloud: &Cloud, service: &str, log: &Path) -> Result<Process> {
        let chdir = format!("--chdir={}", self.dir.display());
        let program = self.program.display().to_string();
        let ca = cloud.ca().display().to_string();
        let url = format!("{}/openapi.json", cloud.api_url(service)?);
        let seed = self.seed.to_string();
        let authorization = authorization(cloud)?;
        let args = [
            chdir.as_str(),
            &program,
            "run",
            &url,
            "--header",
            &authorization,
            "--tls-verify",
            &ca,
            "--seed",
            &seed,
        ];
        let args: Vec<_> = args.into_iter().chain(OPTIONS.split_whitespace()).collect();
        Process::start("env", &args, log)
    }
}
