//! The result of a command as a value, and its rendering as a [`Reply`].

use riftmesh_base::BlobHash;
use serde::{Deserialize, Serialize};

use crate::cause::Cause;
use crate::form::added;
use crate::learning::models::{Verdict, promotion};
use crate::legacy::level7;
use crate::level::BASE_LEVEL;
use crate::queue::job::{GrantedJob, Openings};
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
        #[serde(default, skip_serializing_if = "added::is_default", with = "added")]
        openings: Openings,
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
                openings,
            } => {
                let reason = promotion::tested(wins, losses, openings.clone());
                let reason = if is_frozen {
                    level7::model_reason(&reason)
                } else {
                    reason.to_string()
                };
                let verdict = match promotion::decide(wins, losses, &openings) {
                    Some(true) => Verdict::Promoted { reason },
                    Some(false) => Verdict::Rejected { reason },
                    None => Verdict::Undecided { reason },
                };
                Reply::Judged { verdict, champion }
            }
            Self::Refused(cause) if is_frozen => Reply::Refused(level7::refusal(cause)),
            Self::Refused(cause) => Reply::Refused(cause.into()),
        }
    }
}
