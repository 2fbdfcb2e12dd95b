//! Conformance cases for downloads.

use super::*;

/// The server's copy is wrong at its start, so a download succeeds only if it leaves that part out.
pub(super) async fn broken_downloads_go_on_where_they_broke(rig: &impl Rig) {
    let folder = tempfile::tempdir().unwrap();
    let bytes: Vec<u8> = (0..1_000_000_u32).map(|at| (at % 251) as u8).collect();
    let (hash, source) = (BlobHash::of(&bytes), folder.path().join("source"));
    std::fs::write(&source, [&[0; 300_000], &bytes[300_000..]].concat()).unwrap();
    let blobs = [(hash, source)].into();
    let datagrams = None;
    let (alice, bob) = pair(rig, Script { datagrams, blobs });
    let into = folder.path().join("blob");
    let (partial, fetch) = (
        BlobFetch::partial_path(&into),
        BlobFetch::new(hash, &into, DEADLINE),
    );

    let too_long = vec![1; 1_000_001];
    for left in [&bytes[1..300_001], &too_long[..]] {
        std::fs::write(&partial, left).unwrap();
        let wrong = alice.fetch(bob, fetch).await;
        assert_matches!(wrong, Err(CallError::Corrupt { .. }));
        assert!(!partial.exists() && !into.exists());
    }

    std::fs::write(&partial, &bytes[..300_000]).unwrap();
    let mut bounded = fetch;
    bounded.bytes_max = 999_999;
    let refused = alice.fetch(bob, bounded).await;
    assert_matches!(refused, Err(CallError::TooLarge { .. }));
    assert_eq!(alice.fetch(bob, fetch).await, Ok(1_000_000));
    assert_eq!(std::fs::read(&into).unwrap(), bytes);
    assert!(!partial.exists());
}

/// A blob appears complete or not at all. Missing and corrupt blobs leave no files.
pub(super) async fn blobs_are_verified(rig: &impl Rig) {
    let folder = tempfile::tempdir().unwrap();
    let bytes = vec![42; 3 << 20];
    let (whole, damaged) = (BlobHash::of(&bytes), BlobHash::of(b"something else"));
    let source = folder.path().join("source");
    std::fs::write(&source, &bytes).unwrap();
    let blobs = [(whole, source.clone()), (damaged, source)].into();
    let datagrams = None;
    let (alice, bob) = pair(rig, Script { datagrams, blobs });
    let arrivals = folder.path().join("arrivals");
    std::fs::create_dir(&arrivals).unwrap();
    let into = arrivals.join("blob");

    let fetch =
        async |hash, into: &Path| alice.fetch(bob, BlobFetch::new(hash, into, DEADLINE)).await;
    let missing = fetch(BlobHash::of(b"missing"), &into).await;
    assert_matches!(missing, Err(CallError::Refused(_)));
    let corrupt = fetch(damaged, &into).await;
    assert_matches!(corrupt, Err(CallError::Corrupt { .. }));
    assert_eq!(std::fs::read_dir(&arrivals).unwrap().count(), 0);

    assert_eq!(fetch(whole, &into).await, Ok(bytes.len() as u64));
    assert_eq!(std::fs::read(&into).unwrap(), bytes);
    assert_eq!(std::fs::read_dir(&arrivals).unwrap().count(), 1);
    let nowhere = folder.path().join("no-such-folder/blob");
    let local = fetch(whole, &nowhere).await;
    assert_matches!(local, Err(CallError::Local(_)));
}
