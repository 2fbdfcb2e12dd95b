//! Chooses the files of a project's folder that `run` sends.

use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use ignore::{DirEntry, WalkBuilder};
use riftmesh_tasks::folder::{FILES_MAX, FolderListing, check_name, link_target};
use riftmesh_tasks::process::project::is_cache;
use riftmesh_tasks::survey::is_secret;

/// The folder that has a subfolder for the results of each run.
pub const RESULTS: &str = "riftmesh-results";

/// Returns the real path of a folder, and what to send of it.
pub fn list(folder: &Path) -> anyhow::Result<(PathBuf, FolderListing)> {
    let real = folder
        .canonicalize()
        .with_context(|| format!("cannot read {}", folder.display()))?;
    ensure!(real.is_dir(), "--folder: {} is no folder", folder.display());
    let mut listing = FolderListing::default();
    add(&mut listing, Path::new(""), &real)?;
    Ok((real, listing))
}

fn is_sent(entry: &DirEntry) -> bool {
    let (name, path, is_folder) = (entry.file_name(), entry.path(), entry.path().is_dir());
    !(name == ".git"
        || name == RESULTS
        || is_secret(path, is_folder)
        || (is_folder && is_cache(path)))
}

/// Adds the contents of the real folder `top` below the name `prefix`.
fn add(listing: &mut FolderListing, prefix: &Path, top: &Path) -> anyhow::Result<()> {
    let home = std::env::home_dir().and_then(|home| home.canonicalize().ok());
    ensure!(
        top.parent().is_some() && !home.is_some_and(|home| home.starts_with(top)),
        "{} holds your home folder, and is not sent;\nrun it in a project's folder, or give --folder",
        top.display()
    );
    // The rules above a folder count only up to the top of its repository.
    let is_tracked = top.ancestors().any(|folder| folder.join(".git").exists());
    let mut walk = WalkBuilder::new(top);
    walk.hidden(false)
        .ignore(false)
        .parents(is_tracked)
        .require_git(is_tracked)
        .current_dir(top);
    for entry in walk.filter_entry(is_sent).build().skip(1) {
        let entry = entry.context("cannot list the folder")?;
        let own = entry.path().strip_prefix(top)?;
        let added = add_entry(listing, &prefix.join(own), own, &entry);
        let own = own.display();
        added.with_context(|| format!("cannot send {own}, which .gitignore could leave out"))?;
        let layout = &listing.layout;
        ensure!(
            listing.files.len() + layout.links.len() + layout.folders.len() <= FILES_MAX,
            "the folder has more than {FILES_MAX} files; name some in .gitignore"
        );
    }
    Ok(())
}

/// Adds one entry as `name`. `own` is its path in the folder within which links stay links.
fn add_entry(
    listing: &mut FolderListing,
    name: &Path,
    own: &Path,
    entry: &DirEntry,
) -> anyhow::Result<()> {
    let text = name.to_str().context("its name is not UTF-8")?;
    check_name(text)?;
    if name.ends_with(".gitignore") {
        // The walk takes rules that it cannot read for none.
        std::fs::File::open(entry.path())?;
    }
    let (mut path, mut metadata) = (entry.path().to_owned(), entry.metadata()?);
    if metadata.is_symlink() {
        let target = path.read_link()?;
        let stays = |target: &&str| link_target(&own.to_string_lossy(), target).is_ok();
        if let Some(target) = target.to_str().filter(stays) {
            listing.layout.links.insert(text.into(), target.into());
        } else {
            // As with `--input`, any other link stands for what it leads to.
            path = path.canonicalize()?;
            let is_circle = entry.path().starts_with(&path);
            ensure!(!is_circle, "it links to a folder that contains it");
            metadata = path.metadata()?;
        }
    }
    if metadata.is_dir() {
        listing.layout.folders.insert(text.to_owned());
        if entry.path_is_symlink() {
            add(listing, name, &path)?;
        }
    } else if metadata.is_file() {
        listing.files.push((text.to_owned(), path));
        listing.bytes += metadata.len();
    } else if !metadata.is_symlink() {
        // Git leaves out sockets and FIFOs too.
        return Ok(());
    }
    if let Some((folder, _)) = text.rsplit_once('/') {
        listing.layout.folders.remove(folder);
    }
    Ok(())
}
