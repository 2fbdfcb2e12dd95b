//! Installs NVIDIA's compiler as a user does, and puts the binary and the stand-in driver beside it.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context;
use clap::ValueEnum;

use super::node::Riftmesh;
use crate::shell;

/// The folder of NVIDIA's packages in a Python environment.
pub const PACKAGES: &str = "lib/python3/site-packages/nvidia";

/// A version of NVIDIA's compiler.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Compiler {
    /// That of `riftmesh[cuda]`
    #[value(name = "12")]
    Cuda12,
    #[value(name = "13")]
    Cuda13,
}

impl Compiler {
    fn requirements(self, root: &Path) -> anyhow::Result<Vec<String>> {
        if self == Self::Cuda13 {
            let names = ["nvrtc", "runtime", "crt", "cccl"];
            return Ok(names
                .map(|name| format!("nvidia-cuda-{name}==13.0.*"))
                .into());
        }
        let pyproject: toml::Table =
            fs::read_to_string(root.join("python/pyproject.toml"))?.parse()?;
        let extra = pyproject["project"]["optional-dependencies"]["cuda"].clone();
        Ok(extra.try_into()?)
    }

    /// Returns the path of the library below the folder of NVIDIA's packages.
    fn library(self) -> &'static str {
        match self {
            Self::Cuda12 => "cuda_nvrtc/lib/libnvrtc.so.12",
            Self::Cuda13 => "cu13/lib/libnvrtc.so.13",
        }
    }

    /// Installs the packages below `scratch`, unless they are there, and returns their folder.
    fn install(self, root: &Path, scratch: &Path) -> anyhow::Result<PathBuf> {
        let target = format!("packages-{self:?}");
        let packages = scratch.join(&target).join("nvidia");
        if !packages.is_dir() {
            let install = format!("-m pip install --quiet --target {target}");
            let mut pip = shell::command(scratch, "python3", &install);
            shell::execute(
                pip.args(self.requirements(root)?),
                "install Python 3 with pip",
            )?;
        }
        Ok(packages)
    }
}

/// The things that all checks behind the stand-in share.
#[derive(Clone, Copy)]
pub struct StandIn<'a> {
    pub root: &'a Path,
    pub binary: &'a Path,
    pub scratch: &'a Path,
    pub compiler: Compiler,
}

impl StandIn<'_> {
    /// Returns the program in a new Python environment `name`, with a card of this compute `capability`. No variable
    /// names the compiler, and the loader knows only that of the other version.
    pub fn program(self, name: &str, capability: u32) -> anyhow::Result<Riftmesh> {
        let folder = self.scratch.join(format!("{name}-{:?}", self.compiler));
        let program = Riftmesh::new(&folder.join("bin/riftmesh"), folder.clone())?;
        fs::create_dir(folder.join("bin"))?;
        fs::copy(self.binary, folder.join("bin/riftmesh"))?;
        let (real, own) = (
            self.compiler.install(self.root, self.scratch)?,
            folder.join(PACKAGES),
        );
        fs::create_dir_all(own.parent().context("no folder")?)?;
        let mut copy = shell::command(&folder, "cp", "--recursive --symbolic-link");
        shell::execute(copy.arg(&real).arg(&own), "")?;

        let build = |source: &str, library: &Path, options: &[String]| {
            let usual = "-O1 -Wall -Werror -shared -fPIC -Wl,--no-as-needed,--disable-new-dtags";
            let mut cc = shell::command(&folder, "cc", usual);
            cc.arg(self.root.join("tools/xtask/stand-in").join(source));
            shell::execute(cc.args(options).arg("-o").arg(library), "install gcc")
        };
        build("driver.c", &folder.join("libcuda.so"), &[])?;
        let [real, wrapper] = [real, own].map(|it| it.join(self.compiler.library()));
        let (file, beside) = (
            real.display(),
            real.parent().context("no folder")?.display(),
        );
        let options = [
            format!("-DREAL_COMPILER=\"{file}\""),
            format!("-Wl,-rpath,{beside}"),
            file.to_string(),
        ];
        fs::remove_file(&wrapper)?;
        build("compiler.c", &wrapper, &options)?;

        let other = match self.compiler {
            Compiler::Cuda12 => Compiler::Cuda13,
            Compiler::Cuda13 => Compiler::Cuda12,
        };
        let other = other
            .install(self.root, self.scratch)?
            .join(other.library());
        std::os::unix::fs::symlink(other, folder.join("libnvrtc.so"))?;
        Ok(program
            .with("LD_LIBRARY_PATH", &folder)
            .with("STAND_IN_CAPABILITY", capability.to_string())
            .with("STAND_IN_LOG", folder.join("driver.log"))
            .with("STAND_IN_FAULT", folder.join("fault")))
    }
}
