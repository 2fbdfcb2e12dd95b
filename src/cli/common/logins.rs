//! The saved logins: addresses, authority and key of each cluster. The Python package reads the same file.

use std::collections::BTreeMap;
use std::env::var_os;
use std::fs::DirBuilder;
use std::io::Write;
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;
use std::sync::LazyLock;

use anyhow::{Context, anyhow};
use riftmesh_api::client::{ApiClient, TrustRoots};
use riftmesh_userio::output::{OutputFile, Replace};
use riftmesh_userio::text::read_text;
use serde::{Deserialize, Serialize};

/// The name that stands for the nodes of this machine.
pub const LOCAL: &str = "local";
const FILE_BYTES_MAX: u64 = 16 << 20;

#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Logins {
    /// The cluster that commands ask without `--addr`.
    pub current: Option<String>,
    #[serde(default)]
    pub clusters: BTreeMap<String, Login>,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct Login {
    pub addresses: Vec<String>,
    pub key: Option<String>,
    /// PEM certificates. Without them, the system's are trusted.
    pub authority: Option<String>,
}

impl Login {
    pub fn apply(&self, mut client: ApiClient) -> anyhow::Result<ApiClient> {
        if let Some(key) = &self.key {
            client = client.with_key(key.parse()?);
        }
        if let Some(pem) = &self.authority {
            let roots = TrustRoots::from_pem(pem, "the authority").map_err(anyhow::Error::msg)?;
            client = client.with_roots(&roots);
        }
        Ok(client)
    }
}

fn path() -> Option<PathBuf> {
    let folder = |name| Some(PathBuf::from(var_os(name)?)).filter(|it| it.is_absolute());
    let settings = folder("XDG_CONFIG_HOME").or_else(|| Some(folder("HOME")?.join(".config")))?;
    Some(settings.join("riftmesh/logins.toml"))
}

impl Logins {
    /// Returns the logins as they were when this process first asked. An error never quotes the file.
    pub fn saved() -> anyhow::Result<&'static Self> {
        static SAVED: LazyLock<anyhow::Result<Logins>> = LazyLock::new(|| {
            let Some(path) = path().filter(|path| path.exists()) else {
                return Ok(Logins::default());
            };
            let parsed = Logins::parse(&read_text(&path, FILE_BYTES_MAX)?);
            let file = path.display();
            parsed.map_err(|why| anyhow!("{file}: {why:#}; mend it, or delete it and log in again"))
        });
        SAVED.as_ref().map_err(|error| anyhow!("{error}"))
    }

    fn parse(text: &str) -> anyhow::Result<Self> {
        let logins: Self = toml::from_str(text).map_err(|error| {
            let before = error.span().and_then(|span| text.get(..span.start));
            let line = 1 + before.unwrap_or_default().matches('\n').count();
            anyhow!("line {line} is not valid")
        })?;
        for (name, login) in &logins.clusters {
            let client = ApiClient::new(&login.addresses);
            login.apply(client).context(name.clone())?;
        }
        Ok(logins)
    }

    /// Replaces the file, which only its owner can read, and returns its path.
    pub fn save(&self) -> anyhow::Result<PathBuf> {
        let path = path().context("there is no home folder; set HOME or XDG_CONFIG_HOME")?;
        let folder = path.with_file_name("");
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&folder)
            .with_context(|| format!("cannot make {}", folder.display()))?;
        let mut file = OutputFile::create_private(&path, Replace::AnyFile)?;
        file.write_all(toml::to_string(self)?.as_bytes())?;
        file.finish()?;
        Ok(path)
    }

    pub fn named(&self, name: &str) -> anyhow::Result<&Login> {
        self.clusters
            .get(name)
            .with_context(|| format!("there is no login `{name}`; `riftmesh login` lists them"))
    }

    /// Returns the login that has all of these addresses, so that a key goes to no other server than its own.
    pub fn covering(&self, addresses: &[String]) -> Option<&Login> {
        let asked = addresses.iter().flat_map(|list| list.split(','));
        self.clusters.values().find(|login| {
            let is_own = |address| login.addresses.iter().any(|own| own == address);
            asked.clone().all(is_own)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOLDEN: &str =
        "current = \"lab\"\n\n[clusters.lab]\naddresses = [\"https://a:1\", \"https://b:1\"]\n";

    #[test]
    fn golden_bytes() {
        assert_eq!(
            toml::to_string(&Logins::parse(GOLDEN).unwrap()).unwrap(),
            GOLDEN
        );
    }

    #[test]
    fn a_login_covers_only_its_own_addresses() {
        let logins = Logins::parse(GOLDEN).unwrap();
        let covers = |list: &str| logins.covering(&[list.to_owned()]).is_some();
        assert!(covers("https://b:1") && covers("https://b:1,https://a:1"));
        assert!(!covers("https://a:1,https://c:1") && !covers("a:1"));
    }

    #[test]
    fn errors_do_not_quote_the_file() {
        for damaged in [
            "key = \"secret",
            "key = \"secret\"",
            "authority = \"secret\"",
        ] {
            let error = Logins::parse(&format!("{GOLDEN}{damaged}")).err().unwrap();
            assert!(!format!("{error:#}").contains("secret"), "{error:#}");
        }
    }
}
