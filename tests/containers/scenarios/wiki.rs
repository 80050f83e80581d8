//! `docs/existing-server.md` as a test: Debian's wiki moves in, fails over, is updated, gets a new node and moves
//! out, while a client edits pages and uploads files.

use anyhow::Result;
use wolfpack_vmlab::cluster::WITNESS;
use wolfpack_vmlab::guide::{self, tell};
use wolfpack_vmlab::role_disk::RoleDisk;
use wolfpack_vmlab::scenario::with_cluster;
use wolfpack_vmlab::{Debian, commands, roles};

const PACKAGES: [&str; 9] = [
    "cron",
    "curl",
    "mariadb-server",
    "mediawiki",
    "nginx",
    "php-fpm",
    "php-mysql",
    "rsync",
    "xz-utils",
];
/// A later version of a package, for apt to find.
const OFFER: &str = "mkdir -p /srv/offer/p/DEBIAN; cd /srv/offer
for version in 1 2; do
    printf '%s\\n' 'Package: wiki-skin' \"Version: 1.$version\" 'Architecture: all' 'Maintainer: root' 'Description: test' > p/DEBIAN/control
    dpkg-deb -Znone -b p $version.deb
done
dpkg -i 1.deb; { cat p/DEBIAN/control; echo Filename: ./2.deb; stat -c 'Size: %s' 2.deb; printf 'SHA256: %.64s\\n' \"$(sha256sum 2.deb)\"; } > Packages";

#[test]
fn the_wiki_of_the_manual_keeps_every_write() -> Result<()> {
    let mut options = roles::containers(Debian::Thirteen);
    options.lab.packages = PACKAGES.into();
    with_cluster("wiki", options, |cluster| {
        let _disk = RoleDisk::attach(&mut cluster.lab)?;
        cluster.make_with_witness()?;
        tell(
            cluster,
            "wiki",
            &[("a", "install_wiki"), (WITNESS, "keep_writing .3; has_every_write")],
        )?;
        let adapt = |command: &str| match command {
            "offer-an-update" => {
                format!("{OFFER}; {}", commands::SOURCES.replace("/share/repository", "/srv/offer"))
            }
            _ if command.contains("vg0") && !command.contains("--mirror") => "true".into(),
            _ => command.replace("--mirror 20G --on a:vg0,b:vg0", "--disk lab"),
        };
        guide::play(cluster, "docs/existing-server.md", adapt, |cluster| {
            tell(cluster, "wiki", &[(WITNESS, "has_every_write")])
        })
    })
}
