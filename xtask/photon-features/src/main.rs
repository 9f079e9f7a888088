//! Never built: a package needs one target. Its manifest explains its purpose.

fn main() {}
