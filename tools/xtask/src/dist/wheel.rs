//! Packs the wheel: the Python package, and the binary as one of its scripts.

use std::fs::{self, File};
use std::io::Write;

use anyhow::{Context, ensure};
use data_encoding::BASE64URL_NOPAD;
use ring::digest::{SHA256, digest};
use zip::write::SimpleFileOptions;
use zip::{CompressionMethod, ZipWriter};

use super::binary::LinuxBinary;
use super::tree::{PackageTree, files_in};
use super::{Release, VERSION};

/// Writes the wheel, and returns its name.
pub(super) fn pack(release: &Release, binary: &LinuxBinary) -> anyhow::Result<String> {
    let (glibc, architecture) = (binary.glibc_minor, binary.architecture.gnu);
    let tag = format!("py3-none-manylinux_2_{glibc}_{architecture}");
    let (root, info) = (release.root, format!("riftmesh-{VERSION}.dist-info"));
    let mut tree = PackageTree::default();
    for (name, source) in files_in(&root.join("python/riftmesh"))? {
        tree.add(format!("riftmesh/{name}"), source);
    }
    for name in ["LICENSE-APACHE", "LICENSE-MIT"] {
        let text = fs::read(root.join(name))?;
        tree.add(format!("{info}/licenses/{name}"), text);
    }
    let script = format!("riftmesh-{VERSION}.data/scripts/riftmesh");
    tree.add_program(&script, binary.bytes.clone());
    let pyproject = fs::read_to_string(root.join("python/pyproject.toml"))?;
    tree.add(format!("{info}/METADATA"), metadata(&pyproject)?);
    let head = "Wheel-Version: 1.0\nGenerator: riftmesh-xtask\nRoot-Is-Purelib: false";
    tree.add(format!("{info}/WHEEL"), format!("{head}\nTag: {tag}\n"));
    let mut record = String::new();
    for (path, (_, bytes)) in &tree.0 {
        let sum = BASE64URL_NOPAD.encode(digest(&SHA256, bytes).as_ref());
        record += &format!("{path},sha256={sum},{}\n", bytes.len());
    }
    record += &format!("{info}/RECORD,,\n");
    tree.add(format!("{info}/RECORD"), record);

    let name = format!("riftmesh-{VERSION}-{tag}.whl");
    // The package index refuses a streamed archive, whose sizes follow the data.
    let mut archive = ZipWriter::new(File::create(release.out.join(&name))?);
    let options = SimpleFileOptions::DEFAULT.compression_method(CompressionMethod::Deflated);
    for (path, (mode, bytes)) in &tree.0 {
        archive.start_file(path, options.unix_permissions(*mode))?;
        archive.write_all(bytes)?;
    }
    archive.finish()?;
    Ok(name)
}

fn metadata(pyproject: &str) -> anyhow::Result<String> {
    let pyproject: toml::Table = pyproject.parse()?;
    let project = pyproject
        .get("project")
        .context("pyproject.toml has no [project]")?;
    let text = |key: &str| {
        let text = project.get(key).and_then(toml::Value::as_str);
        text.with_context(|| format!("pyproject.toml has no {key}"))
    };
    ensure!(
        text("version")? == VERSION,
        "python/pyproject.toml must have the version {VERSION}"
    );
    let mut lines = format!(
        "Metadata-Version: 2.4\nName: riftmesh\nVersion: {VERSION}\nSummary: {}\nRequires-Python: {}\nLicense-Expression: {}\n",
        text("description")?,
        text("requires-python")?,
        text("license")?
    );
    let extras = project.get("optional-dependencies");
    for (extra, needs) in extras.and_then(toml::Value::as_table).into_iter().flatten() {
        lines += &format!("Provides-Extra: {extra}\n");
        let needs = needs.as_array().into_iter().flatten();
        for need in needs.filter_map(toml::Value::as_str) {
            lines += &format!("Requires-Dist: {need}; extra == \"{extra}\"\n");
        }
    }
    Ok(lines)
}
