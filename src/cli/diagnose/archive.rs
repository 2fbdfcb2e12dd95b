//! Writes the archive of a diagnosis. Every file passes the filter for secrets here.

use std::io;
use std::path::Path;

use flate2::Compression;
use flate2::write::GzEncoder;
use riftmesh_base::time::wall_clock;
use riftmesh_node::runtime::logging::redact::redact;
use riftmesh_userio::output::{OutputFile, Replace};
use serde::Serialize;

/// A gzipped tar file that gets its name when it is complete. Only its owner may read it.
pub struct DiagnosisArchive(tar::Builder<GzEncoder<OutputFile>>);

impl DiagnosisArchive {
    /// Starts an archive next to `out`, which must not exist.
    pub fn create(out: &Path) -> io::Result<Self> {
        let file = OutputFile::create_private(out, Replace::Nothing)?;
        let file = GzEncoder::new(file, Compression::fast());
        Ok(Self(tar::Builder::new(file)))
    }

    pub fn add_lines<L: AsRef<str>>(
        &mut self,
        path: &str,
        lines: impl IntoIterator<Item = L>,
    ) -> io::Result<()> {
        let lines = lines.into_iter().map(|line| redact(line.as_ref()) + "\n");
        let text: String = lines.collect();
        let mut header = tar::Header::new_gnu();
        header.set_size(text.len() as u64);
        header.set_mode(0o600);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(wall_clock().duration().as_secs());
        let path = format!("diagnosis/{path}");
        self.0.append_data(&mut header, path, text.as_bytes())
    }

    pub fn add_json(&mut self, path: &str, value: &impl Serialize) -> io::Result<()> {
        self.add_lines(path, [serde_json::to_string_pretty(value)?])
    }

    pub fn finish(self) -> io::Result<()> {
        self.0.into_inner()?.finish()?.finish().map(drop)
    }
}
