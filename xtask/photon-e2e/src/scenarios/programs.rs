//! Programs that have no client of gRPC call the control APIs by HTTP: curl, and schemathesis, which knows of them only what the
//! documents say that the services serve.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};

use super::{Run, openstack::venv, say};
use crate::{
    cloud::{Cloud, Layout},
    isolated::Isolated,
    process::{Process, output},
    wait::wait_for,
};

const PACKAGES: [&str; 1] = ["schemathesis==4.32.5"];
/// Each service, and the document that programs are made by. The others have their records in the first one.
const SERVICES: [(&str, &str); 6] = [
    ("flaredb", include_str!("../../../../docs/openapi/flaredb.json")),
    ("flashdns", include_str!("../../../../docs/openapi/flashdns.json")),
    ("lightningstor", include_str!("../../../../docs/openapi/lightningstor.json")),
    ("fiberlb", include_str!("../../../../docs/openapi/fiberlb.json")),
    ("prismnet", include_str!("../../../../docs/openapi/prismnet.json")),
    ("plasmavmc", include_str!("../../../../docs/openapi/plasmavmc.json")),
];
/// What curl posts to a service, and the code and a part of what it gets.
const CALLS: [(&str, &str, &str, &str, &str); 9] = [
    ("flashdns", "Zones/CreateZone", r#"{"name":"example.org"}"#, "200", r#""name":"example.org.""#),
    ("flashdns", "Zones/GetZone", r#"{"name":"example.net"}"#, "404", r#"{"code":"not_found","message""#),
    ("flashdns", "Zones/ExportZone", r#"{"name":"example.org"}"#, "200", r#"{"result":{"text":""#),
    ("prismnet", "Networks/CreateNetwork", r#"{"spec":{"name":"office"}}"#, "200", r#""name":"office""#),
    ("prismnet", "Networks/GetNetwork", r#"{"netwrok":"office"}"#, "400", "unrecognized field name 'netwrok"),
    ("flaredb", "Cluster/Status", "{}", "200", r#""role":"leader""#),
    ("lightningstor", "Disks/ListDisks", "{}", "200", r#""disks":["#),
    ("fiberlb", "LoadBalancers/ListLoadBalancers", "{}", "200", r#""load_balancers":[]"#),
    ("plasmavmc", "Instances/ListInstances", "{}", "200", r#""instances":[]"#),
];
/// How schemathesis tries each call, ten times. Some only wait. The documents do not say which texts are names, addresses or ids, and `null` is as good as
/// nothing: so what it finds valid may be refused, and what it finds invalid may be taken.
const OPTIONS: &str = "--phases fuzzing --max-examples 10 --exclude-operation-id-regex _AwaitVersion$ \
                       --exclude-checks positive_data_acceptance,negative_data_rejection \
                       --continue-on-failure --no-color --generation-database none";
/// For all of that, at the services that are tried at the same time.
const ENDS_AT_MOST: Duration = Duration::from_secs(180);

/// Random calls bring about no error of a server, and no answer that its document does not know.
pub(super) async fn programs_use_the_control_apis_by_http(run: Run) -> Result<()> {
    let schemathesis = venv(&PACKAGES)?.join("bin/schemathesis");
    // Random load balancers listen anywhere.
    Isolated::start(move || play(run, schemathesis)).outcome().await
}

async fn play(run: Run, schemathesis: PathBuf) -> Result<()> {
    let wanted = Layout { objects: 1, balancers: 1, nets: 1, hosts: 1, ..Layout::default() };
    let cloud = Cloud::start(&run.folder, wanted).await?;
    for (service, document) in SERVICES {
        let (code, served) = curl(&cloud, service, "/openapi.json", None)?;
        ensure!((code.as_str(), served.trim()) == ("200", document.trim()), "{service} has another document");
    }
    for (service, call, posted, code, answer) in CALLS {
        let found = curl(&cloud, service, &format!("/photon.{service}.v1.{call}"), Some(posted))?;
        ensure!(found.0 == code && found.1.contains(answer), "{call} {posted} was answered by {found:?}");
    }
    ensure!(cloud.photon(&["net", "list"])?.contains("office"), "photon does not know curl's network");

    let schemathesis = Schemathesis { program: schemathesis, folder: run.folder, seed: run.seed };
    let [database, others @ ..] = SERVICES.map(|(service, _)| service);
    schemathesis.try_all(&cloud, &others).await?;
    schemathesis.try_all(&cloud, &[database]).await
}

/// Asks a service as the operator; returns the code and the body.
fn curl(cloud: &Cloud, service: &str, path: &str, posted: Option<&str>) -> Result<(String, String)> {
    let mut curl = Command::new("curl");
    curl.args(["-sS", "-m", "10", "-w", "\n%{http_code}", "-H", &authorization(cloud)?, "--cacert"]);
    curl.arg(cloud.ca()).arg(format!("{}{path}", cloud.api_url(service)?));
    curl.args(posted.into_iter().flat_map(|posted| ["--json", posted]));
    let told = output(&mut curl)?;
    let (body, code) = told.rsplit_once('\n').context("curl tells no code")?;
    Ok((code.to_owned(), body.to_owned()))
}

fn authorization(cloud: &Cloud) -> Result<String> {
    Ok(format!("Authorization: Bearer {}", fs::read_to_string(cloud.token_file())?.trim()))
}

struct Schemathesis {
    program: PathBuf,
    folder: PathBuf,
    seed: u64,
}

impl Schemathesis {
    /// Tries some services at the same time.
    async fn try_all(&self, cloud: &Cloud, services: &[&str]) -> Result<()> {
        let mut tried = Vec::new();
        for service in services {
            let log = self.folder.join(format!("schemathesis-{service}.log"));
            tried.push((service, self.start(cloud, service, &log)?, log));
        }
        for (service, mut process, log) in tried {
            let what = format!("schemathesis at {service}");
            let ended = wait_for(&what, ENDS_AT_MOST, async || process.ended().ok().flatten()).await?;
            let told = fs::read_to_string(log)?;
            let (_, failures) = told.split_once("= FAILURES =").unwrap_or(("", &told));
            ensure!(ended.success(), "{service} does not do what its document says:\n{failures}");
            let cases = told.lines().find(|line| line.contains(" generated, "));
            say(&format!("{service}: {}", cases.context("nothing was tried")?.trim()));
        }
        Ok(())
    }

    fn start(&self, cloud: &Cloud, service: &str, log: &Path) -> Result<Process> {
        let folder = format!("--chdir={}", self.folder.display());
        let (program, ca) = (self.program.display().to_string(), cloud.ca().display().to_string());
        let (url, seed) = (format!("{}/openapi.json", cloud.api_url(service)?), self.seed.to_string());
        let authorization = authorization(cloud)?;
        let words = [
            folder.as_str(),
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
        let words: Vec<_> = words.into_iter().chain(OPTIONS.split_whitespace()).collect();
        Process::start("env", &words, log)
    }
}
