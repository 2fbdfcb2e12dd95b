//! Builds the static site: the page of `/play`, with the rules, the search and networks as WebAssembly.

mod networks;
mod toolchain;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use clap::Args;
use serde_json::json;

use self::networks::SiteNetwork;
use self::toolchain::{MISSING, TARGET, WasmToolchain, build_folder};

/// A file server sends no content security policy, so the page itself carries as much of the policy in
/// `game/selfplay/src/routes/pages.rs` as a page can.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
    base-uri 'none'; form-action 'none'; require-trusted-types-for 'script'";
/// The description of a build, for the workers. It also lists the files that the next build may delete.
const BUILD_FILE: &str = "build.js";
const BUILD_START: &str = "self.BUILD = ";

/// The contents of a site's files by their paths.
type Files = BTreeMap<String, Vec<u8>>;

/// Arguments of `cargo xtask site`.
#[derive(Args)]
pub struct SiteArguments {
    /// Folders from `riftmesh model export`, one per configuration. A heuristic search plays the other configurations
    networks: Vec<PathBuf>,
    /// The folder to write: a new or empty one, or an earlier site [default: target/site]
    #[arg(long, value_name = "FOLDER")]
    out: Option<PathBuf>,
}

pub fn run(root: &Path, arguments: &SiteArguments) -> anyhow::Result<()> {
    let out = arguments.out.clone().unwrap_or(root.join("target/site"));
    let networks = networks::read_all(&arguments.networks)?;
    let earlier = earlier_files(&out)?;
    let module = build_module(root, &WasmToolchain::find(root)?.context(MISSING)?)?;

    let mut files = page_files(&root.join("game/selfplay/pages"))?;
    files.insert("riftmesh.wasm".to_owned(), fs::read(module)?);
    let trained = Vec::from_iter(networks.iter().map(|one| one.configuration.clone()));
    add_networks_and_description(&mut files, networks);
    write(&out, &files, &earlier).with_context(|| format!("cannot write {}", out.display()))?;

    match trained.join(", ").as_str() {
        "" => eprintln!("\nThe site has no network, so a heuristic search plays."),
        list => eprintln!("\nThe site has networks for {list}."),
    }
    // The stored site hides whatever is served at its address later, so the port is an unusual one.
    eprintln!(
        "Try it with: python3 -m http.server 7464 --bind 127.0.0.1 --directory {}",
        out.display()
    );
    Ok(())
}

/// Builds the module and runs clippy on it. Without a toolchain, it reports that this was skipped.
pub fn check(root: &Path) -> anyhow::Result<()> {
    let Some(toolchain) = WasmToolchain::find(root)? else {
        eprintln!("SKIPPED: the site's WebAssembly: {MISSING}");
        return Ok(());
    };
    build_module(root, &toolchain)?;
    toolchain.cargo(root, "clippy", &["--", "-D", "warnings"])
}

fn build_module(root: &Path, toolchain: &WasmToolchain) -> anyhow::Result<PathBuf> {
    // The manifest does not name this type, or the ordinary build would link a shared library too.
    toolchain.cargo(root, "rustc", &["--crate-type", "cdylib"])?;
    Ok(build_folder(root)
        .join(TARGET)
        .join("site/riftmesh_site.wasm"))
}

fn page_files(pages: &Path) -> anyhow::Result<Files> {
    let mut files = Files::new();
    // A service worker answers only for its own folder, so the workers are at the top.
    for (from, to) in [
        ("", "assets/"),
        ("play", "assets/play/"),
        ("site/workers", ""),
    ] {
        for entry in fs::read_dir(pages.join(from))? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            let endings = [".js", ".css", ".svg"];
            if endings.iter().any(|end| name.ends_with(end)) {
                files.insert(format!("{to}{name}"), fs::read(entry.path())?);
            }
        }
    }
    for (from, to) in [
        ("site/backend.js", "assets/play/backend.js"),
        ("site/style.css", "assets/site.css"),
    ] {
        files.insert(to.to_owned(), fs::read(pages.join(from))?);
    }
    let html = fs::read_to_string(pages.join("play/index.html"))?;
    // A policy covers only what follows it.
    let (before, after) = html
        .split_once("<title>")
        .context("the page has no title")?;
    let html = format!(
        r#"{before}<meta http-equiv="Content-Security-Policy" content="{POLICY}">
    <link rel="stylesheet" href="assets/site.css">
    <title>{after}"#
    );
    files.insert("index.html".to_owned(), html.into_bytes());
    Ok(files)
}

/// Adds the networks, and the file that `game/selfplay/pages/site/workers/build.d.ts` describes.
fn add_networks_and_description(files: &mut Files, networks: Vec<SiteNetwork>) {
    let mut stored: Vec<_> = files.keys().cloned().collect();
    stored.push(BUILD_FILE.to_owned());
    let (mut labels, mut network_files) = (Vec::new(), BTreeMap::new());
    for network in networks {
        let hash = network.hash;
        labels.push(
            json!({"configuration": network.configuration, "name": network.name, "hash": hash}),
        );
        let paths = ["json", "safetensors"].map(|extension| format!("networks/{hash}.{extension}"));
        files.insert(paths[0].clone(), network.manifest);
        files.insert(paths[1].clone(), network.weights);
        network_files.insert(hash, paths);
    }
    let mut build = json!({"files": stored, "networks": labels, "networkFiles": network_files});
    let mut version = blake3::Hasher::new();
    version.update(build.to_string().as_bytes());
    for bytes in files.values() {
        version.update(blake3::hash(bytes).as_bytes());
    }
    build["version"] = version.finalize().to_hex().as_str().into();
    let description = format!("{BUILD_START}{build:#}\n");
    files.insert(BUILD_FILE.to_owned(), description.into_bytes());
}

/// Returns the files of the earlier site in `out`. Others, such as those of a host or of git, are left alone.
fn earlier_files(out: &Path) -> anyhow::Result<Vec<String>> {
    let shown = out.display();
    if !out.exists() {
        return Ok(Vec::new());
    }
    let text = fs::read_to_string(out.join(BUILD_FILE)).unwrap_or_default();
    let build = text
        .strip_prefix(BUILD_START)
        .map(serde_json::from_str::<serde_json::Value>);
    let Some(Ok(build)) = build else {
        let mut entries = fs::read_dir(out)
            .with_context(|| format!("cannot use {shown}"))?
            .flatten();
        ensure!(
            entries.all(|entry| entry.file_name().as_encoded_bytes().starts_with(b".")),
            "{shown} holds something other than a site; name a new folder with --out, or delete this one if a \
            failed build left it"
        );
        return Ok(Vec::new());
    };
    let networks = build["networkFiles"].as_object().into_iter().flatten();
    let lists = networks.map(|(_, list)| list).chain([&build["files"]]);
    let lists = lists.filter_map(|list| list.as_array());
    let paths = lists.flatten().filter_map(|path| path.as_str());
    let is_inside = |path: &&str| !path.starts_with('/') && !path.contains("..");
    Ok(paths.filter(is_inside).map(str::to_owned).collect())
}

fn write(out: &Path, files: &Files, earlier: &[String]) -> std::io::Result<()> {
    // The description comes last, because a browser that sees a new one stores all other files.
    let (description, others): (Vec<_>, Vec<_>) =
        files.iter().partition(|(path, _)| *path == BUILD_FILE);
    for (path, bytes) in others.into_iter().chain(description) {
        let path = out.join(path);
        fs::create_dir_all(path.parent().unwrap_or(out))?;
        fs::write(path, bytes)?;
    }
    let outdated = earlier.iter().filter(|path| !files.contains_key(*path));
    let mut outdated = outdated
        .map(|path| out.join(path))
        .filter(|path| path.exists());
    outdated.try_for_each(fs::remove_file)
}
