//! Conformance cases for downloads.

use super::*;

/// The server's copy is wrong at its start, so a download succeeds only if it leaves that part out.
pub(super) async fn broken_downloads_go_on_where_they_broke(rig: &impl Rig) {
    let folder = tempfile::tempdir().unwrap();
    let bytes: Vec<u8> = (0..1_000_000_u32).map(|at| (at % 251) as u8).collect();
    let (hash, source) = (BlobHash::of(&bytes), folder.path().join("source"));
    std::fs::write(&source, [&[0; 300_000], &bytes[300_000..]].concat()).unwrap();
    let blobs = [(hash, source)].into();
    let (alice, bob) = pair(
        rig,
        Script {
            blobs,
            ..Script::default()
        },
    );
    let into = folder.path().join("blob");
    let (partial, fetch) = (
        BlobFetch::partial_path(&into),
        BlobFetch::new(hash, &into, DEADLINE),
    );

    let too_long = vec![1; 1_000_001];
    for left in [&bytes[1..300_001], &too_long[..]] {
        std::fs::write(&partial, left).unwrap();
        let wrong = alice.fetch(bob, fetch).await;
        assert!(matches!(wrong, Err(CallError::Corrupt { .. })), "{wrong:?}");
        assert!(!partial.exists() && !into.exists());
    }

    std::fs::write(&partial, &bytes[..300_000]).unwrap();
    let refused = alice
        .fetch(
            bob,
            BlobFetch {
                bytes_max: 999_999,
                ..fetch
            },
        )
        .await;
    assert!(
        matches!(refused, Err(CallError::TooLarge { .. })),
        "{refused:?}"
    );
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
    let (alice, bob) = pair(
        rig,
        Script {
            blobs,
            ..Script::default()
        },
    );
    let arrivals = folder.path().join("arrivals");
    std::fs::create_dir(&arrivals).unwrap();
    let into = arrivals.join("blob");

    let missing = alice
        .fetch(
            bob,
            BlobFetch::new(BlobHash::of(b"missing"), &into, DEADLINE),
        )
        .await;
    assert!(matches!(missing, Err(CallError::Refused(_))), "{missing:?}");
    let corrupt = alice
        .fetch(bob, BlobFetch::new(damaged, &into, DEADLINE))
        .await;
    assert!(
        matches!(corrupt, Err(CallError::Corrupt { .. })),
        "{corrupt:?}"
    );
    assert_eq!(std::fs::read_dir(&arrivals).unwrap().count(), 0);

    assert_eq!(
        alice
            .fetch(bob, BlobFetch::new(whole, &into, DEADLINE))
            .await,
        Ok(bytes.len() as u64)
    );
    assert_eq!(std::fs::read(&into).unwrap(), bytes);
    assert_eq!(std::fs::read_dir(&arrivals).unwrap().count(), 1);
    let nowhere = folder.path().join("no-such-folder/blob");
    let local = alice
        .fetch(bob, BlobFetch::new(whole, &nowhere, DEADLINE))
        .await;
    assert!(matches!(local, Err(CallError::Local(_))), "{local:?}");
}
