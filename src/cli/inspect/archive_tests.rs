use super::*;
use riftmesh_statemachine::bounds::ARCHIVE_BATCH_JOBS;
use riftmesh_statemachine::script::{ArchiveFiles, ended_jobs};

fn check_files(state: &State, files: &ArchiveFiles) -> ArchiveCheck {
    let file = |hash: &BlobHash| PathBuf::from(format!("blobs/{}", hash.short()));
    check(state, |hash| Ok(files.get(hash).cloned()), file)
}

#[test]
fn intact_archive_passes() {
    let (state, files) = ended_jobs(2 * ARCHIVE_BATCH_JOBS + 88);
    let found = check_files(&state, &files);
    assert_eq!((found.whole_batches, found.whole_jobs), (2, 2_048));
    assert_eq!(found.whole_jobs, state.archived_jobs());
    assert_eq!((found.in_state_alone, found.broken), (0, None));
}

#[test]
fn damaged_batch_is_reported() {
    let (state, files) = ended_jobs(4 * ARCHIVE_BATCH_JOBS + 88);
    let damages: [fn(&mut ArchiveFiles, BlobHash); 4] = [
        |files, hash| drop(files.remove(&hash)),
        |files, hash| files.get_mut(&hash).unwrap().truncate(100),
        |files, hash| files.get_mut(&hash).unwrap()[77] ^= 4,
        |files, hash| {
            let other = files.values().next().unwrap().clone();
            let another = files.values().nth(1).unwrap().clone();
            let mine = &files[&hash];
            let exchanged = if *mine == other { another } else { other };
            files.insert(hash, exchanged);
        },
    ];
    let mut at = state.archive_head();
    let mut whole = 0;
    while let Some(link) = at {
        for (number, damage) in damages.iter().enumerate() {
            let mut files = files.clone();
            damage(&mut files, link.hash);
            let found = check_files(&state, &files);
            let broken = found.broken.expect("noticed");
            assert_eq!((broken.batch, found.whole_batches), (link, whole));
            assert!(broken.file.ends_with(link.hash.short()));
            let missing = broken.advice == ADVICE_MISSING;
            assert_eq!(missing, number == 0, "{broken:?}");
        }
        whole += 1;
        at = walk(Some(link), 1, |hash| Ok(files[hash].clone())).next;
    }
    assert_eq!(whole, 4);
}

#[test]
fn report_text() {
    let (state, mut files) = ended_jobs(2 * ARCHIVE_BATCH_JOBS + 88);
    let head = state.archive_head().unwrap();
    files.remove(&head.hash);
    let report = |state: &State, files: &ArchiveFiles| ArchiveReport {
        node: NodeId(7),
        head: state.archive_head(),
        jobs: state.archived_jobs(),
        found: check_files(state, files),
    };
    // Mask the hash, because it covers log indexes that depend on the newest feature level.
    let words = lines(&report(&state, &files)).join("\n");
    insta::assert_snapshot!(words.replace(&head.hash.short(), "12345678"));
    let (state, files) = ended_jobs(3);
    assert_eq!(
        lines(&report(&state, &files)),
        ["no job has left the state yet, so there is no archive"]
    );
}
