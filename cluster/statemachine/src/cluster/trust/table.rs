//! Stores join tokens, certificates and revocations, and applies the commands that change them.

use std::collections::BTreeMap;

use riftmesh_base::limits::CERTIFICATE_LIFETIME;
use riftmesh_base::{BlobHash, JoinTokenId, Millis, NodeId, Role};
use serde::{Deserialize, Serialize};

use crate::bounds::{FORGOTTEN_MAX, REVOCATIONS_MAX, TOKENS_MAX};
use crate::cause::{Capacity, Cause, Quantity};
use crate::cluster::trust::rights::NodeRights;
use crate::cluster::trust::{
    CertificateRecord, JoinFault, JoinTokenView, NewToken, Revocation, Spend, TrustEvent, TrustVerb,
};
use crate::command::Loss;
use crate::effect::Effect;
use crate::form::added;
use crate::queue::job::lifecycle::check_full;
use crate::reply::{Replied, Reply};
use crate::state::State;

/// The tables of trust. An expired entry is evicted only when its table is full, because a voter's clock may be wrong.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Trust {
    pub tokens: BTreeMap<JoinTokenId, TokenRecord>,
    pub certificates: BTreeMap<NodeId, CertificateRecord>,
    pub revoked: BTreeMap<NodeId, Revocation>,
    /// The certificates of nodes that the roster has forgotten, until they are renewed. From level 9 on.
    #[serde(default, skip_serializing_if = "added::is_default", with = "added")]
    pub forgotten: BTreeMap<NodeId, ShortRecord>,
    /// The rights of those nodes of both tables that have any. They outlast the token. From level 10 on.
    #[serde(default, skip_serializing_if = "added::is_default", with = "added")]
    pub(super) rights: BTreeMap<NodeId, NodeRights>,
}

/// What a node's rights need of its certificate: the token, the start of the key's hash, and the expiry in seconds. The
/// fields have no names, because a cluster of rentals has thousands of these.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ShortRecord(JoinTokenId, u64, u64);

impl ShortRecord {
    fn of(whole: &CertificateRecord) -> Self {
        let seconds = whole.expires.0.div_ceil(1_000);
        Self(whole.token, start_of(whole.key), seconds)
    }

    fn expires(&self) -> Millis {
        Millis(self.2.saturating_mul(1_000))
    }
}

fn start_of(hash: BlobHash) -> u64 {
    let [a, b, c, d, e, f, g, h, ..] = hash.0;
    u64::from_be_bytes([a, b, c, d, e, f, g, h])
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TokenRecord {
    pub new: NewToken,
    pub revoked: bool,
    /// The admitted nodes, with the hashes of their keys.
    pub spent: BTreeMap<NodeId, BlobHash>,
    /// The admitted nodes that were forgotten since, once for each use. From level 9 on.
    #[serde(default, skip_serializing_if = "added::is_default", with = "added")]
    forgotten: Vec<NodeId>,
}

impl TokenRecord {
    pub fn used(&self) -> u64 {
        (self.spent.len() + self.forgotten.len()) as u64
    }

    fn view(&self) -> JoinTokenView {
        let mut nodes: Vec<_> = self.spent.keys().chain(&self.forgotten).copied().collect();
        nodes.sort_unstable();
        JoinTokenView {
            id: self.new.id,
            role: self.new.role,
            uses: self.new.uses,
            nodes,
            created: self.new.at,
            expires: self.new.expires,
            revoked: self.revoked,
            rights: self.new.rights.clone(),
        }
    }
}

impl Trust {
    /// Returns true if the node joined with a token and its certificate is recorded whole.
    pub fn is_certified(&self, node: NodeId) -> bool {
        self.certificates.contains_key(&node)
    }

    /// Tells whether `key` is that of the node's certificate. Returns `None` if the node has none on record.
    fn has_key(&self, node: NodeId, key: BlobHash) -> Option<bool> {
        let whole = self.certificates.get(&node).map(|known| known.key == key);
        whole.or_else(|| Some(self.forgotten.get(&node)?.1 == start_of(key)))
    }

    fn token_of(&self, node: NodeId) -> Option<JoinTokenId> {
        let whole = self.certificates.get(&node).map(|known| known.token);
        whole.or_else(|| Some(self.forgotten.get(&node)?.0))
    }

    pub(super) fn set_rights(&mut self, node: NodeId, rights: &NodeRights) {
        if added::is_default(rights) {
            self.rights.remove(&node);
        } else {
            self.rights.insert(node, rights.clone());
        }
    }

    /// Shortens the record of a node's certificate. That of a revoked node stays whole, for the operator to look up.
    pub fn forget(&mut self, node: NodeId) {
        let Some(known) = self.certificates.get(&node).cloned() else {
            return;
        };
        let (table, now) = (&mut self.forgotten, known.issued);
        if let Some(evicted) = make_room(table, FORGOTTEN_MAX, now, ShortRecord::expires) {
            self.rights.remove(&evicted);
        }
        if self.revoked.contains_key(&node) || self.forgotten.len() >= FORGOTTEN_MAX {
            return;
        }
        self.certificates.remove(&node);
        self.forgotten.insert(node, ShortRecord::of(&known));
        if let Some(token) = self.tokens.get_mut(&known.token)
            && token.spent.remove(&node).is_some()
        {
            token.forgotten.push(node);
        }
    }

    pub fn check_not_revoked(&self, node: NodeId) -> Result<(), JoinFault> {
        (!self.revoked.contains_key(&node)).ok_or(JoinFault::NodeRevoked)
    }
}

/// Makes room for one more in a full table, by forgetting the entry that expired first. Returns its key.
fn make_room<K: Ord + Copy, V>(
    table: &mut BTreeMap<K, V>,
    max: usize,
    now: Millis,
    expires: impl Fn(&V) -> Millis,
) -> Option<K> {
    if table.len() < max {
        return None;
    }
    let first = table.iter().min_by_key(|(_, entry)| expires(entry));
    let expired = first.filter(|(_, entry)| expires(entry) <= now);
    let key = *expired?.0;
    table.remove(&key).map(|_| key)
}

impl State {
    pub(crate) fn change_trust(&mut self, verb: &TrustVerb) -> Replied {
        match verb {
            TrustVerb::CreateToken(new) => self.create_token(new),
            TrustVerb::RevokeToken { id } => self.revoke_token(*id),
            TrustVerb::SpendToken(spend) => self.spend_token(spend),
            TrustVerb::RenewCertificate { node, key, at } => {
                self.renew_certificate(*node, *key, *at)
            }
            TrustVerb::RevokeCertificate { node, reason, at } => {
                self.revoke_node(*node, reason, *at)
            }
            TrustVerb::Rotate(verb) => self.rotate(verb),
            TrustVerb::Key(verb) => self.change_keys(verb),
            TrustVerb::Allow { node, rights } => self.allow(*node, rights),
        }
    }

    fn announce(&mut self, event: TrustEvent) {
        self.effects.push(Effect::Trust(event));
    }

    fn create_token(&mut self, new: &NewToken) -> Replied {
        (new.role == Role::Worker || self.has_level_9()).ok_or(Cause::JoinTokenForVoter)?;
        new.rights.check()?;
        Quantity::JoinTokenUses.check(new.uses)?;
        Quantity::JoinTokenLifetime.check(new.expires.since(new.at).0)?;
        if let Some(known) = self.trust.tokens.get(&new.id) {
            if known.new == *new {
                return Ok(Reply::Done);
            }
            return Err(Cause::JoinTokenExists { id: new.id });
        }
        let tokens = &mut self.trust.tokens;
        make_room(tokens, TOKENS_MAX, new.at, |token| token.new.expires);
        check_full(Capacity::JoinTokens, tokens.len() + 1, TOKENS_MAX)?;
        let record = TokenRecord {
            new: new.clone(),
            revoked: false,
            spent: BTreeMap::new(),
            forgotten: Vec::new(),
        };
        tokens.insert(new.id, record);
        self.announce(TrustEvent::TokenCreated { id: new.id });
        Ok(Reply::Done)
    }

    fn revoke_token(&mut self, id: JoinTokenId) -> Replied {
        let token = self.trust.tokens.get_mut(&id);
        let token = token.ok_or(Cause::UnknownJoinToken { id })?;
        if !token.revoked {
            token.revoked = true;
            self.announce(TrustEvent::TokenRevoked { id });
        }
        Ok(Reply::Done)
    }

    /// A voter calls this before it proposes the command.
    pub fn check_join(&self, spend: &Spend) -> Result<(), JoinFault> {
        let token = self.trust.tokens.get(&spend.token);
        let token = token.ok_or(JoinFault::UnknownToken)?;
        if !same_secret(token.new.secret, spend.secret) {
            return Err(JoinFault::WrongSecret);
        }
        if token.revoked {
            return Err(JoinFault::TokenRevoked);
        }
        if spend.at >= token.new.expires {
            return Err(JoinFault::TokenExpired);
        }
        self.trust.check_not_revoked(spend.node)?;
        // A member without a recorded key has joined with the cluster's credential.
        let has_key = self.trust.has_key(spend.node, spend.key);
        if !has_key.unwrap_or(!self.nodes.roster.contains_key(&spend.node)) {
            return Err(JoinFault::NodeTaken);
        }
        let again = token.spent.get(&spend.node) == Some(&spend.key);
        // A voter leaves no certificate on record, so only the token knows whose key its id has.
        let is_known = has_key.is_some() || (!again && token.spent.contains_key(&spend.node));
        if token.new.role == Role::Voter && is_known {
            return Err(JoinFault::NodeTaken);
        }
        if !again && token.used() >= u64::from(token.new.uses) {
            return Err(JoinFault::TokenUsedUp);
        }
        Ok(())
    }

    /// Records a certificate that is issued at `at`.
    fn certify(
        &mut self,
        node: NodeId,
        key: BlobHash,
        token: JoinTokenId,
        at: Millis,
    ) -> Result<(), Cause> {
        let (trust, max) = (&mut *self.trust, self.head.bounds.certificates_max());
        let table = &mut trust.certificates;
        if !table.contains_key(&node) {
            if let Some(evicted) = make_room(table, max, at, |known| known.expires) {
                trust.rights.remove(&evicted);
            }
            check_full(Capacity::Certificates, table.len() + 1, max)?;
        }
        trust.forgotten.remove(&node);
        let record = CertificateRecord {
            node,
            role: Role::Worker,
            key,
            token,
            issued: at,
            expires: at + CERTIFICATE_LIFETIME,
        };
        table.insert(node, record);
        Ok(())
    }

    /// True if there is such a token, and it is one for voters.
    pub fn admits_voters(&self, token: JoinTokenId) -> bool {
        let token = self.trust.tokens.get(&token);
        token.is_some_and(|token| token.new.role == Role::Voter)
    }

    fn spend_token(&mut self, spend: &Spend) -> Replied {
        self.check_join(spend)?;
        let node = spend.node;
        // A voter certifies itself, with the credential that it is handed.
        if !self.admits_voters(spend.token) {
            self.certify(node, spend.key, spend.token, spend.at)?;
        }
        // A retry must not bring back rights that an operator has taken since.
        if let Some(token) = self.trust.tokens.get_mut(&spend.token)
            && token.spent.insert(node, spend.key).is_none()
            && token.new.role == Role::Worker
        {
            let rights = token.new.rights.clone();
            self.trust.set_rights(node, &rights);
            self.withhold_tasks(node);
        }
        self.forget_reports();
        let token = spend.token;
        self.announce(TrustEvent::NodeJoined { node, token });
        Ok(Reply::Done)
    }

    pub fn check_renewal(&self, node: NodeId, key: BlobHash) -> Result<(), JoinFault> {
        self.trust.check_not_revoked(node)?;
        let has_key = self.trust.has_key(node, key);
        let has_key = has_key.ok_or(JoinFault::NotCertified)?;
        has_key.ok_or(JoinFault::NodeTaken)
    }

    fn renew_certificate(&mut self, node: NodeId, key: BlobHash, at: Millis) -> Replied {
        self.check_renewal(node, key)?;
        if let Some(token) = self.trust.token_of(node) {
            self.certify(node, key, token, at)?;
            self.forget_reports();
        }
        self.announce(TrustEvent::CertificateRenewed { node });
        Ok(Reply::Done)
    }

    fn revoke_node(&mut self, node: NodeId, reason: &str, at: Millis) -> Replied {
        Quantity::ReasonBytes.check(reason.len())?;
        let (expires, entry) = (self.certificate_expiry(node), self.nodes.roster.get(&node));
        if expires.is_none() && entry.is_none() {
            return Err(Cause::UnknownNode { node });
        }
        if entry.is_some_and(|entry| entry.record.role == Role::Voter) {
            return Err(Cause::VoterNotRevocable { node });
        }
        if self.trust.revoked.contains_key(&node) {
            return Ok(Reply::Done);
        }
        let until = expires.unwrap_or(at + CERTIFICATE_LIFETIME);
        let session = entry.and_then(|entry| entry.session);
        let revoked = &mut self.trust.revoked;
        make_room(revoked, REVOCATIONS_MAX, at, |known| known.until);
        check_full(Capacity::Revocations, revoked.len() + 1, REVOCATIONS_MAX)?;
        let revocation = Revocation {
            node,
            at,
            until,
            reason: reason.to_owned(),
        };
        revoked.insert(node, revocation);
        self.announce(TrustEvent::NodeRevoked { node });
        if let Some(session) = session {
            self.end_session(session, Loss::TakenBack);
        }
        Ok(Reply::Done)
    }

    /// Returns the join tokens sorted by id, including expired tokens that have not been evicted.
    pub fn join_tokens(&self) -> Vec<JoinTokenView> {
        self.trust.tokens.values().map(TokenRecord::view).collect()
    }

    /// Returns true if the node's certificate came with a join token, rather than from the credential.
    pub fn joined_with_token(&self, node: NodeId) -> bool {
        self.trust.token_of(node).is_some()
    }

    /// Returns the wall-clock time at which the certificate of a node that joined with a token expires.
    pub fn certificate_expiry(&self, node: NodeId) -> Option<Millis> {
        let trust = &self.trust;
        let whole = trust.certificates.get(&node).map(|known| known.expires);
        whole.or_else(|| trust.forgotten.get(&node).map(ShortRecord::expires))
    }

    /// Returns the certificates issued to nodes that joined with a token, by node. That of a forgotten node is missing
    /// until it is renewed.
    pub fn certificates(&self) -> impl ExactSizeIterator<Item = &CertificateRecord> {
        self.trust.certificates.values()
    }

    pub fn revocations(&self) -> impl ExactSizeIterator<Item = &Revocation> {
        self.trust.revoked.values()
    }
}

/// Compares in constant time, which `blake3::Hash` guarantees.
pub(super) fn same_secret(one: BlobHash, other: BlobHash) -> bool {
    blake3::Hash::from_bytes(one.0) == blake3::Hash::from_bytes(other.0)
}
