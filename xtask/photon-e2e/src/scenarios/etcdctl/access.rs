//! Users, roles and permissions.

use anyhow::{Result, ensure};

use super::{Etcdctl, expect_error, expect_output};

const ROOT: [&str; 2] = ["--user", "root:secret"];

/// With authentication enabled, users are limited to their roles. Disabling it restores full access.
pub(super) fn check_authorization(ctl: &Etcdctl) -> Result<()> {
    ctl.run(&["user", "add", "root:secret"])?;
    ctl.run(&["role", "add", "root"])?;
    ctl.run(&["user", "grant-role", "root", "root"])?;
    ctl.run(&["user", "add", "ada:lovelace"])?;
    ctl.run(&["role", "add", "reader"])?;
    ctl.run(&["role", "grant-permission", "reader", "--prefix=true", "read", "/open/"])?;
    ctl.run(&["role", "grant-permission", "reader", "readwrite", "/hers"])?;
    ctl.run(&["user", "grant-role", "ada", "reader"])?;
    ctl.run(&["put", "/open/1", "x"])?;
    expect_output(&ctl.run(&["auth", "enable"])?, "Authentication Enabled\n")?;
    let result = check_permissions_enforced(ctl);
    expect_output(&ctl.run(&["auth", "disable", ROOT[0], ROOT[1]])?, "Authentication Disabled\n")?;
    result?;
    expect_output(&ctl.run(&["del", "/open/1"])?, "1\n")
}

fn check_permissions_enforced(ctl: &Etcdctl) -> Result<()> {
    let as_ada = |args: &[&str]| {
        let args: Vec<_> = args.iter().copied().chain(["--user", "ada:lovelace"]).collect();
        ctl.run(&args)
    };
    expect_output(&as_ada(&["get", "/open/1", "--print-value-only"])?, "x\n")?;
    expect_output(&as_ada(&["put", "/hers", "y"])?, "OK\n")?;
    expect_error(as_ada(&["put", "/open/1", "y"]), "permission denied")?;
    expect_error(as_ada(&["get", "/", "--prefix"]), "permission denied")?;
    expect_error(as_ada(&["role", "add", "more"]), "permission denied")?;
    expect_error(ctl.run(&["get", "/open/1"]), "user name is empty")?;
    expect_error(ctl.run(&["get", "/open/1", "--user", "ada:wrong"]), "authentication failed")?;
    let output = ctl.run(&["user", "get", "ada", "--detail", ROOT[0], ROOT[1]])?;
    ensure!(output.contains("reader") && output.contains("/hers"), "`user get` printed {output:?}");
    expect_output(&ctl.run(&["del", "/hers", ROOT[0], ROOT[1]])?, "1\n")?;
    ctl.run(&["user", "delete", "ada", ROOT[0], ROOT[1]])?;
    expect_error(as_ada(&["get", "/open/1"]), "authentication failed")
}
