//! Writes, scans and deletes records in both consistency modes, and leaves none behind.
//!
//! Usage: `namespaced ENDPOINT CA_FILE TOKEN_FILE`

use std::{env, error::Error, fs, io};

use flaredb_client::{ClientConfig, RdbClient, Tls};
use flaredb_proto::v1::{CreateNamespaceRequest, NamespaceMode};

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let args: Vec<String> = env::args().skip(1).collect();
    run(&args, &mut io::stdout()).await
}

pub(crate) async fn run(args: &[String], output: &mut impl io::Write) -> Result<(), Box<dyn Error>> {
    let [endpoint, ca_file, token_file] = args else {
        return Err("usage: namespaced ENDPOINT CA_FILE TOKEN_FILE".into());
    };
    let config = ClientConfig {
        endpoints: vec![endpoint.clone()],
        tls: Some(Tls { ca: fs::read(ca_file)?, identity: None }),
        token: Some(fs::read_to_string(token_file)?.trim().to_owned()),
        ..ClientConfig::default()
    };
    let client = RdbClient::connect(config).await?;
    let key = b"/example/greeting".to_vec();

    // Strong: each write names the version that it expects. Version 0 means absent.
    let mut records = client.namespace("default");
    let created = records.cas_put(key.clone(), b"hello".to_vec(), 0).await?;
    let version = created.ok_or("/example/greeting already exists")?;
    for (key, value) in records.scan_prefix(b"/example/".to_vec()).await? {
        writeln!(output, "{} = {}", key.escape_ascii(), value.escape_ascii())?;
    }
    let deleted = records.cas_delete(key.clone(), version + 1).await?;
    writeln!(output, "deleted with a wrong version: {deleted}")?;
    let deleted = records.cas_delete(key.clone(), version).await?;
    writeln!(output, "deleted with its version: {deleted}")?;

    // Eventual: the last writer wins.
    let request = CreateNamespaceRequest {
        name: "example-cache".to_owned(),
        mode: NamespaceMode::Eventual.into(),
        // Keeps this program compiling when a later release adds a field to the message.
        ..Default::default()
    };
    let namespace = client.namespaces().create(request).await?;
    let mut cache = client.namespace(&namespace.name);
    cache.raw_put(key.clone(), b"hello".to_vec()).await?;
    cache.raw_delete(key.clone()).await?;
    let value = cache.raw_get(key).await?;
    writeln!(output, "after raw_delete: {value:?}")?;
    client.namespaces().delete(&namespace.name).await?;
    Ok(())
}
