//! A minimal OVSDB client (RFC 7047) for OVN's northbound database.

use std::{iter, path::PathBuf};

use anyhow::{Result, bail, ensure};
use serde_json::{Deserializer, Value, json};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::UnixStream,
};

const DATABASE: &str = "OVN_Northbound";
const WAIT_MS_MAX: u32 = 300_000;

/// Opens a new connection for each transaction.
#[derive(Debug)]
pub(super) struct Northbound {
    socket: PathBuf,
    /// The last `nb_cfg` sequence number written.
    nb_cfg: u32,
}

impl Northbound {
    pub(super) fn new(socket: PathBuf) -> Self {
        Self { socket, nb_cfg: 0 }
    }

    /// Runs `operations` atomically and returns the result of each.
    pub(super) async fn transact(&self, operations: Vec<Value>) -> Result<Vec<Value>> {
        let mut stream = UnixStream::connect(&self.socket).await?;
        let parameters: Vec<_> = iter::once(json!(DATABASE)).chain(operations).collect();
        let request = json!({ "method": "transact", "params": parameters, "id": 0 });
        stream.write_all(request.to_string().as_bytes()).await?;
        let mut received = Vec::new();
        loop {
            ensure!(stream.read_buf(&mut received).await? > 0, "the database has closed the connection");
            let read_bytes = {
                let mut messages = Deserializer::from_slice(&received).into_iter::<Value>();
                while let Some(Ok(message)) = messages.next() {
                    if message["method"] != "echo" {
                        return parse_results(message);
                    }
                    // Reply to the server's keepalive.
                    let response = json!({ "id": message["id"], "result": message["params"], "error": null });
                    stream.write_all(response.to_string().as_bytes()).await?;
                }
                messages.byte_offset()
            };
            received.drain(..read_bytes);
        }
    }

    pub(super) async fn wait_for_ports_up(&self) -> Result<()> {
        let down = json!([["up", "!=", true]]);
        self.wait("Logical_Switch_Port", &down, "name", &json!([])).await
    }

    /// Runs `operations` and waits until every node has applied them and all earlier changes.
    pub(super) async fn apply_and_wait(&mut self, mut operations: Vec<Value>) -> Result<()> {
        self.nb_cfg += 1;
        let row = json!({ "nb_cfg": self.nb_cfg });
        operations.push(json!({ "op": "update", "table": "NB_Global", "where": [], "row": row }));
        self.transact(operations).await?;
        self.wait("NB_Global", &json!([]), "hv_cfg", &json!([{ "hv_cfg": self.nb_cfg }])).await
    }

    /// Waits until `column` of the rows matching `condition` equals `rows`.
    async fn wait(&self, table: &str, condition: &Value, column: &str, rows: &Value) -> Result<()> {
        let wait = json!({
            "op": "wait", "table": table, "where": condition, "columns": [column], "until": "==", "rows": rows,
            "timeout": WAIT_MS_MAX,
        });
        self.transact(vec![wait]).await.map(drop)
    }
}

fn parse_results(mut response: Value) -> Result<Vec<Value>> {
    match response["result"].take() {
        Value::Array(results) => match results.iter().find(|result| result.get("error").is_some()) {
            Some(error) => bail!("OVSDB operation failed: {error}"),
            None => Ok(results),
        },
        _ => bail!("OVSDB request failed: {response}"),
    }
}

/// Inserts a row that other operations in the transaction can refer to as `name`.
pub(super) fn insert(table: &str, name: &str, row: Value) -> Value {
    json!({ "op": "insert", "table": table, "uuid-name": name, "row": row })
}

/// A reference to a row inserted by the same transaction.
pub(super) fn named(name: &str) -> Value {
    json!(["named-uuid", name])
}

/// Mutates a set in the named row. `mutation` is `[column, "insert" or "delete", value]`.
pub(super) fn mutate(table: &str, name: &str, mutation: Value) -> Value {
    json!({ "op": "mutate", "table": table, "where": [["name", "==", name]], "mutations": [mutation] })
}

/// Updates columns of the named row.
pub(super) fn update(table: &str, name: &str, columns: Value) -> Value {
    json!({ "op": "update", "table": table, "where": [["name", "==", name]], "row": columns })
}
