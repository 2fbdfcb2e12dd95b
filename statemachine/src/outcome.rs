//! The result of a command as a value, and its rendering as a [`Reply`].

use riftmesh_base::BlobHash;
use serde::{Deserialize, Serialize};

use crate::cause::Cause;
use crate::learning::models::sprt;
use crate::legacy::level7;
use crate::level::BASE_LEVEL;
use crate::note::ModelReason;
use crate::queue::job::GrantedJob;
use crate::reply::Reply;

/// The result of a command. It contains no sentence, because the state keeps it for clients that retry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Outcome {
    /// A reply that needs no rendering.
    Reply(Reply),
    /// The promotion test was applied to this score.
    Judged {
        wins: u32,
        losses: u32,
        champion: Option<BlobHash>,
    },
    Refused(Cause),
    /// The jobs of a claim, which the state keeps in a shorter form.
    #[serde(skip)]
    Granted(Vec<GrantedJob>),
}

impl Outcome {
    /// Renders the reply that a cluster at `level` sends.
    pub fn into_reply(self, level: u32) -> Reply {
        let is_frozen = level <= BASE_LEVEL;
        match self {
            Self::Reply(reply) => reply,
            Self::Granted(jobs) => Reply::granting(&jobs),
            Self::Judged {
                wins,
                losses,
                champion,
            } => {
                let reason = ModelReason::Tested { wins, losses };
                let reason = if is_frozen {
                    level7::model_reason(&reason)
                } else {
                    reason.to_string()
                };
                Reply::Judged {
                    verdict: sprt::verdict(wins, losses, reason),
                    champion,
                }
            }
            Self::Refused(cause) if is_frozen => Reply::Refused(level7::refusal(cause)),
            Self::Refused(cause) => Reply::Refused(cause.into()),
        }
    }
}
