//! Pins the bytes of everything that holds openraft's types, because released builds store and send them.

use std::collections::{BTreeMap, BTreeSet};

use openraft::EntryPayload;
use openraft::raft::{SnapshotResponse, TransferLeaderError, TransferLeaderRequest, VoteResponse};
use riftmesh_base::{decode, encode};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::pipeline::Append;
use crate::types::{Address, Entry, LogId, Membership, Payload, SnapshotMeta, Vote};
use crate::wire::{Appended, Candidacy, Request, Response};

const VOTE: &[u8] = &[3, 2, 1];
const ID: &[u8] = &[3, 2, 7];
const SOME_ID: &[u8] = &[1, 3, 2, 7];
const MEMBERS: &[u8] = &[1, 1, 2, 1, 2, 1, b'a'];

fn vote() -> Vote {
    Vote::new_committed(3, 2)
}

fn id() -> LogId {
    LogId::new(vote().leader_id, 7)
}

#[track_caller]
fn check<T: Serialize + DeserializeOwned>(value: &T, parts: &[&[u8]]) {
    let bytes = parts.concat();
    assert_eq!(encode(value), bytes);
    assert_eq!(encode(&decode::<T>(&bytes).unwrap()), bytes);
}

#[test]
fn stored_values_keep_their_bytes() {
    let nodes = BTreeMap::from([(2, Address("a".to_owned()))]);
    let members = openraft::Membership::new(vec![BTreeSet::from([2])], nodes).unwrap();
    let entry = |payload| Entry {
        log_id: id(),
        payload,
    };
    check(&vote(), &[VOTE]);
    check(&entry(EntryPayload::Blank), &[ID, &[0]]);
    check(
        &entry(EntryPayload::Normal(Payload([9].into()))),
        &[ID, &[1, 1, 9]],
    );
    check(
        &entry(EntryPayload::Membership(members.clone())),
        &[ID, &[2], MEMBERS],
    );
    let meta = SnapshotMeta {
        last_log_id: Some(id()),
        last_membership: Membership::new(Some(id()), members),
    };
    check(&meta, &[SOME_ID, SOME_ID, MEMBERS, &[0]]);
}

#[test]
fn requests_keep_their_bytes() {
    let entries = vec![Entry {
        log_id: id(),
        payload: EntryPayload::Blank,
    }];
    let append = Append {
        vote: vote(),
        prev_log_id: None,
        entries,
        leader_commit: Some(id()),
    };
    check(
        &Request::Append(append),
        &[&[0], VOTE, &[0, 1], ID, &[0], SOME_ID],
    );
    let candidacy = |is_transfer| Candidacy {
        vote: vote(),
        last_log_id: Some(id()),
        is_transfer,
    };
    check(
        &Request::Vote(candidacy(true)),
        &[&[1], VOTE, SOME_ID, &[1]],
    );
    check(
        &Request::PreVote(candidacy(false)),
        &[&[2], VOTE, SOME_ID, &[0]],
    );
    let transfer = TransferLeaderRequest::new(vote(), 5, Some(id()));
    check(&Request::Transfer(transfer), &[&[3], VOTE, &[5], SOME_ID]);
}

#[test]
fn responses_keep_their_bytes() {
    check(&Response::Append(Appended::Success), &[&[0, 0]]);
    check(&Response::Append(Appended::Conflict), &[&[0, 2]]);
    check(
        &Response::Append(Appended::HigherVote(vote())),
        &[&[0, 3], VOTE],
    );
    let granted = VoteResponse::new(vote(), Some(id()), true);
    check(&Response::Vote(granted), &[&[1], VOTE, &[1], SOME_ID]);
    check(&Response::Transfer(Ok(())), &[&[2, 0]]);
    let changed = TransferLeaderError::VoteChanged {
        expected: vote(),
        actual: Vote::new(4, 1),
    };
    check(
        &Response::Transfer(Err(changed)),
        &[&[2, 1, 0], VOTE, &[4, 1, 0]],
    );
    let behind = TransferLeaderError::LogNotFlushed {
        expected: Some(id()),
        actual: None,
    };
    check(
        &Response::Transfer(Err(behind)),
        &[&[2, 1, 1], SOME_ID, &[0]],
    );
    check(
        &Response::Installed(SnapshotResponse::new(vote())),
        &[&[4], VOTE],
    );
}
