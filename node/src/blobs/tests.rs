//! Tests downloads of blobs over the in-process network.

use std::net::SocketAddr;

use bytes::Bytes;
use riftmesh_base::Seed;
use riftmesh_transport::Peer;
use riftmesh_transport::link::{BoxFuture, Handler, Lane, Link as _, Refused};
use riftmesh_transport::memory::MemoryNetwork;

use super::*;

/// Serves blobs to any peer.
struct BlobServer(Arc<BlobStore>);

impl Handler for BlobServer {
    fn call(&self, _: Peer, _: Lane, _: Bytes) -> BoxFuture<'_, Result<Bytes, Refused>> {
        Box::pin(async { Err(Refused("it gives blobs and nothing else".to_owned())) })
    }
    fn datagram(&self, _: Peer, _: Bytes) {}
    fn blob(&self, _: Peer, hash: BlobHash) -> Option<PathBuf> {
        self.0.contains(&hash).then(|| self.0.path(&hash))
    }
}

/// A worker can register files of any size, and every voter copies them. An oversized download is discarded, but a
/// blob that was already stored is kept.
#[tokio::test]
async fn oversized_download_is_discarded() {
    let folders = [1, 2].map(|_| tempfile::tempdir().unwrap());
    let [theirs, ours] = [0, 1].map(|i| {
        let store = BlobStore::open(folders[i].path()).unwrap();
        Arc::new(store)
    });
    let network = MemoryNetwork::new(Seed(1));
    let address = |i: u16| SocketAddr::from(([127, 0, 0, 1], 7_000 + i));
    let server = network.link(NodeId(1), address(1));
    server.serve(Arc::new(BlobServer(Arc::clone(&theirs))));
    let link = network.link(NodeId(2), address(2));
    let blobs = BlobAccess::new(Arc::clone(&ours), link, NodeId(2));
    let holders = [Holder {
        node: NodeId(1),
        address: address(1),
    }];

    let large = theirs.put(&[7; 1_000]).unwrap();
    let refused = blobs.fetch_within(large, 999, &holders).await.unwrap_err();
    assert!(refused.is::<TooLarge>(), "{refused:#}");
    assert_eq!(blobs.local(&large), None);
    blobs.fetch_within(large, 1_000, &holders).await.unwrap();
    assert_eq!(
        blobs.read(&large, 1_000).map(|bytes| bytes.len()),
        Some(1_000)
    );

    assert!(blobs.fetch_within(large, 999, &holders).await.is_err());
    assert!(blobs.local(&large).is_some());
    assert_eq!(blobs.read(&large, 999), None);
}
