//! The package's control file and maintainer scripts (deb-control(5), deb-postinst(5)).

use std::{path::Path, process::Command};

use anyhow::Result;

use super::{Entry, PHOTON, Tree, archive::architecture};
use crate::process::output;

/// Creates the user that the servers run as. It starts nothing; `photon up` does that.
///
/// Ubuntu confines `swtpm` with AppArmor. The local rules allow it an instance's TPM state, its lock file and
/// its socket to QEMU. They are added even if `swtpm` is only installed later.
const POSTINST: &str = "\
#!/bin/sh
set -e
if [ \"$1\" = configure ]; then
    getent passwd photon > /dev/null ||
        useradd --system --user-group --no-create-home --home-dir /var/lib/photon --shell /usr/sbin/nologin photon
    [ ! -d /run/systemd/system ] || systemctl daemon-reload
    rules=/etc/apparmor.d/local/usr.bin.swtpm
    if [ -d /etc/apparmor.d/local ] && ! grep -qs '# PhotonCloud$' $rules; then
        [ ! -s $rules ] || echo >> $rules
        printf '%s, # PhotonCloud\\n' '/**/volumes/*.tpm rwk' '/**/guests/*/tpm/guest wk' \\
            'unix (send, receive) type=stream addr=none' >> $rules
        profile=/etc/apparmor.d/usr.bin.swtpm
        [ ! -f $profile ] || apparmor_parser --replace --skip-read-cache $profile || true
    fi
    if find /proc/[0-9]*/exe -maxdepth 0 -lname '/usr/bin/photon* (deleted)' 2> /dev/null | grep -q .; then
        echo 'PhotonCloud still runs the old program. Give this package to: photon upgrade FILE'
        echo 'For other setups, see /usr/share/doc/photon/docs/operations/upgrading.md.'
    fi
fi
";

/// Stops the services and removes their kernel objects. Data and configuration are kept.
const PRERM: &str = "\
#!/bin/sh
set -e
if [ \"$1\" = remove ]; then
    # Units of `photon up --install` have the same names, and must first shut down their instances.
    if [ -d /run/systemd/system ]; then
        [ ! -e /etc/systemd/system/photon-guests.service ] || systemctl stop photon-guests.service || true
        systemctl disable --quiet --now chainfire fiberlb flaredb flashdns lightningstor plasmavmc prismnet || true
    fi
    /usr/bin/photon uninstall --yes || echo 'Network state of PhotonCloud may remain until the next boot.' >&2
fi
";

/// A purge also deletes the links to the binary and the logs. Keys and settings stay, because they are needed
/// to read the data.
const POSTRM: &str = "\
#!/bin/sh
set -e
[ ! -d /run/systemd/system ] || systemctl daemon-reload
rules=/etc/apparmor.d/local/usr.bin.swtpm
if [ \"$1\" = remove ] && grep -qs '# PhotonCloud$' $rules; then
    sed -i '/# PhotonCloud$/d' $rules
    profile=/etc/apparmor.d/usr.bin.swtpm
    [ ! -f $profile ] || apparmor_parser --replace --skip-read-cache $profile || true
fi
if [ \"$1\" = purge ] && [ -d /var/lib/photon ]; then
    rm -rf /var/lib/photon/bin /var/lib/photon/logs
    echo 'The data of PhotonCloud stays in /var/lib/photon and /etc/photon, until you delete it.'
fi
";

/// The text of the package's control file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Control(String);

impl Control {
    /// Returns the contents of `control.tar`.
    pub(super) fn tree(&self) -> Tree {
        Tree::from([
            ("control".to_owned(), Entry::Text(self.0.clone().into_bytes())),
            ("postinst".to_owned(), Entry::Program(POSTINST.into())),
            ("postrm".to_owned(), Entry::Program(POSTRM.into())),
            ("prerm".to_owned(), Entry::Program(PRERM.into())),
        ])
    }
}

/// Generates the control file, with library dependencies derived from the binary.
pub(super) fn generate(photon: &Path, tree: &Tree, version: &str) -> Result<Control> {
    let version_info = output(Command::new("readelf").args(["--version-info", "--wide"]).arg(photon))?;
    let bytes: usize = tree.values().map(size).sum();
    Ok(Control(format!(
        "Package: {PHOTON}\n\
         Version: {version}\n\
         Architecture: {}\n\
         Maintainer: PhotonCloud <photon@localhost>\n\
         Installed-Size: {}\n\
         Depends: {}, passwd\n\
         Recommends: bzip2, curl, iproute2, nftables, openssh-client, ovmf, qemu-system-x86, qemu-utils, swtpm, \
         wireguard-go, wireguard-tools, xz-utils, zstd\n\
         Section: admin\n\
         Priority: optional\n\
         Description: private cloud in one program\n \
         Virtual machines, networks, load balancers, object storage and DNS, on one\n \
         machine or many. `photon up` starts it.\n",
        architecture(),
        bytes.div_ceil(1024),
        library_dependencies(&version_info),
    )))
}

fn size(entry: &Entry) -> usize {
    match entry {
        Entry::Program(bytes) | Entry::Text(bytes) => bytes.len(),
        Entry::Link(_) | Entry::Directory => 0,
    }
}

/// Derives the minimum library package versions from the symbol versions in `readelf`'s output.
fn library_dependencies(version_info: &str) -> String {
    let newest = |prefix: &str| {
        let versions =
            version_info.split_whitespace().filter_map(|word| word.strip_prefix(prefix)?.parse::<u32>().ok());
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
    fn dependencies_follow_newest_symbol_versions() {
        let version_info = "  0x0010:   Name: GLIBC_2.34  Flags: none  Version: 21\n\
                      0x0020:   Name: GLIBC_2.2.5  Flags: none  Version: 5\n\
                      0x0030:   Name: GLIBCXX_3.4.30  Flags: none  Version: 9\n";
        assert_eq!(library_dependencies(version_info), "libc6 (>= 2.34), libgcc-s1, libstdc++6 (>= 12)");
    }
}
