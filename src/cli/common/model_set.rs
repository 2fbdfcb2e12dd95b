//! Loads the models named on the command lines of `serve` and `engine`.

use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use riftmesh_rules::Configuration;

use super::model_files::ModelFiles;
use crate::builtin;
use riftmesh_selfplay::engine::models::{LoadedModel, ModelSet};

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
        if !models
            .get(configuration)
            .is_ok_and(|model| model.label.hash.is_some())
        {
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
    let name = manifest
        .parent()
        .and_then(Path::file_name)
        .unwrap_or_default();
    LoadedModel::network(name.to_string_lossy().into_owned(), files.read()?)
        .with_context(|| path.display().to_string())
}
