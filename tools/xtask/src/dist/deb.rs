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
        let unit = String::from_utf8(unit)?.replace("/usr/local/bin/", "/usr/bin/");
        tree.add(format!("lib/systemd/system/{name}"), unit);
    }
    let copyright = source("copyright")? + &fs::read_to_string(root.join("LICENSE-MIT"))?;
    tree.add("usr/share/doc/riftmesh/copyright", copyright);
    let news = fs::read(root.join("CHANGELOG.md"))?;
    tree.add_compressed("usr/share/doc/riftmesh/NEWS.gz", &news)?;
    let date = shell::output(root, "git", "log -1 --format=%cD")?;
    let files = tree.0.values();
    let kibibytes: usize = files.map(|(_, bytes)| bytes.len().div_ceil(1_024)).sum();
    let fill = |text: String| {
        text.replace("@VERSION@", VERSION)
            .replace("@ARCHITECTURE@", architecture)
            .replace("@GLIBC@", &format!("2.{}", binary.glibc_minor))
            .replace("@SIZE@", &kibibytes.to_string())
            .replace("@DATE@", date.trim())
    };
    let changelog = fill(source("changelog")?);
    tree.add_compressed("usr/share/doc/riftmesh/changelog.gz", changelog.as_bytes())?;
    tree.add("DEBIAN/control", fill(source("control")?));
    for script in ["postinst", "prerm", "postrm"] {
        tree.add_program(&format!("DEBIAN/{script}"), source(script)?.into());
    }
    let name = format!("riftmesh_{VERSION}_{architecture}.deb");
    let (stage, options) = (tree.stage()?, "--root-owner-group -Zgzip -z6 --build .");
    let mut build = shell::command(stage.path(), "dpkg-deb", options);
    build.env("SOURCE_DATE_EPOCH", &release.date);
    shell::execute(build.arg(release.out.join(&name)), "install dpkg")?;
    Ok(name)
}
