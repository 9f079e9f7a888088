//! Validates image specifications. Contents are checked on import.

use plasmavmc_proto::v1::ImageSpec;

use super::{
    InvalidField, in_range, instance::MEMORY_MIB_MAX, validate_required_name, validate_tags, validate_text,
    validate_text_with_limit,
};

/// Linux's limit on x86 (`COMMAND_LINE_SIZE`).
const KERNEL_ARGUMENTS_BYTES_MAX: usize = 2_047;

/// Validates an image's metadata.
pub(crate) fn validate_image(spec: &ImageSpec) -> Result<(), InvalidField> {
    validate_required_name(&spec.name)?;
    validate_text("description", &spec.description)?;
    in_range("memory_mib_min", spec.memory_mib_min, 0..=MEMORY_MIB_MAX)?;
    validate_text_with_limit("kernel_arguments", &spec.kernel_arguments, KERNEL_ARGUMENTS_BYTES_MAX)?;
    validate_tags(&spec.tags)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spec::examples::error_message;

    #[test]
    fn rejects_empty_name_and_long_kernel_arguments() {
        let named = |name: &str| ImageSpec { name: name.to_owned(), ..ImageSpec::default() };
        validate_image(&named("Debian 12 (bookworm)")).unwrap();
        assert_eq!(
            error_message(validate_image(&named(""))),
            "name: nothing is not accepted; accepted: a name"
        );
        let long = ImageSpec { kernel_arguments: "x".repeat(2_048), ..named("linux") };
        assert!(error_message(validate_image(&long)).starts_with("kernel_arguments: a string of 2048 bytes"));
    }
}
