//! Instance types. Each size has exactly one name, so an instance shows the type that was requested.

use photon_runtime::Action;

use super::{
    Call,
    fault::{Code, Fault},
    form::Form,
    lists::Filters,
    xml::Xml,
};

/// AWS's names, with processors and MiB of memory.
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
/// Other sizes say what they are, such as `photon.3x1536`.
const OWN: &str = "photon.";

/// A type with its processors and MiB of memory.
type Size = (String, u32, u32);

/// What an instance of this size is called.
pub(super) fn name(cpus: u32, memory_mib: u32) -> String {
    let known = TYPES.iter().find(|(_, own_cpus, own_mib)| (*own_cpus, *own_mib) == (cpus, memory_mib));
    known.map_or_else(|| format!("{OWN}{cpus}x{memory_mib}"), |(name, ..)| (*name).to_owned())
}

/// Processors and MiB of memory.
pub(super) fn size(name: &str) -> Result<(u32, u32), Fault> {
    let own = || {
        let (cpus, memory_mib) = name.strip_prefix(OWN)?.split_once('x')?;
        Some((cpus.parse().ok()?, memory_mib.parse().ok()?))
    };
    let known = TYPES.iter().find(|(known, ..)| *known == name).map(|(_, cpus, mib)| (*cpus, *mib));
    known.or_else(own).ok_or_else(|| {
        let words = format!(
            "There is no instance type {name:?}; there are {}, and others are written as {OWN}<processors>x<MiB of memory>",
            TYPES.map(|(name, ..)| name).join(", ")
        );
        Fault::new(Code::NoInstanceType, words)
    })
}

pub(super) async fn describe(mut call: Call) -> Result<Xml, Fault> {
    let (sizes, filters) = asked(&mut call.form)?;
    call.begin(Action::Read)?;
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
    let types = filters.keep(sizes, &Size::default(), values)?;
    Ok(Xml::default().list("instanceTypeSet", types.into_iter().map(shown)))
}

/// Types that a request names, or else all that have a name of their own.
fn asked(form: &mut Form) -> Result<(Vec<Size>, Filters), Fault> {
    let mut named = form.texts("InstanceType")?;
    let filters = Filters::read(form)?;
    // There are few enough for one page.
    form.text("MaxResults");
    form.text("NextToken");
    if named.is_empty() {
        named = TYPES.map(|(name, ..)| name.to_owned()).to_vec();
    }
    let sized = |name: String| size(&name).map(|(cpus, mib)| (name, cpus, mib));
    Ok((named.into_iter().map(sized).collect::<Result<_, _>>()?, filters))
}

fn shown((name, cpus, memory_mib): Size) -> Xml {
    let processors = Xml::default().text("defaultVCpus", cpus).text("defaultCores", cpus);
    Xml::default()
        .text("instanceType", name)
        .text("currentGeneration", true)
        .text("bareMetal", false)
        .texts("supportedUsageClasses", ["on-demand"])
        .texts("supportedRootDeviceTypes", ["ebs"])
        .texts("supportedVirtualizationTypes", ["hvm"])
        .part("processorInfo", Xml::default().texts("supportedArchitectures", ["x86_64"]))
        .part("vCpuInfo", processors.text("defaultThreadsPerCore", 1))
        .part("memoryInfo", Xml::default().text("sizeInMiB", memory_mib))
        .text("instanceStorageSupported", false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_name_leads_back_to_itself() {
        for (known, cpus, memory_mib) in TYPES {
            assert_eq!(size(known).unwrap(), (cpus, memory_mib));
            assert_eq!(name(cpus, memory_mib), known);
        }
        assert_eq!((name(3, 1_536).as_str(), size("photon.3x1536").unwrap()), ("photon.3x1536", (3, 1_536)));
        for wrong in ["", "t9.huge", "photon.3", "photon.x", "photon.3x-1"] {
            assert_eq!(size(wrong).unwrap_err().code, Code::NoInstanceType, "{wrong}");
        }
    }
}
