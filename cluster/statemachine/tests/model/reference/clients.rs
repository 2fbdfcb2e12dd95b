//! The reference model of deduplication.

use riftmesh_base::LogIndex;
use riftmesh_statemachine::command::{Body, Origin};

use super::{Answer, PlainClient, Reference};

impl Reference {
    pub fn apply(&mut self, origin: Option<Origin>, body: &Body) -> Answer {
        self.client = origin.map(|origin| origin.client);
        let Some(origin) = origin else {
            return self.run(body);
        };
        let Origin { client, seq } = origin;
        let last = self.sent.entry(client).or_default();
        *last = seq.max(*last);
        let known = self.clients.iter().find(|known| known.client == client);
        if let Some(known) = known {
            if seq < known.seq {
                return Answer::Refused("stale");
            }
            if seq == known.seq {
                return self.remembered(known.answer.clone());
            }
        } else if self.may_be_forgotten(origin) {
            return Answer::Refused("forgotten");
        }
        // A command whose sequence number includes a log index must be applied at most once.
        if origin.earliest().is_some() {
            assert!(self.done.insert(origin), "{origin} is carried out again");
        }
        let answer = self.run(body);
        self.clients.retain(|known| known.client != client);
        self.clients.push(PlainClient {
            client,
            seq,
            answer: answer.clone(),
            index: self.index,
        });
        if self.clients.len() > self.bounds.clients_max {
            self.clients.remove(0);
        }
        answer
    }

    /// Returns true if other clients have filled the table, or one has left it, since the command could first have been
    /// applied.
    fn may_be_forgotten(&self, origin: Origin) -> bool {
        let since = |index: LogIndex| self.clients.iter().all(|known| known.index >= index.0);
        let full = self.clients.len() == self.bounds.clients_max;
        let may_be_lost =
            |index: LogIndex| (full && since(index)) || index.0 <= self.client_removed;
        origin.earliest().is_some_and(may_be_lost)
    }

    fn remembered(&self, answer: Answer) -> Answer {
        match answer {
            Answer::Granted(mut grants) => {
                grants.retain(|g| self.job(g.0).is_some());
                Answer::Granted(grants)
            }
            Answer::GrantedFrom(mut grants, from) => {
                grants.retain(|g| self.job(g.0).is_some());
                Answer::GrantedFrom(grants, from)
            }
            Answer::GrantedWith(mut grants, from, limits) => {
                grants.retain(|g| self.job(g.0).is_some());
                Answer::GrantedWith(grants, from, limits)
            }
            other => other,
        }
    }
}
