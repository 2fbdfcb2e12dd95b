//! Loads the models named on the command lines of `serve` and `engine`.

use std::path::{Path, PathBuf};

use anyhow::{Context, bail};

use super::model_files::ModelFiles;
use riftmesh_selfplay::engine::models::{LoadedModel, ModelSet};

/// Loads the models at `paths`. The word `heuristic` stands for all configurations that have no network.
///
/// # Errors
/// Fails if a model is missing or damaged, or if two play the same configuration.
pub fn load_models(paths: &[PathBuf]) -> anyhow::Result<ModelSet> {
    let mut models = ModelSet::default();
    for path in paths {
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
    Ok(models)
}

fn load(path: &Path) -> anyhow::Result<LoadedModel> {
    let files = ModelFiles::find(path, None)?;
    // Clients see the name, so it leaves out the rest of the path.
    let manifest = files.manifest.canonicalize()?;
    let name = manifest
        .parent()
        .and_then(Path::file_name)
        .unwrap_or_default();
    LoadedModel::network(name.to_string_lossy().into_owned(), files.read()?)
        .with_context(|| path.display().to_string())
}
