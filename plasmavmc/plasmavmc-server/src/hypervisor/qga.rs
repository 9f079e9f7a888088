//! Messages of the QEMU guest agent, named as in its schema, with only the members that PlasmaVMC uses.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use qapi_spec::Empty;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};

use super::wire::commands;

commands! {
    GuestExec: "guest-exec" => Process,
    GuestExecStatus: "guest-exec-status" => ProcessStatus,
    GuestFsfreezeFreeze: "guest-fsfreeze-freeze" => i64,
    GuestFsfreezeThaw: "guest-fsfreeze-thaw" => i64,
    GuestPing: "guest-ping" => Empty,
    GuestSetTime: "guest-set-time" => Empty,
    GuestSync: "guest-sync" => i64,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct GuestExec {
    pub(super) path: String,
    pub(super) arg: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty", serialize_with = "to_base64")]
    pub(super) input_data: Vec<u8>,
    pub(super) capture_output: bool,
}

#[derive(Debug, Serialize)]
pub(super) struct GuestExecStatus {
    pub(super) pid: i64,
}

#[derive(Debug, Serialize)]
pub(super) struct GuestFsfreezeFreeze {}

#[derive(Debug, Serialize)]
pub(super) struct GuestFsfreezeThaw {}

#[derive(Debug, Serialize)]
pub(super) struct GuestPing {}

#[derive(Debug, Serialize)]
pub(super) struct GuestSetTime {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) time: Option<i64>,
}

#[derive(Debug, Serialize)]
pub(super) struct GuestSync {
    pub(super) id: i64,
}

#[derive(Debug, Deserialize)]
pub(super) struct Process {
    pub(super) pid: i64,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct ProcessStatus {
    pub(super) exited: bool,
    pub(super) exitcode: Option<i64>,
    pub(super) signal: Option<i64>,
    #[serde(default, deserialize_with = "from_base64")]
    pub(super) out_data: Vec<u8>,
    #[serde(default, deserialize_with = "from_base64")]
    pub(super) err_data: Vec<u8>,
    pub(super) out_truncated: Option<bool>,
    pub(super) err_truncated: Option<bool>,
}

fn to_base64<S: Serializer>(data: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&STANDARD.encode(data))
}

fn from_base64<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<u8>, D::Error> {
    let text = Option::<String>::deserialize(deserializer)?;
    STANDARD.decode(text.unwrap_or_default()).map_err(D::Error::custom)
}

#[cfg(test)]
mod tests {
    use serde_json::{json, to_value};

    use super::*;

    #[test]
    fn input_is_sent_in_base64_unless_empty() {
        let mut command = GuestExec {
            path: "cat".to_owned(),
            arg: Vec::new(),
            input_data: Vec::new(),
            capture_output: true,
        };
        assert_eq!(to_value(&command).unwrap(), json!({ "path": "cat", "arg": [], "capture-output": true }));
        command.input_data = b"hi".to_vec();
        assert_eq!(to_value(&command).unwrap()["input-data"], "aGk=");
    }
}
