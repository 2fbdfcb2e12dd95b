//! The file of an output folder that holds a large result, and is none of the user's files.

use super::{FolderError, FolderManifest};

impl FolderManifest {
    /// Returns a folder with only the result's file `name`, and one with all others.
    ///
    /// It returns `None` if there is no such file, or if that has at most `inline_max` bytes and so needed none.
    pub fn split_result(
        &self,
        name: &str,
        inline_max: usize,
    ) -> Result<Option<(Self, Self)>, FolderError> {
        let Some(result) = self.file(name).filter(|it| it.bytes > inline_max as u64) else {
            return Ok(None);
        };
        let others = self.files.iter().filter(|file| *file != result).cloned();
        let only = self.select(name, name)?;
        let others = self.with_only(others.collect())?;
        Ok(Some((only, others.with_layout(self.layout.clone())?)))
    }
}
