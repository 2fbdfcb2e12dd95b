//! The reference model and command generator for join tokens, certificates and revocations.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use riftmesh_base::{BlobHash, JoinTokenId, Millis, NodeId, Role};
use riftmesh_statemachine::State;
use riftmesh_statemachine::trust::{NewToken, Spend, TrustVerb};

use crate::reference::Answer;
use crate::rotation::{PlainRotation, rotation_verb};

#[derive(Debug)]
pub struct PlainToken {
    new: NewToken,
    revoked: bool,
    /// The admitted nodes with their keys, unless those are forgotten.
    admitted: Vec<(NodeId, Option<BlobHash>)>,
}

#[derive(Debug, Default)]
pub struct PlainTrust {
    tokens: Vec<PlainToken>,
    /// The key under which each node is known.
    keys: BTreeMap<NodeId, BlobHash>,
    /// The token with which each node last joined.
    joined: BTreeMap<NodeId, JoinTokenId>,
    /// The keys of forgotten nodes, which `keys` lacks. No certificate expires in this model.
    forgotten: BTreeMap<NodeId, BlobHash>,
    pub revoked: BTreeSet<NodeId>,
    pub rotation: PlainRotation,
}

impl PlainTrust {
    /// Applies a command. Returns `None` for a node's revocation and for API keys, which the caller handles.
    pub fn run(
        &mut self,
        verb: &TrustVerb,
        roster: &BTreeSet<NodeId>,
    ) -> Option<Result<Answer, &'static str>> {
        Some(match verb {
            TrustVerb::CreateToken(new) => match self.token(new.id) {
                Ok(known) if known.new == *new => Ok(Answer::Done),
                Ok(_) => Err("conflict"),
                Err(_) => {
                    self.tokens.push(PlainToken {
                        new: new.clone(),
                        revoked: false,
                        admitted: Vec::new(),
                    });
                    Ok(Answer::Done)
                }
            },
            TrustVerb::RevokeToken { id } => self
                .token(*id)
                .map(|token| token.revoked = true)
                .map(|()| Answer::Done)
                .map_err(|_| "unknown"),
            TrustVerb::SpendToken(spend) => self.spend(spend, roster),
            TrustVerb::RenewCertificate { node, key, .. } => {
                match (self.revoked.contains(node), self.key(*node)) {
                    (true, _) => Err("node-revoked"),
                    (false, None) => Err("not-certified"),
                    (false, Some(known)) if known != *key => Err("node-taken"),
                    (false, Some(_)) => {
                        self.keys.extend(self.forgotten.remove_entry(node));
                        Ok(Answer::Done)
                    }
                }
            }
            TrustVerb::RevokeCertificate { .. } | TrustVerb::Key(_) => return None,
            TrustVerb::Allow { .. } => unreachable!("`rights.rs` tests it"),
            TrustVerb::Rotate(verb) => {
                let known: BTreeSet<_> = roster.iter().chain(self.keys.keys()).copied().collect();
                let expected = known.difference(&self.revoked).copied().collect();
                let voter = roster.get(&NodeId(1)).copied();
                self.rotation.run(verb, &known, &expected, voter)
            }
        })
    }

    pub fn knows(&self, node: NodeId) -> bool {
        self.keys.contains_key(&node)
    }

    pub fn key(&self, node: NodeId) -> Option<BlobHash> {
        self.keys.get(&node).or(self.forgotten.get(&node)).copied()
    }

    pub fn forget(&mut self, node: NodeId) {
        if self.revoked.contains(&node) || !self.knows(node) {
            return;
        }
        self.forgotten.extend(self.keys.remove_entry(&node));
        let admitted = self.token(self.joined[&node]).unwrap().admitted.iter_mut();
        for (_, key) in admitted.filter(|(other, _)| *other == node) {
            *key = None;
        }
    }

    fn token(&mut self, id: JoinTokenId) -> Result<&mut PlainToken, &'static str> {
        let token = self.tokens.iter_mut().find(|token| token.new.id == id);
        token.ok_or("unknown-token")
    }

    fn spend(&mut self, spend: &Spend, roster: &BTreeSet<NodeId>) -> Result<Answer, &'static str> {
        let revoked = self.revoked.contains(&spend.node);
        let known = self.key(spend.node);
        let token = self.token(spend.token)?;
        let here = (spend.node, Some(spend.key));
        let full =
            token.admitted.len() == token.new.uses as usize && !token.admitted.contains(&here);
        let other = known.map_or(roster.contains(&spend.node), |key| key != spend.key);
        let faults = [
            (token.new.secret != spend.secret, "wrong-secret"),
            (token.revoked, "token-revoked"),
            (token.new.expires <= spend.at, "token-expired"),
            (revoked, "node-revoked"),
            (other, "node-taken"),
            (full, "token-used-up"),
        ];
        if let Some((_, word)) = faults.into_iter().find(|(fault, _)| *fault) {
            return Err(word);
        }
        let admitted = &mut token.admitted;
        admitted.retain(|(node, key)| *node != spend.node || key.is_none());
        admitted.push(here);
        self.joined.insert(spend.node, spend.token);
        self.forgotten.remove(&spend.node);
        self.keys.insert(spend.node, spend.key);
        Ok(Answer::Done)
    }

    pub fn compare(&self, state: &State) {
        let roster = state.roster().into_iter().map(|row| row.node.record.id);
        let known: BTreeSet<_> = roster.chain(self.keys.keys().copied()).collect();
        let expected = known.difference(&self.revoked).copied().collect();
        self.rotation.compare(state, &expected);
        let views = state.join_tokens();
        assert_eq!(views.len(), self.tokens.len());
        for view in views {
            let mut tokens = self.tokens.iter();
            let plain = tokens.find(|token| token.new.id == view.id).unwrap();
            let mut admitted: Vec<_> = plain.admitted.iter().map(|(node, _)| *node).collect();
            admitted.sort();
            assert!(view.nodes.len() <= view.uses as usize);
            assert_eq!(view.nodes, admitted);
            assert_eq!(view.revoked, plain.revoked);
        }
        let certified = state.certificates().map(|known| (known.node, known.key));
        assert_eq!(BTreeMap::from_iter(certified), self.keys);
        assert!(
            self.joined
                .keys()
                .all(|node| state.joined_with_token(*node))
        );
        let revoked = state.revocations().map(|known| known.node);
        assert_eq!(BTreeSet::from_iter(revoked), self.revoked);
    }
}

/// Generates a trust command. Few tokens, nodes and keys are used, so that they often collide.
pub fn trust_verb() -> impl Strategy<Value = TrustVerb> {
    let id = || (0u64..4).prop_map(JoinTokenId);
    let hash = || prop::bool::weighted(0.1).prop_map(|odd| BlobHash([u8::from(odd); 32]));
    let node = || prop_oneof![1 => 1u64..4, 3 => 10u64..14].prop_map(NodeId);
    let at = || (0u64..40).prop_map(Millis);
    prop_oneof![
        2 => (id(), 1u32..4, 10u64..60).prop_map(|(id, uses, expires)| TrustVerb::CreateToken(NewToken {
            id,
            secret: BlobHash([0; 32]),
            role: Role::Worker,
            uses,
            expires: Millis(expires),
            at: Millis(1),
            rights: Default::default(),
        })),
        1 => id().prop_map(|id| TrustVerb::RevokeToken { id }),
        12 => (id(), hash(), node(), hash(), at())
            .prop_map(|(token, secret, node, key, at)| TrustVerb::SpendToken(Spend { token, secret, node, key, at })),
        2 => (node(), hash(), at()).prop_map(|(node, key, at)| TrustVerb::RenewCertificate { node, key, at }),
        1 => (node(), at()).prop_map(|(node, at)| {
            let reason = "stolen".to_owned();
            TrustVerb::RevokeCertificate { node, reason, at }
        }),
        8 => rotation_verb().prop_map(TrustVerb::Rotate),
    ]
}
