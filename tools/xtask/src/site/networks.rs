//! Reads the networks of a site from folders of `riftmesh model export` or `riftmesh train`.

use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};

/// A network whose weights match its manifest. The module checks the rest when it loads the network.
#[derive(Debug)]
pub struct SiteNetwork {
    pub configuration: String,
    /// The name of its folder, as in `riftmesh serve`.
    pub name: String,
    pub hash: String,
    pub manifest: Vec<u8>,
    pub weights: Vec<u8>,
}

/// Reads one network from each folder. No two may play the same configuration.
pub fn read_all(folders: &[PathBuf]) -> anyhow::Result<Vec<SiteNetwork>> {
    let mut networks: Vec<SiteNetwork> = Vec::new();
    for folder in folders {
        let shown = folder.display();
        let network = read(folder).with_context(|| {
            format!("{shown} is not a network as `riftmesh model export` writes it")
        })?;
        let configuration = &network.configuration;
        if networks
            .iter()
            .any(|other| other.configuration == *configuration)
        {
            bail!("{shown} is the second network for {configuration}; name one per configuration");
        }
        networks.push(network);
    }
    Ok(networks)
}

fn read(folder: &Path) -> anyhow::Result<SiteNetwork> {
    let file =
        |name| std::fs::read(folder.join(name)).with_context(|| format!("cannot read `{name}`"));
    let (manifest, weights) = (file("manifest")?, file("weights")?);
    let fields: serde_json::Value =
        serde_json::from_slice(&manifest).context("`manifest` is not JSON")?;
    let text = |name: &str| {
        let text = fields[name].as_str().map(str::to_owned);
        text.with_context(|| format!("`manifest` has no `{name}`"))
    };
    let hash = text("weights")?;
    ensure!(
        blake3::hash(&weights).to_hex().as_str() == hash,
        "`weights` is damaged or incomplete: it does not have the hash in `manifest`"
    );
    let folder = folder.canonicalize()?;
    let name = folder.file_name().unwrap_or_default();
    Ok(SiteNetwork {
        configuration: text("configuration")?,
        name: name.to_string_lossy().into_owned(),
        hash,
        manifest,
        weights,
    })
}
