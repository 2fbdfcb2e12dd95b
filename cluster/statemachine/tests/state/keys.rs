//! API keys in the replicated state: their rules, level and encoding.

use riftmesh_base::{ApiKeyId, BlobHash, Millis, Scope, decode, encode};
use riftmesh_statemachine::command::Body;
use riftmesh_statemachine::reply::Reply;
use riftmesh_statemachine::trust::TrustVerb;
use riftmesh_statemachine::trust::keys::{KEYS_MAX, KeyFault, KeyRecord, KeyTable, KeyVerb};

use crate::common::{apply, hex, state_at};

const HASH: BlobHash = BlobHash([0xaa; 32]);
const FIRST: ApiKeyId = ApiKeyId(1);

fn key(id: u64) -> KeyRecord {
    KeyRecord {
        id: ApiKeyId(id),
        hash: HASH,
        name: "n".to_owned(),
        scope: Scope::Submit,
        tenant: Some("t".to_owned()),
        rate: "9/m".parse().ok(),
        simulations: 8.try_into().ok(),
        created: Millis(10),
        expires: Some(Millis(100)),
        revoked: false,
    }
}

fn rotate(new: u64, grace: Option<u64>) -> KeyVerb {
    KeyVerb::Rotate {
        old: FIRST,
        new: key(new),
        grace: grace.map(Millis),
    }
}

#[test]
fn a_revoked_key_never_returns() {
    let mut table = KeyTable::from(vec![key(1)]);
    table.apply(&rotate(2, None)).unwrap();
    assert_eq!(table.apply(&rotate(2, None)), Ok(None));
    assert_eq!(table.apply(&KeyVerb::Revoke(FIRST)), Ok(None));
    let again = [rotate(3, Some(5)), KeyVerb::Create(key(1))];
    let faults = again.map(|verb| table.apply(&verb).unwrap_err());
    assert_eq!(faults, [KeyFault::Revoked(FIRST), KeyFault::IdTaken(FIRST)]);
    let fault = |hash| table.verify(FIRST, hash, Millis(0)).unwrap_err();
    assert_eq!(fault(HASH), KeyFault::Revoked(FIRST));
    assert_eq!(fault(BlobHash([0; 32])), KeyFault::Unknown(FIRST));
}

#[test]
fn a_grace_period_never_extends_a_key() {
    for (grace, end) in [(5, 15), (u64::MAX, 100)] {
        let mut table = KeyTable::from(vec![key(1)]);
        table.apply(&rotate(2, Some(grace))).unwrap();
        let fault = |now| table.verify(FIRST, HASH, Millis(now)).err();
        assert_eq!(fault(end - 1), None);
        assert_eq!(fault(end), Some(KeyFault::Expired(FIRST)));
    }
}

#[test]
fn a_refused_rotation_changes_nothing_and_ended_keys_make_room() {
    let full = KeyTable::from((1..).map(key).take(KEYS_MAX).collect::<Vec<_>>());
    let mut table = full.clone();
    let mut fault = |spoil: fn(&mut KeyRecord)| {
        let (old, mut new, grace) = (FIRST, key(0), None);
        spoil(&mut new);
        let rotated = table.apply(&KeyVerb::Rotate { old, new, grace });
        rotated.unwrap_err()
    };
    assert_eq!(fault(|_| {}), KeyFault::Full);
    assert_eq!(fault(|key| key.name = "a\nb".into()), KeyFault::InvalidName);
    let empty_tenant = fault(|key| key.tenant = Some(String::new()));
    assert_eq!(empty_tenant, KeyFault::InvalidTenant);
    let admin = fault(|key| key.scope = Scope::Admin);
    assert_eq!(admin, KeyFault::AdminWithTenant);
    assert_eq!(table, full);
    table.apply(&KeyVerb::Revoke(FIRST)).unwrap();
    table.apply(&KeyVerb::Create(key(0))).unwrap();
    assert_eq!(
        table.verify(FIRST, HASH, Millis(0)),
        Err(KeyFault::Unknown(FIRST))
    );
}

#[test]
fn keys_need_level_8_and_survive_a_snapshot() {
    for level in [7, 8] {
        let mut state = state_at(level, &[]);
        let body = Body::Trust(TrustVerb::Key(KeyVerb::Create(key(1))));
        assert_eq!(apply(&mut state, body) == Reply::Done, level == 8);
        assert_eq!(
            state.api_keys().verify(FIRST, HASH, Millis(0)).is_ok(),
            level == 8
        );
    }
}

#[test]
fn golden_bytes() {
    let record = format!("02{HASH}016e0201017401093c01080a016400");
    assert_eq!(
        hex(&encode(&KeyTable::from(vec![key(2)]))),
        format!("01{record}")
    );
    for (verb, golden) in [
        (KeyVerb::Create(key(2)), format!("0600{record}")),
        (KeyVerb::Revoke(FIRST), "060101".to_owned()),
        (rotate(2, Some(5)), format!("060201{record}0105")),
    ] {
        let verb = TrustVerb::Key(verb);
        let bytes = encode(&verb);
        assert_eq!(hex(&bytes), golden);
        assert_eq!(decode(&bytes), Ok(verb));
        assert!((0..bytes.len()).all(|end| decode::<TrustVerb>(&bytes[..end]).is_err()));
    }
}
