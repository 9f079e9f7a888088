//! An instance's console output.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use futures::TryStreamExt as _;
use photon_records::unix_ms;
use photon_runtime::Action;
use plasmavmc_proto::v1::{ReadConsoleRequest, ReadConsoleResponse, consoles_server::Consoles as _};

use super::{Call, fault::Fault, ids, xml::Xml};

/// The amount of console output that EC2 retains.
const OUTPUT_BYTES_MAX: u64 = 64 << 10;

pub(super) async fn output(mut call: Call) -> Result<Xml, Fault> {
    let id_or_name = call.form.required("InstanceId")?;
    // Ignored: the output is always the latest.
    call.form.flag("Latest")?;
    call.validate_and_authorize(Action::Read)?;
    let request = ReadConsoleRequest {
        instance: ids::from_ec2(ids::INSTANCE, &id_or_name),
        last_bytes: OUTPUT_BYTES_MAX,
        ..ReadConsoleRequest::default()
    };
    let chunks = call.api().read_console(call.request(request)).await?.into_inner();
    let append = |mut buffer: Vec<u8>, ReadConsoleResponse { data }| async move {
        buffer.extend(data);
        Ok(buffer)
    };
    let output = chunks.try_fold(Vec::new(), append).await?;
    Ok(Xml::default()
        .text("instanceId", id_or_name)
        .text("timestamp", ids::timestamp(i64::try_from(unix_ms()).unwrap_or_default()))
        .text("output", STANDARD.encode(output)))
}
