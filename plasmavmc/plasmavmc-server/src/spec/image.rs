//! Validates image specifications. Contents are checked on import.

use plasmavmc_proto::v1::ImageSpec;

use super::{Invalid, in_range, instance::MEMORY_MIB_MAX, needed_name, tags, text, text_within};

/// What Linux takes on x86 (`COMMAND_LINE_SIZE`).
const KERNEL_ARGUMENTS_BYTES_MAX: usize = 2_047;

/// Refuses an image of which something is said that is never accepted.
pub(crate) fn image(spec: &ImageSpec) -> Result<(), Invalid> {
    needed_name(&spec.name)?;
    text("description", &spec.description)?;
    in_range("memory_mib_min", spec.memory_mib_min, 0..=MEMORY_MIB_MAX)?;
    text_within("kernel_arguments", &spec.kernel_arguments, KERNEL_ARGUMENTS_BYTES_MAX)?;
    tags(&spec.tags)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spec::examples::refusal;

    #[test]
    fn image_has_a_name() {
        let named = |name: &str| ImageSpec { name: name.to_owned(), ..ImageSpec::default() };
        image(&named("Debian 12 (bookworm)")).unwrap();
        assert_eq!(refusal(image(&named(""))), "name: nothing is not accepted; accepted: a name");
        let long = ImageSpec { kernel_arguments: "x".repeat(2_048), ..named("linux") };
        assert!(refusal(image(&long)).starts_with("kernel_arguments: a text of 2048 bytes"));
    }
}
