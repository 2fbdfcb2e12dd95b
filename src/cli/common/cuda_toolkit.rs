//! Finds NVIDIA's compiler and its headers, in Python's packages or in a toolkit.
//!
//! The GPU libraries load the first `libnvrtc.so` that the system knows, and take the headers from `CUDA_PATH`, so they
//! may mix two versions. A process that needs them therefore executes itself again, with a folder of links to one.

use std::ffi::OsString;
use std::os::unix::fs::symlink;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf, absolute};
use std::process::Command;
use std::{env, fs, io};

use anyhow::{Context, ensure};
use riftmesh_base::BlobHash;
use riftmesh_node::cluster::restart::INSTALLED_VARIABLE;
use riftmesh_node::monitoring::gpus::cuda_version;
use riftmesh_node::runtime::executable;

type CudaVersion = (u32, u32);

const VERSION_MIN: CudaVersion = (12, 8);
const HEADERS_VARIABLE: &str = "CUDA_PATH";
const LIBRARIES_VARIABLE: &str = "LD_LIBRARY_PATH";
/// The start of the name of a folder of links.
const LINKS: &str = "linked-toolkit-";
/// Unlike the compiler's own name, that of this library ends with the whole version.
const BUILTINS: &str = "libnvrtc-builtins.so.";
/// A header of each of NVIDIA's three packages of headers, with the places that it has had.
const HEADERS: [&[&str]; 3] = [
    &["cuda_runtime.h"],
    &["crt/mma.h"],
    &["cuda/barrier", "cccl/cuda/barrier"],
];

#[derive(Debug, PartialEq, Eq)]
struct Toolkit {
    version: CudaVersion,
    libraries: PathBuf,
    headers: Vec<PathBuf>,
}

impl Toolkit {
    /// Returns the toolkit in these folders, if it is complete and not too old.
    fn at(libraries: PathBuf, headers: Vec<PathBuf>) -> Option<Self> {
        let version = entries(&libraries).into_iter().filter_map(|file| {
            let name = file.file_name()?.to_str()?;
            let mut numbers = name.strip_prefix(BUILTINS)?.split('.').map(str::parse);
            Some((numbers.next()?.ok()?, numbers.next()?.ok()?))
        });
        let version = version.max()?;
        let has = |name: &&str| headers.iter().any(|folder| folder.join(name).exists());
        let is_complete = HEADERS.iter().all(|names| names.iter().any(has));
        (is_complete && version >= VERSION_MIN).then_some(Self {
            version,
            libraries,
            headers,
        })
    }

    fn installed_in(root: &Path) -> Option<Self> {
        let debian = format!("lib/{}-linux-gnu", env::consts::ARCH);
        let mut folders = ["lib64", "lib", &debian].into_iter();
        folders.find_map(|name| Self::at(root.join(name), vec![root.join("include")]))
    }

    /// Returns the toolkits among Python's `packages`. That of version 12 comes first, because more drivers run it.
    fn among(packages: &Path) -> impl Iterator<Item = Self> + use<> {
        let nvidia = packages.join("nvidia");
        let headers = ["cuda_runtime", "cuda_nvcc", "cuda_cccl"];
        let headers = headers.map(|package| nvidia.join(package).join("include"));
        let split = Self::at(nvidia.join("cuda_nvrtc/lib"), headers.into());
        split
            .into_iter()
            .chain(Self::installed_in(&nvidia.join("cu13")))
    }

    /// Returns a folder below `parent` that looks like a toolkit of its own, and makes it unless it is there.
    fn link_into(&self, parent: &Path) -> io::Result<PathBuf> {
        let name = BlobHash::of(format!("{self:?}").as_bytes()).short();
        let folder = absolute(parent)?.join(format!("{LINKS}{name}"));
        if folder.exists() {
            return Ok(folder);
        }
        fs::create_dir_all(parent)?;
        let part = tempfile::tempdir_in(parent)?;
        let [libraries, headers] = ["lib", "include"].map(|name| part.path().join(name));
        fs::create_dir(&libraries)?;
        fs::create_dir(&headers)?;
        let (major, minor) = self.version;
        let builtins = format!("{BUILTINS}{major}.{minor}");
        let compiler = self.libraries.join(format!("libnvrtc.so.{major}"));
        symlink(compiler, libraries.join("libnvrtc.so"))?;
        symlink(self.libraries.join(&builtins), libraries.join(builtins))?;
        for header in self.headers.iter().flat_map(|folder| entries(folder)) {
            let link = headers.join(header.file_name().unwrap_or_default());
            if !link.is_symlink() {
                symlink(header, link)?;
            }
        }
        match fs::rename(part.path(), &folder) {
            // Another process has been faster.
            Err(_) if folder.exists() => Ok(folder),
            renamed => renamed.map(|()| folder),
        }
    }
}

fn entries(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let mut paths = Vec::from_iter(entries.map(|entry| entry.path()));
    paths.sort();
    paths
}

/// Returns the toolkits of a program that is installed below `prefix`, the preferred first.
fn toolkits(named: Option<&Path>, prefix: &Path, system: &Path) -> Vec<Toolkit> {
    let pythons = [prefix, &system.join("usr/local")].map(|prefix| entries(&prefix.join("lib")));
    let pythons = pythons.into_iter().flatten();
    let sites = pythons.flat_map(|it| ["site-packages", "dist-packages"].map(|name| it.join(name)));
    // `pip install --target` puts the packages beside `bin`.
    let targets = [prefix.to_owned(), system.join("opt/nvidia")];
    let packages = sites.chain(targets).flat_map(|it| Toolkit::among(&it));
    let roots = ["usr/local/cuda", "opt/cuda", "usr"].map(|root| system.join(root));
    let installed = roots.iter().filter_map(|root| Toolkit::installed_in(root));
    let named = named.and_then(Toolkit::installed_in);
    named.into_iter().chain(packages).chain(installed).collect()
}

/// Returns the first of `toolkits` whose kernels the `driver` can load.
fn choose(toolkits: Vec<Toolkit>, driver: Option<CudaVersion>) -> anyhow::Result<Option<Toolkit>> {
    let Some(driver @ (major, minor)) = driver else {
        return Ok(toolkits.into_iter().next());
    };
    ensure!(
        driver >= VERSION_MIN,
        "NVIDIA's driver is for CUDA {major}.{minor}, and 12.8 is needed; install driver 570 or later"
    );
    let (fitting, newer): (Vec<_>, Vec<_>) =
        toolkits.into_iter().partition(|it| it.version <= driver);
    if let ([], [found, ..]) = (&fitting[..], &newer[..]) {
        anyhow::bail!(
            "the compiler in {} is of CUDA {}.{}, and NVIDIA's driver only for {major}.{minor}; \
             install a newer driver, or the compiler 12.8 (docs/operating/gpus.md)",
            found.libraries.display(),
            found.version.0,
            found.version.1
        );
    }
    Ok(fitting.into_iter().next())
}

/// Executes this process again with the best toolkit, whose links go below `cache`. Returns if that has happened, or
/// if there is none; the GPU's self-test then tries what the system offers, and says what is missing.
pub fn enter(cache: &Path) -> anyhow::Result<()> {
    let named = env::var_os(HEADERS_VARIABLE).map(PathBuf::from);
    let name = named.as_ref().and_then(|path| path.file_name()?.to_str());
    if name.is_some_and(|name| name.starts_with(LINKS)) {
        return Ok(());
    }
    let program = env::current_exe().context("cannot find this program's own file")?;
    let installed = env::var_os(INSTALLED_VARIABLE).and_then(|file| fs::canonicalize(file).ok());
    let program = installed.unwrap_or(program);
    let prefix = program.ancestors().nth(2).unwrap_or(&program);
    let named = named.map(absolute).transpose()?;
    let found = toolkits(named.as_deref(), prefix, Path::new("/"));
    let Some(toolkit) = choose(found, cuda_version())? else {
        return Ok(());
    };
    let links = toolkit.link_into(cache);
    let links = links.with_context(|| format!("cannot write into {}", cache.display()))?;
    let mut libraries = OsString::from(links.join("lib"));
    if let Some(others) = env::var_os(LIBRARIES_VARIABLE).filter(|it| !it.is_empty()) {
        libraries.extend([":".into(), others]);
    }
    let mut words = env::args_os();
    let mut command = Command::new(executable::running());
    command.arg0(words.next().unwrap_or_default()).args(words);
    command.env(LIBRARIES_VARIABLE, libraries);
    let error = command.env(HEADERS_VARIABLE, links).exec();
    Err(error).context("cannot start again with NVIDIA's compiler")
}

#[cfg(test)]
mod tests {
    use super::*;

    const PACKAGES: &str = "venv/lib/python3.13/site-packages/nvidia";

    fn write(root: &Path, files: &[&str]) {
        for file in files.iter().map(|file| root.join(file)) {
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, "").unwrap();
        }
    }

    /// Returns a machine with a toolkit 13.0, and with PyTorch's packages of that version, which lack headers.
    fn machine() -> tempfile::TempDir {
        let root = tempfile::tempdir().unwrap();
        let some = ["lib/libnvrtc-builtins.so.13.0", "include/cuda_runtime.h"];
        write(&root.path().join(PACKAGES).join("cu13"), &some);
        let toolkit = root.path().join("usr/local/cuda");
        write(&toolkit, &some);
        write(
            &toolkit,
            &["include/crt/mma.h", "include/cccl/cuda/barrier"],
        );
        root
    }

    fn install_extra(root: &Path) {
        let files = [
            "cuda_nvrtc/lib/libnvrtc.so.12",
            "cuda_nvrtc/lib/libnvrtc-builtins.so.12.8",
            "cuda_runtime/include/cuda_runtime.h",
            "cuda_runtime/include/__init__.py",
            "cuda_nvcc/include/crt/mma.h",
            "cuda_nvcc/include/__init__.py",
            "cuda_cccl/include/cuda/barrier",
        ];
        write(&root.join(PACKAGES), &files);
    }

    fn chosen(root: &Path, named: Option<&str>, driver: CudaVersion) -> anyhow::Result<Toolkit> {
        let named = named.map(|path| root.join(path));
        let found = toolkits(named.as_deref(), &root.join("venv"), root);
        choose(found, Some(driver)).map(Option::unwrap)
    }

    #[test]
    fn the_first_complete_toolkit_that_the_driver_runs_is_chosen() {
        let root = machine();
        let version = |named, driver| chosen(root.path(), named, driver).map(|it| it.version);
        assert_eq!(version(None, (13, 0)).unwrap(), (13, 0));
        let error = version(None, (12, 8)).unwrap_err().to_string();
        assert!(
            error.contains("usr/local/cuda/lib is of CUDA 13.0"),
            "{error}"
        );
        install_extra(root.path());
        assert_eq!(version(None, (13, 0)).unwrap(), (12, 8));
        assert_eq!(version(Some("usr/local/cuda"), (13, 0)).unwrap(), (13, 0));
        assert_eq!(version(Some("usr/local/cuda"), (12, 8)).unwrap(), (12, 8));
        let error = version(None, (12, 4)).unwrap_err().to_string();
        assert!(error.contains("driver 570"), "{error}");
    }

    #[test]
    fn the_links_join_the_packages() {
        let root = machine();
        install_extra(root.path());
        let (toolkit, cache) = (
            chosen(root.path(), None, (13, 0)),
            root.path().join("cache"),
        );
        let links = toolkit.as_ref().unwrap().link_into(&cache).unwrap();
        for file in [
            "lib/libnvrtc.so",
            "include/crt/mma.h",
            "include/cuda/barrier",
        ] {
            assert!(links.join(file).exists(), "{file}");
        }
        assert_eq!(toolkit.unwrap().link_into(&cache).unwrap(), links);
        assert_eq!(entries(&cache), [links]);
    }
}
