//! Instance types. Each size has exactly one name, so an instance shows the type that was requested.

use photon_runtime::Action;

use super::{
    Call,
    fault::{Code, Fault},
    form::Form,
    lists::Filters,
    xml::Xml,
};

/// AWS type names with their vCPUs and memory in MiB.
const TYPES: [(&str, u32, u32); 22] = [
    ("t2.nano", 1, 512),
    ("t2.micro", 1, 1_024),
    ("t2.small", 1, 2_048),
    ("t3.nano", 2, 512),
    ("t3.micro", 2, 1_024),
    ("t3.small", 2, 2_048),
    ("t3.medium", 2, 4_096),
    ("t3.large", 2, 8_192),
    ("t3.xlarge", 4, 16_384),
    ("t3.2xlarge", 8, 32_768),
    ("c5.xlarge", 4, 8_192),
    ("c5.2xlarge", 8, 16_384),
    ("c5.4xlarge", 16, 32_768),
    ("c5.9xlarge", 36, 73_728),
    ("m5.4xlarge", 16, 65_536),
    ("m5.8xlarge", 32, 131_072),
    ("m5.12xlarge", 48, 196_608),
    ("m5.16xlarge", 64, 262_144),
    ("r5.large", 2, 16_384),
    ("r5.xlarge", 4, 32_768),
    ("r5.2xlarge", 8, 65_536),
    ("r5.4xlarge", 16, 131_072),
];
/// The prefix for other sizes, such as `photon.3x1536`.
const CUSTOM_PREFIX: &str = "photon.";

/// A type name with its vCPUs and memory in MiB.
type Size = (String, u32, u32);

/// Returns the name of the instance type with this size.
pub(super) fn name(cpus: u32, memory_mib: u32) -> String {
    let standard =
        TYPES.iter().find(|(_, type_cpus, type_mib)| (*type_cpus, *type_mib) == (cpus, memory_mib));
    standard.map_or_else(|| format!("{CUSTOM_PREFIX}{cpus}x{memory_mib}"), |(name, ..)| (*name).to_owned())
}

/// Returns an instance type's vCPUs and memory in MiB.
pub(super) fn size(name: &str) -> Result<(u32, u32), Fault> {
    let custom = || {
        let (cpus, memory_mib) = name.strip_prefix(CUSTOM_PREFIX)?.split_once('x')?;
        Some((cpus.parse().ok()?, memory_mib.parse().ok()?))
    };
    let standard = TYPES.iter().find(|(standard, ..)| *standard == name).map(|(_, cpus, mib)| (*cpus, *mib));
    standard.or_else(custom).ok_or_else(|| {
        let message = format!(
            "There is no instance type {name:?}; there are {}, and others are written as {CUSTOM_PREFIX}<processors>x<MiB of memory>",
            TYPES.map(|(name, ..)| name).join(", ")
        );
        Fault::new(Code::NoInstanceType, message)
    })
}

pub(super) async fn describe(mut call: Call) -> Result<Xml, Fault> {
    let (sizes, filters) = parse_describe(&mut call.form)?;
    call.validate_and_authorize(Action::Read)?;
    let values = |(name, cpus, mib): &Size, filter: &str| {
        Some(match filter {
            "instance-type" => vec![name.clone()],
            "vcpu-info.default-vcpus" => vec![cpus.to_string()],
            "memory-info.size-in-mib" => vec![mib.to_string()],
            "processor-info.supported-architecture" => vec!["x86_64".to_owned()],
            "current-generation" => vec!["true".to_owned()],
            _ => return None,
        })
    };
    let types = filters.apply(sizes, &Size::default(), values)?;
    Ok(Xml::default().list("instanceTypeSet", types.into_iter().map(type_xml)))
}

/// Returns the requested types, which default to all standard ones, and the filters.
fn parse_describe(form: &mut Form) -> Result<(Vec<Size>, Filters), Fault> {
    let mut names = form.string_list("InstanceType")?;
    let filters = Filters::parse(form)?;
    // Pagination is ignored, because all types fit on one page.
    form.text("MaxResults");
    form.text("NextToken");
    if names.is_empty() {
        names = TYPES.map(|(name, ..)| name.to_owned()).to_vec();
    }
    let with_size = |name: String| size(&name).map(|(cpus, mib)| (name, cpus, mib));
    Ok((names.into_iter().map(with_size).collect::<Result<_, _>>()?, filters))
}

fn type_xml((name, cpus, memory_mib): Size) -> Xml {
    let processors = Xml::default().text("defaultVCpus", cpus).text("defaultCores", cpus);
    Xml::default()
        .text("instanceType", name)
        .text("currentGeneration", true)
        .text("bareMetal", false)
        .text_list("supportedUsageClasses", ["on-demand"])
        .text_list("supportedRootDeviceTypes", ["ebs"])
        .text_list("supportedVirtualizationTypes", ["hvm"])
        .element("processorInfo", Xml::default().text_list("supportedArchitectures", ["x86_64"]))
        .element("vCpuInfo", processors.text("defaultThreadsPerCore", 1))
        .element("memoryInfo", Xml::default().text("sizeInMiB", memory_mib))
        .text("instanceStorageSupported", false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn type_names_round_trip() {
        for (standard, cpus, memory_mib) in TYPES {
            assert_eq!(size(standard).unwrap(), (cpus, memory_mib));
            assert_eq!(name(cpus, memory_mib), standard);
        }
        assert_eq!((name(3, 1_536).as_str(), size("photon.3x1536").unwrap()), ("photon.3x1536", (3, 1_536)));
        for invalid in ["", "t9.huge", "photon.3", "photon.x", "photon.3x-1"] {
            assert_eq!(size(invalid).unwrap_err().code, Code::NoInstanceType, "{invalid}");
        }
    }
}
