//! A node's calls about its own rows in the table of files.

use std::time::Duration;

use anyhow::bail;
use riftmesh_api::client::CallFailure;
use riftmesh_api::files::RiskAnswer;
use riftmesh_base::{BlobHash, NodeId};
use riftmesh_statemachine::bounds::FILES_NAMED_MAX;
use riftmesh_statemachine::command::Body;
use riftmesh_statemachine::files::FileVerb;
use tokio::time::{Instant, sleep};

use crate::peers::client::{NodeClient, deadlines, misread};
use crate::peers::protocol::files::{FilePlan, FileRequest, FileResponse, FileStanding};
use crate::peers::protocol::{LOCATE_BLOBS_MAX, Request, Response};

/// The longest wait of a stopping node for one answer. It spans an election.
const STOPPING_WAIT: Duration = Duration::from_secs(3);
const HAND_OVER_INTERVAL: Duration = Duration::from_millis(200);

pub struct TableClient {
    pub node: NodeId,
    pub client: NodeClient,
}

impl TableClient {
    async fn ask(
        &self,
        request: FileRequest,
        within: Duration,
    ) -> Result<FileResponse, CallFailure> {
        match self.client.ask_any(Request::Files(request), within).await? {
            Response::Files(response) => Ok(response),
            other => Err(misread(&other)),
        }
    }

    pub(super) async fn plan(&self) -> anyhow::Result<FilePlan> {
        match self.ask(FileRequest::Plan, deadlines::QUERY).await? {
            FileResponse::Plan(plan) => Ok(plan),
            other => bail!("unexpected answer {other:?}"),
        }
    }

    pub(super) async fn standings(
        &self,
        blobs: &[BlobHash],
    ) -> anyhow::Result<Vec<(BlobHash, Option<FileStanding>)>> {
        let mut all = Vec::with_capacity(blobs.len());
        for chunk in blobs.chunks(LOCATE_BLOBS_MAX) {
            let blobs = chunk.to_vec();
            let request = FileRequest::Standings { blobs };
            match self.ask(request, deadlines::COMMAND).await? {
                FileResponse::Standings(found) => all.extend(chunk.iter().copied().zip(found)),
                other => bail!("unexpected answer {other:?}"),
            }
        }
        Ok(all)
    }

    pub(super) async fn holdings(&self) -> anyhow::Result<Vec<BlobHash>> {
        let mut all = Vec::new();
        loop {
            let after = all.last().copied();
            let request = FileRequest::Holdings { after };
            match self.ask(request, deadlines::COMMAND).await? {
                FileResponse::Holdings(page) if page.is_empty() => return Ok(all),
                FileResponse::Holdings(page) => all.extend(page),
                other => bail!("unexpected answer {other:?}"),
            }
        }
    }

    /// Returns what would be lost `without` some nodes. Needs a quorum.
    pub async fn losses(&self, without: Vec<NodeId>) -> Result<RiskAnswer, CallFailure> {
        self.risk(FileRequest::Losses { without }, deadlines::QUERY)
            .await
    }

    async fn own_risk(&self, deadline: Duration) -> Result<RiskAnswer, CallFailure> {
        let without = vec![self.node];
        self.risk(FileRequest::Risk { without }, deadline).await
    }

    async fn risk(
        &self,
        request: FileRequest,
        within: Duration,
    ) -> Result<RiskAnswer, CallFailure> {
        match self.ask(request, within).await? {
            FileResponse::Risk(answer) => Ok(answer),
            other => Err(misread(&other)),
        }
    }

    pub(super) async fn change(&self, verb: FileVerb) -> anyhow::Result<()> {
        let node = self.node;
        Ok(self.client.commit(Body::Files { node, verb }).await?)
    }

    /// Proposes `verb` for two lists of any length.
    pub(super) async fn change_lists(
        &self,
        (first, second): (&[BlobHash], &[BlobHash]),
        verb: impl Fn(Vec<BlobHash>, Vec<BlobHash>) -> FileVerb,
    ) -> anyhow::Result<()> {
        let [mut first, mut second] = [first, second].map(|list| list.chunks(FILES_NAMED_MAX));
        while first.len() + second.len() > 0 {
            let parts = [first.next(), second.next()];
            let [first, second] = parts.map(|part| part.unwrap_or_default().to_vec());
            self.change(verb(first, second)).await?;
        }
        Ok(())
    }

    /// Reports files that this node has, and listed ones that it lacks.
    pub(super) async fn report(&self, found: &[BlobHash], lost: &[BlobHash]) -> anyhow::Result<()> {
        let verb = |found, lost| FileVerb::Report { found, lost };
        self.change_lists((found, lost), verb).await
    }

    /// Waits until stores have fetched the files that only this node has, but not beyond `end`. A question that gets no
    /// answer is repeated once if copying was under way, and otherwise while the cluster `may_answer`.
    pub async fn hand_over(&self, end: Instant, may_answer: impl Fn() -> bool) {
        let mut was_copying = false;
        loop {
            let left = end.saturating_duration_since(Instant::now());
            let may_wait = || Instant::now() + 2 * HAND_OVER_INTERVAL < end;
            match self.own_risk(left.min(STOPPING_WAIT)).await {
                Ok(risk) if risk.copying > 0 && may_wait() => was_copying = true,
                Ok(risk) if risk.sole_copies == 0 => return,
                Ok(risk) => {
                    let files = risk.sole_copies;
                    return tracing::warn!(files, "no other running node has some files");
                }
                Err(_) if (was_copying || may_answer()) && may_wait() => was_copying = false,
                Err(error) => {
                    return tracing::warn!(%error, "cannot tell whether other nodes have this node's files");
                }
            }
            sleep(HAND_OVER_INTERVAL).await;
        }
    }

    /// Returns why this node must not vanish now, if it must not.
    pub async fn reason_to_stay(&self) -> Option<String> {
        match self.own_risk(STOPPING_WAIT).await {
            Ok(risk) if risk.needed_copies == 0 => None,
            Ok(_) => Some("no running store has some of its files".to_owned()),
            Err(error) => Some(format!(
                "it cannot tell whether other nodes have its files: {error}"
            )),
        }
    }
}
