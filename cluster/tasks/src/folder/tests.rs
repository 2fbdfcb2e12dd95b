use std::assert_matches;
use std::fs::{self, File};
use std::path::Path;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;

fn packer(store: &Path) -> FolderPacker<impl FnMut(&[u8]) -> io::Result<BlobHash>> {
    FolderPacker::new(move |piece: &[u8]| {
        let hash = BlobHash::of(piece);
        fs::write(store.join(hash.to_string()), piece).map(|()| hash)
    })
}

fn small() -> FolderManifest {
    let mut packer = FolderPacker::new(|piece: &[u8]| Ok(BlobHash::of(piece)));
    packer.add("b/run", &b"abc"[..], true).unwrap();
    packer.add("a", &b""[..], false).unwrap();
    packer.finish().unwrap()
}

#[test]
fn golden_bytes() {
    let golden = concat!(
        r#"{"version":1,"pieces":[{"hash":"6437b3ac38465133ffb63b75273a8db548c558465d79db03fd359c6cd5bd9d85","#,
        r#""bytes":3}],"files":[{"name":"a","offset":3,"bytes":0,"#,
        r#""sha256":"e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855"},"#,
        r#"{"name":"b/run","offset":0,"bytes":3,"#,
        r#""sha256":"ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad","executable":true}]}"#,
    );
    assert_eq!(String::from_utf8(small().encode()).unwrap(), golden);
    assert_eq!(FolderManifest::decode(golden.as_bytes()).unwrap(), small());
    for (from, to, why) in [
        (r#""version":1"#, r#""version":3"#, "version 3"),
        (r#""a""#, r#""../a""#, "leaves its folder"),
        (r#""a""#, r#""/a""#, "leaves its folder"),
        (r#""a""#, r#""a//b""#, "empty part"),
        (r#""a""#, r#""a\\b""#, "backslash"),
        (r#""a""#, r#""b""#, "both a file and a folder"),
        (r#""a""#, r#""b/run""#, "two files"),
        (r#""offset":3"#, r#""offset":4"#, "beyond"),
        (
            r#""offset":3,"bytes":0"#,
            r#""offset":0,"bytes":3"#,
            "larger than",
        ),
    ] {
        let error = FolderManifest::decode(golden.replace(from, to).as_bytes()).unwrap_err();
        assert!(error.to_string().contains(why), "{to}: {error}");
    }
}

#[test]
fn a_folder_survives_packing_and_damage_is_refused() {
    let scratch = tempfile::tempdir().unwrap();
    let store = scratch.path();
    let (from, to) = (store.join("from"), store.join("to"));
    fs::create_dir_all(from.join("deep")).unwrap();
    let large = b"0123456".repeat(PIECE_BYTES_MAX as usize / 7 + 9);
    fs::write(from.join("deep/large"), &large).unwrap();
    fs::write(from.join("a"), "small").unwrap();
    let mut packing = packer(store);
    packing.add_job_folder(store, &from).unwrap();
    let manifest = packing.finish().unwrap();
    assert_eq!(manifest.pieces().len(), 2);
    let open = |piece: &FolderPiece| File::open(store.join(piece.hash.to_string()));
    unpack(&manifest, store, &to, None, |piece, _| open(piece)).unwrap();
    assert!(fs::read(to.join("deep/large")).unwrap() == large);
    assert_eq!(fs::read(to.join("a")).unwrap(), b"small");

    fs::write(store.join(manifest.pieces()[0].hash.to_string()), "other").unwrap();
    let damaged = copy_file(&manifest, &manifest.files()[0], open, &mut io::sink());
    assert_matches!(damaged, Err(FolderError::Damaged(_)));
}

fn with_links(links: &[(&str, &str)]) -> Result<FolderManifest, FolderError> {
    small().with_layout(FolderLayout {
        folders: ["b/logs".to_owned()].into(),
        links: links
            .iter()
            .map(|&(name, target)| (name.to_owned(), target.to_owned()))
            .collect(),
    })
}

#[test]
fn golden_bytes_with_links_and_empty_folders() {
    let golden = concat!(
        r#"{"version":2,"pieces":[{"hash":"6437b3ac38465133ffb63b75273a8db548c558465d79db03fd359c6cd5bd9d85","#,
        r#""bytes":3}],"files":[{"name":"a","offset":3,"bytes":0,"#,
        r#""sha256":"e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855"},"#,
        r#"{"name":"b/run","offset":0,"bytes":3,"#,
        r#""sha256":"ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad","executable":true}],"#,
        r#""folders":["b/logs"],"links":{"b/up":"../a"}}"#,
    );
    let manifest = with_links(&[("b/up", "../a")]).unwrap();
    assert_eq!(String::from_utf8(manifest.encode()).unwrap(), golden);
    assert_eq!(FolderManifest::decode(golden.as_bytes()).unwrap(), manifest);
}

#[test]
fn no_link_leaves_its_folder_or_takes_the_place_of_another_entry() {
    for links in [
        &[("l", "..")][..],
        &[("l", "/etc")],
        &[("l", "")],
        &[("b/l", "../../a")],
        &[("here", "."), ("l", "here/..")],
        &[("here", "."), ("here/l", "..")],
        &[("a", "b")],
        &[("a/l", "b")],
        &[("b", "a")],
        &[("b/logs", "run")],
    ] {
        assert!(with_links(links).is_err(), "{links:?}");
    }
}

#[test]
fn a_selection_follows_links_and_keeps_those_inside_it() {
    let whole = with_links(&[("last", "b"), ("b/l", "run"), ("loop", "loop")]).unwrap();
    assert_eq!(whole.select("last/l", "x").unwrap().files()[0].bytes, 3);
    let part = whole.select("last", "x").unwrap();
    assert_eq!(part.file("x/l").unwrap().name, "x/run");
    assert!(part.has_folder("x/logs") && whole.select("b/logs", "x").unwrap().has_folder("x"));
    assert!(whole.select("loop", "x").is_err());
    let leaving = with_links(&[("b/up", "../a")]).unwrap();
    assert!(leaving.select("b", "b").is_err());
}

#[test]
fn a_link_in_the_workspace_leads_neither_reading_nor_writing_out_of_it() {
    let (workspace, outside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (workspace, outside) = (workspace.path(), outside.path());
    fs::create_dir(outside.join("part")).unwrap();
    std::os::unix::fs::symlink(outside, workspace.join("job")).unwrap();
    let part = workspace.join("job/part");
    assert!(packer(workspace).add_job_folder(workspace, &part).is_err());
    let open = |_: &FolderPiece, _| File::open("/dev/null");
    assert!(unpack(&small(), workspace, &part, None, open).is_err());
    assert_eq!(outside.join("part").read_dir().unwrap().count(), 0);
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn changed_bytes_are_refused_or_valid(changes in prop::collection::vec((any::<usize>(), 32u8..127), 1..3)) {
        let mut bytes = small().encode();
        for (at, byte) in changes {
            let at = at % bytes.len();
            bytes[at] = byte;
        }
        if let Ok(manifest) = FolderManifest::decode(&bytes) {
            for file in manifest.files() {
                let found: u64 = manifest.ranges(file, 0..u64::MAX).iter().map(|range| range.bytes).sum();
                prop_assert_eq!(found, file.bytes);
            }
            prop_assert_eq!(FolderManifest::decode(&manifest.encode()).unwrap(), manifest);
        }
    }

    #[test]
    fn ranges_follow_a_file_through_select_and_merge(
        sizes in prop::collection::vec(0u64..20, 1..8), cut in 1usize..9, from in 0u64..22, to in 0u64..22,
    ) {
        let stream: Vec<u8> = (0..sizes.iter().sum::<u64>() as u8).collect();
        let stored: BTreeMap<_, _> = stream.chunks(cut).map(|piece| (BlobHash::of(piece), piece)).collect();
        let piece = |piece: &[u8]| FolderPiece { hash: BlobHash::of(piece), bytes: piece.len() as u64 };
        let file = |(i, &bytes): (usize, &u64)| FolderFile {
            name: format!("{}/{i}", i % 2),
            offset: sizes[..i].iter().sum(),
            bytes,
            sha256: "0".repeat(64),
            executable: false,
        };
        let files = sizes.iter().enumerate().map(file).collect();
        let whole = FolderManifest::new(stream.chunks(cut).map(piece).collect(), files).unwrap();
        let merged = FolderManifest::merge(&[whole.clone(), whole.select("0", "even").unwrap()]).unwrap();
        for file in whole.files_under("0") {
            let moved = merged.file(&file.name.replacen('0', "even", 1)).unwrap();
            let bytes = |at: PieceRange| &stored[&at.piece.hash][at.start as usize..][..at.bytes as usize];
            let read: Vec<u8> = merged.ranges(moved, from..to).into_iter().flat_map(bytes).copied().collect();
            let expected: Vec<u8> = (from..to.min(file.bytes)).map(|at| (file.offset + at) as u8).collect();
            prop_assert_eq!(read, expected);
        }
    }
}
