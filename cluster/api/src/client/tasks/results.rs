//! Downloads the results that an answer has left out because of their size.

use riftmesh_base::JobId;

use super::{AskError, CallFailure, TaskClient};
use crate::tasks::{
    ChecksumWriter, FolderKind, JsonText, MemberResult, TaskJob, TaskRef, TaskStatus,
};

impl TaskClient {
    /// Downloads the result of a job that has `result_in_file`.
    pub fn with_result(&self, mut job: TaskJob) -> Result<TaskJob, AskError> {
        if std::mem::take(&mut job.result_in_file) {
            job.result = None;
            let id = TaskRef::new(job.id, job.index);
            match self.large_result(id)? {
                Ok(result) => {
                    job.result = Some(result);
                    // The result's own file may have counted.
                    job.has_files =
                        job.has_files && !self.entries(id, FolderKind::Output)?.is_empty();
                }
                Err(why) => (job.status, job.error) = (TaskStatus::Error, Some(why)),
            }
        }
        Ok(job)
    }

    pub(super) fn fill_member(
        &self,
        array: JobId,
        member: &mut MemberResult,
    ) -> Result<(), AskError> {
        if std::mem::take(&mut member.result_in_file) {
            member.result = None;
            match self.large_result(TaskRef::new(array, Some(member.index)))? {
                Ok(result) => member.result = Some(result),
                Err(why) => (member.status, member.error) = (TaskStatus::Error, Some(why)),
            }
        }
        Ok(())
    }

    /// Returns the result, or what is wrong with it. That fails only its own job, and no call about many.
    fn large_result(&self, job: TaskRef) -> Result<Result<JsonText, String>, AskError> {
        match self.download_result(job) {
            Ok(bytes) => Ok(serde_json::from_slice(&bytes)
                .map_err(|error| format!("its result is not JSON: {error}"))),
            Err(CallFailure::Refused(why)) => Ok(Err(why)),
            Err(error) => Err(error),
        }
    }

    fn download_result(&self, job: TaskRef) -> Result<Vec<u8>, AskError> {
        let (kind, mut bytes) = (FolderKind::Result, Vec::new());
        let file = self.files(job, kind)?.pop();
        let file = file.ok_or_else(|| CallFailure::Refused(format!("{job} has no result")))?;
        let mut digest = ChecksumWriter::default();
        self.receive(job, kind, &file, 0, &mut |chunk| {
            bytes.extend(chunk);
            digest.update(chunk);
            Ok(())
        })?;
        if digest.finish() != file.sha256 {
            let why = format!("the result of {job} has a wrong SHA-256 digest; ask again");
            return Err(CallFailure::Refused(why));
        }
        Ok(bytes)
    }
}
