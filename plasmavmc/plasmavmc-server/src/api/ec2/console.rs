//! An instance's console output.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use futures::TryStreamExt as _;
use photon_records::unix_ms;
use photon_runtime::Action;
use plasmavmc_proto::v1::{ReadConsoleRequest, ReadConsoleResponse, consoles_server::Consoles as _};

use super::{Call, fault::Fault, ids, xml::Xml};

/// As much as EC2 keeps.
const LAST_BYTES: u64 = 64 << 10;

pub(super) async fn output(mut call: Call) -> Result<Xml, Fault> {
    let named = call.form.needed("InstanceId")?;
    // It is always the latest.
    call.form.flag("Latest")?;
    call.begin(Action::Read)?;
    let request = ReadConsoleRequest {
        instance: ids::named(ids::INSTANCE, &named),
        last_bytes: LAST_BYTES,
        ..ReadConsoleRequest::default()
    };
    let written = call.api().read_console(call.request(request)).await?.into_inner();
    let join = |mut all: Vec<u8>, ReadConsoleResponse { data }| async move {
        all.extend(data);
        Ok(all)
    };
    let written = written.try_fold(Vec::new(), join).await?;
    Ok(Xml::default()
        .text("instanceId", named)
        .text("timestamp", ids::time(i64::try_from(unix_ms()).unwrap_or_default()))
        .text("output", STANDARD.encode(written)))
}
