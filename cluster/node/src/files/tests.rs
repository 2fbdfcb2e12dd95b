//! Tests downloads of blobs over the in-process network.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::Path;

use bytes::Bytes;
use riftmesh_base::{Millis, Seed};
use riftmesh_statemachine::archive::ArchiveBatch;
use riftmesh_statemachine::files::FileClass;
use riftmesh_transport::Peer;
use riftmesh_transport::link::{BoxFuture, Handler, Lane, Link as _, Refused};
use riftmesh_transport::memory::MemoryNetwork;

use super::*;
use crate::peers::protocol::files::CopyOrder;

pub struct BlobServer(pub Arc<BlobStore>);

impl Handler for BlobServer {
    fn call(&self, _: Peer, _: Lane, _: Bytes) -> BoxFuture<'_, Result<Bytes, Refused>> {
        Box::pin(async { Err(Refused("it gives blobs and nothing else".to_owned())) })
    }
    fn blob(&self, _: Peer, hash: BlobHash) -> Option<PathBuf> {
        self.0.contains(&hash).then(|| self.0.path(&hash))
    }
}

/// Returns a store that serves as node 1, its address, and the blobs of node 2.
fn two_nodes(
    network: &MemoryNetwork,
    folder: &Path,
) -> (Arc<BlobStore>, [Holder; 1], Arc<BlobAccess>) {
    let [theirs, ours] =
        ["theirs", "ours"].map(|name| Arc::new(BlobStore::open(&folder.join(name)).unwrap()));
    let address = |i: u16| SocketAddr::from(([127, 0, 0, 1], 7_000 + i));
    let server = network.link(NodeId(1), address(1));
    server.serve(Arc::new(BlobServer(Arc::clone(&theirs))));
    // Dropping it would stop the server.
    std::mem::forget(server);
    let blobs = BlobAccess::new(ours, network.link(NodeId(2), address(2)), NodeId(2));
    let (node, address) = (NodeId(1), address(1));
    (theirs, [Holder { node, address }], Arc::new(blobs))
}

pub fn batch(number: u64) -> Vec<u8> {
    let batch = ArchiveBatch {
        number,
        previous: None,
        cluster: None,
        closed: Millis(0),
        jobs: Vec::new(),
    };
    batch.to_bytes(9)
}

fn order(file: BlobHash, bytes: u64, holders: Vec<Holder>) -> CopyOrder {
    CopyOrder {
        file,
        bytes,
        class: FileClass::Games,
        holders,
    }
}

#[tokio::test]
async fn wrong_bytes_of_another_holder_do_not_fail_a_download() {
    let (folder, network) = (tempfile::tempdir().unwrap(), MemoryNetwork::new(Seed(1)));
    let (theirs, holders, blobs) = two_nodes(&network, folder.path());
    let file = theirs.put(&[7; 1_000]).unwrap();
    std::fs::write(BlobFetch::partial_path(&blobs.store.path(&file)), [8; 10]).unwrap();
    blobs.fetch(file, &holders).await.unwrap();
}

#[tokio::test]
async fn a_store_takes_a_file_with_any_contents_but_none_with_a_false_size() {
    let (folder, network) = (tempfile::tempdir().unwrap(), MemoryNetwork::new(Seed(1)));
    let (theirs, holders, blobs) = two_nodes(&network, folder.path());
    let mut copier = copier::Copier::new(Arc::clone(&blobs));
    for (content, bytes, is_taken) in [
        (vec![1; 9], 9, true),
        (vec![2; 9], 1 << 20, false),
        (batch(9), 0, true),
    ] {
        let (file, holders) = (theirs.put(&content).unwrap(), holders.to_vec());
        copier.plan(vec![order(file, bytes, holders)]);
        copier.begin(u64::MAX);
        assert_eq!(copier.next().await.is_some(), is_taken);
        assert_eq!(blobs.local(&file).is_some(), is_taken);
    }
}

#[tokio::test]
async fn a_broken_download_needs_room_only_for_its_rest() {
    let (folder, network) = (tempfile::tempdir().unwrap(), MemoryNetwork::new(Seed(1)));
    let (theirs, holders, blobs) = two_nodes(&network, folder.path());
    let (file, holders) = (theirs.put(&[7; 1_000]).unwrap(), holders.to_vec());
    std::fs::write(BlobFetch::partial_path(&blobs.store.path(&file)), [7; 600]).unwrap();
    let mut copier = copier::Copier::new(blobs);
    copier.plan(vec![order(file, 1_000, holders)]);
    copier.begin(400);
    assert_eq!(copier.bytes_running(), 400);
    assert_eq!(copier.next().await, Some(file));
}

/// A worker can register files of any size, and stores copy them.
#[tokio::test]
async fn downloads_are_bounded_shared_and_not_kept_for_readers() {
    let (folder, network) = (tempfile::tempdir().unwrap(), MemoryNetwork::new(Seed(1)));
    let (theirs, holders, blobs) = two_nodes(&network, folder.path());
    let ours = Arc::clone(&blobs.store);
    let large = theirs.put(&[7; 1_000]).unwrap();
    let fetch = async |bytes_max| {
        let silent = &mut BTreeSet::new();
        blobs.fetch_from(large, &holders, bytes_max, silent).await
    };
    let refused = fetch(999).await.unwrap_err().to_string();
    assert!(refused.contains("exceeds the limit"), "{refused}");

    let borrowed = blobs.borrow_blob(large, &holders).await.unwrap();
    assert_eq!(std::fs::read(borrowed.path()).unwrap(), [7; 1_000]);
    drop(borrowed);
    let left = std::fs::read_dir(ours.path(&large).parent().unwrap());
    assert_eq!(left.unwrap().count(), 0);

    // Both would otherwise append to one partial file.
    let (first, second) = tokio::join!(fetch(1_000), fetch(1_000));
    assert_eq!(first.unwrap(), second.unwrap());
    assert_eq!(blobs.read(&large, 1_000), Some(vec![7; 1_000]));
    assert_eq!(blobs.read(&large, 999), None);
}
