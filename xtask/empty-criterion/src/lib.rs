//! Replaces criterion, which porcupine-rs 0.3 lists as a dependency although only its benchmarks use it.
