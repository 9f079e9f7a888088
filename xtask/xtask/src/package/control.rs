//! The package's control file and maintainer scripts (deb-control(5), deb-postinst(5)).

use std::{path::Path, process::Command};

use anyhow::Result;

use super::{Entry, PHOTON, Tree, archive::architecture};
use crate::process::output;

/// Makes the user that servers run as. Nothing is started: a cloud is, by `photon up`.
const AFTER_INSTALL: &str = "\
#!/bin/sh
set -e
if [ \"$1\" = configure ]; then
    getent passwd photon > /dev/null ||
        useradd --system --user-group --no-create-home --home-dir /var/lib/photon --shell /usr/sbin/nologin photon
    [ ! -d /run/systemd/system ] || systemctl daemon-reload
fi
";

/// Data and configuration stay, whoever removes the program.
const BEFORE_REMOVAL: &str = "\
#!/bin/sh
set -e
if [ \"$1\" = remove ] && [ -d /run/systemd/system ]; then
    /usr/bin/photon uninstall || true
    systemctl disable --quiet --now chainfire fiberlb flaredb flashdns lightningstor plasmavmc prismnet || true
fi
";

/// A purge also takes what only leads to the program. Keys and settings are needed to read the data, so they stay with it.
const AFTER_REMOVAL: &str = "\
#!/bin/sh
set -e
[ ! -d /run/systemd/system ] || systemctl daemon-reload
if [ \"$1\" = purge ] && [ -d /var/lib/photon ]; then
    rm -rf /var/lib/photon/bin /var/lib/photon/logs
    echo 'The data of PhotonCloud stays in /var/lib/photon and /etc/photon, until you delete it.'
fi
";

/// What is in the package beside its files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Control(String);

impl Control {
    /// The files that `dpkg` keeps.
    pub(super) fn tree(&self) -> Tree {
        Tree::from([
            ("control".to_owned(), Entry::Text(self.0.clone().into_bytes())),
            ("postinst".to_owned(), Entry::Program(AFTER_INSTALL.into())),
            ("postrm".to_owned(), Entry::Program(AFTER_REMOVAL.into())),
            ("prerm".to_owned(), Entry::Program(BEFORE_REMOVAL.into())),
        ])
    }
}

/// Finds out what the program needs.
pub(super) fn of(photon: &Path, tree: &Tree, version: &str) -> Result<Control> {
    let needed = output(Command::new("readelf").args(["--version-info", "--wide"]).arg(photon))?;
    let bytes: usize = tree.values().map(size).sum();
    Ok(Control(format!(
        "Package: {PHOTON}\n\
         Version: {version}\n\
         Architecture: {}\n\
         Maintainer: PhotonCloud <photon@localhost>\n\
         Installed-Size: {}\n\
         Depends: {}, passwd\n\
         Recommends: bzip2, curl, iproute2, nftables, openssh-client, ovmf, qemu-system-x86, qemu-utils, swtpm, \
         wireguard-go, wireguard-tools\n\
         Section: admin\n\
         Priority: optional\n\
         Description: private cloud in one program\n \
         Virtual machines, networks, load balancers, object storage and DNS, on one\n \
         machine or many. `photon up` starts it.\n",
        architecture(),
        bytes.div_ceil(1024),
        libraries(&needed),
    )))
}

fn size(entry: &Entry) -> usize {
    match entry {
        Entry::Program(bytes) | Entry::Text(bytes) => bytes.len(),
        Entry::Link(_) | Entry::Folder => 0,
    }
}

/// The packages of the libraries, in the versions that have all the functions which the program calls, by what `readelf` says.
fn libraries(needed: &str) -> String {
    let newest = |prefix: &str| {
        let versions =
            needed.split_whitespace().filter_map(|word| word.strip_prefix(prefix)?.parse::<u32>().ok());
        versions.max().unwrap_or_default()
    };
    let compiler = match newest("GLIBCXX_3.4.") {
        ..=28 => "9",
        29 => "11",
        30 => "12",
        31 | 32 => "13",
        33 => "14",
        _ => "15",
    };
    format!("libc6 (>= 2.{}), libgcc-s1, libstdc++6 (>= {compiler})", newest("GLIBC_2."))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn package_needs_libraries_that_are_as_new_as_its_program() {
        let needed = "  0x0010:   Name: GLIBC_2.34  Flags: none  Version: 21\n\
                      0x0020:   Name: GLIBC_2.2.5  Flags: none  Version: 5\n\
                      0x0030:   Name: GLIBCXX_3.4.30  Flags: none  Version: 9\n";
        assert_eq!(libraries(needed), "libc6 (>= 2.34), libgcc-s1, libstdc++6 (>= 12)");
    }
}
