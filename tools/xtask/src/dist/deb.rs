//! Packs the Debian package from the files in `deploy/debian`.

use std::fs;

use super::binary::LinuxBinary;
use super::tree::files_in;
use super::{Release, VERSION};
use crate::shell;

/// Writes the package, and returns its name.
pub(super) fn pack(release: &Release, binary: &LinuxBinary) -> anyhow::Result<String> {
    let (root, architecture) = (release.root, binary.architecture.debian);
    let source = |name: &str| fs::read_to_string(root.join("deploy/debian").join(name));
    let mut tree = release.help.clone().below("usr");
    tree.add_program("usr/bin/riftmesh", binary.bytes.clone());
    for (name, unit) in files_in(&root.join("deploy/systemd"))? {
        tree.add(
            &format!("lib/systemd/system/{name}"),
            String::from_utf8(unit)?.replace("/usr/local/bin/", "/usr/bin/"),
        );
    }
    tree.add(
        "usr/share/doc/riftmesh/copyright",
        source("copyright")? + &fs::read_to_string(root.join("LICENSE-MIT"))?,
    );
    tree.add_compressed(
        "usr/share/doc/riftmesh/NEWS.gz",
        &fs::read(root.join("CHANGELOG.md"))?,
    )?;
    let date = shell::capture(root, "git", &["log", "-1", "--format=%cD"])?;
    let kibibytes: usize = tree
        .0
        .values()
        .map(|(_, bytes)| bytes.len().div_ceil(1_024))
        .sum();
    let fill = |text: String| {
        text.replace("@VERSION@", VERSION)
            .replace("@ARCHITECTURE@", architecture)
            .replace("@GLIBC@", &format!("2.{}", binary.glibc_minor))
            .replace("@SIZE@", &kibibytes.to_string())
            .replace("@DATE@", date.trim())
    };
    tree.add_compressed(
        "usr/share/doc/riftmesh/changelog.gz",
        fill(source("changelog")?).as_bytes(),
    )?;
    tree.add("DEBIAN/control", fill(source("control")?));
    for script in ["postinst", "prerm", "postrm"] {
        tree.add_program(&format!("DEBIAN/{script}"), source(script)?.into());
    }
    let name = format!("riftmesh_{VERSION}_{architecture}.deb");
    let file = release.out.join(&name);
    let arguments = [
        "--root-owner-group",
        "-Zgzip",
        "-z6",
        "--build",
        ".",
        &file.to_string_lossy(),
    ];
    shell::run(
        tree.stage()?.path(),
        "dpkg-deb",
        &arguments,
        &[("SOURCE_DATE_EPOCH", &release.date)],
        "install dpkg",
    )?;
    Ok(name)
}
