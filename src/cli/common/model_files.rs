//! Finds and reads models' manifests and weights on disk.

use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use riftmesh_learning::net::checkpoint::{
    Checkpoint, CheckpointError, Manifest, read_manifest_bytes,
};
use riftmesh_rules::Configuration;
use riftmesh_selfplay::engine::models::{LoadedModel, ModelSet};
use riftmesh_userio::json;

use crate::builtin;

#[derive(Debug)]
pub struct ModelFiles {
    pub manifest: PathBuf,
    pub weights: PathBuf,
}

impl ModelFiles {
    /// Finds the files of the model at `path`, which is a folder or a manifest. The weights are next to the manifest,
    /// named `weights` or by their hash as in a node's blob store.
    pub fn find(path: &Path, weights: Option<&Path>) -> anyhow::Result<Self> {
        let manifest = if path.is_dir() {
            path.join("manifest")
        } else {
            path.to_owned()
        };
        if let Some(weights) = weights {
            let weights = weights.to_owned();
            return Ok(Self { manifest, weights });
        }
        anyhow::ensure!(
            !builtin::is_named(path),
            "`builtin` has a network for each configuration: write one to a folder, as with \
             `riftmesh transfer builtin hex8_2p --out net`, and name that"
        );
        anyhow::ensure!(
            manifest.is_file(),
            "there is no model at {}: name a folder that `riftmesh train` wrote, or a manifest",
            path.display()
        );
        let hash = read_manifest(&manifest)?.weights.to_string();
        let folder = manifest.parent().unwrap_or(Path::new("."));
        let blob = folder.join("..").join(&hash[..2]).join(&hash);
        let places = [folder.join("weights"), folder.join(&hash), blob];
        let Some(weights) = places.into_iter().find(|path| path.is_file()) else {
            let file = manifest.display();
            bail!("the weights {hash} are not next to {file}: name them with --weights");
        };
        Ok(Self { manifest, weights })
    }

    /// Reads both files, and checks that the weights match the manifest.
    pub fn read(&self) -> anyhow::Result<Checkpoint> {
        Checkpoint::read(&self.manifest, &self.weights)
            .with_context(|| self.manifest.display().to_string())
    }
}

/// Reads the model at `path`, or the built-in network of `configuration` if `path` names that.
pub fn read_model(path: &Path, configuration: Configuration) -> anyhow::Result<Checkpoint> {
    if builtin::is_named(path) {
        builtin::network(configuration)
    } else {
        ModelFiles::find(path, None)?.read()
    }
}

pub fn read_manifest(path: &Path) -> anyhow::Result<Manifest> {
    let bytes = match read_manifest_bytes(path) {
        Err(CheckpointError::TooLarge { .. }) => anyhow::bail!(
            "{} is too large for a manifest: name a folder that `riftmesh train` wrote",
            path.display()
        ),
        read => read?,
    };
    let read = || {
        let text = json::text_of(&bytes)?;
        Ok::<_, anyhow::Error>(json::parse(text.trim_start_matches('\u{feff}'))?)
    };
    read().with_context(|| format!("{} is not a manifest", path.display()))
}

/// Loads the models at `paths`, at most one for each configuration. The word `builtin` or `heuristic` stands for all
/// configurations that have no network.
pub fn load_models(paths: &[PathBuf]) -> anyhow::Result<ModelSet> {
    let mut models = ModelSet::default();
    for path in paths.iter().filter(|path| !builtin::is_named(path)) {
        if path.as_os_str() == "heuristic" {
            models.fill_with_heuristic();
        } else if let Some(other) = models.insert(load(path)?)
            && other.label.hash.is_some()
        {
            bail!(
                "{} is the second model for {}; name one per configuration",
                path.display(),
                other.label.configuration
            );
        }
    }
    if paths.iter().any(|path| builtin::is_named(path)) {
        fill_with_builtin(&mut models)?;
    }
    Ok(models)
}

/// Lets the built-in networks play the configurations that have no network.
pub fn fill_with_builtin(models: &mut ModelSet) -> anyhow::Result<()> {
    for configuration in Configuration::ALL {
        let known = models.get(configuration);
        if !known.is_ok_and(|model| model.label.hash.is_some()) {
            let network = builtin::network(configuration)?;
            models.insert(LoadedModel::network(builtin::NAME.to_owned(), network)?);
        }
    }
    Ok(())
}

fn load(path: &Path) -> anyhow::Result<LoadedModel> {
    let files = ModelFiles::find(path, None)?;
    // Clients see the name, so it leaves out the rest of the path.
    let manifest = files.manifest.canonicalize()?;
    let folder = manifest.parent().and_then(Path::file_name);
    let name = folder.unwrap_or_default().to_string_lossy();
    LoadedModel::network(name.into_owned(), files.read()?)
        .with_context(|| path.display().to_string())
}

#[cfg(test)]
mod tests {
    use riftmesh_base::Seed;
    use riftmesh_learning::NetShape;
    use riftmesh_learning::train::untrained;

    use super::*;

    #[test]
    fn edited_manifest_is_read_and_truncated_weights_are_refused() {
        let folder = tempfile::tempdir().unwrap();
        let weights = folder.path().join("weights");
        let model = untrained("hex8_2p".parse().unwrap(), NetShape::Tiny, Seed(1), "test");
        model
            .write(&folder.path().join("manifest"), &weights)
            .unwrap();
        let files = ModelFiles::find(folder.path(), None).unwrap();
        assert_eq!(files.read().unwrap().manifest, model.manifest);
        // An editor on Windows puts a byte order mark in front.
        let manifest = [b"\xef\xbb\xbf", &model.manifest_bytes()[..]].concat();
        std::fs::write(&files.manifest, manifest).unwrap();
        assert_eq!(files.read().unwrap().manifest, model.manifest);
        let text = std::fs::read_to_string(&files.manifest).unwrap();
        let utf16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        std::fs::write(&files.manifest, utf16).unwrap();
        assert_eq!(read_manifest(&files.manifest).unwrap(), model.manifest);
        assert_eq!(files.read().unwrap().manifest, model.manifest);
        let bytes = std::fs::read(&weights).unwrap();
        std::fs::write(&weights, &bytes[..bytes.len() / 2]).unwrap();
        let error = format!("{:#}", files.read().unwrap_err());
        let expected = format!("{} is damaged or incomplete", weights.display());
        assert!(error.contains(&expected), "{error}");
    }
}
