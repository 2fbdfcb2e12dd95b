//! Endpoint settings, and the sockets and quinn configurations built from them.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Duration;

use quinn::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use quinn::crypto::{CryptoError, HmacKey};
use quinn::{
    AckFrequencyConfig, ClientConfig, ConnectionId, ConnectionIdGenerator, EndpointConfig,
    IdleTimeout, Incoming, MtuDiscoveryConfig, ServerConfig, TransportConfig, VarInt,
};
use rand::RngExt;
use riftmesh_base::limits::{CALLS_PER_LANE_MAX, NODES_MAX};
use socket2::{Domain, Protocol, Socket, Type};

use crate::identity::{CredentialError, NodeCredential, crypto};
use crate::tls;

/// Tuning of a QUIC endpoint. The defaults are meant for production; tests shorten some of them.
#[derive(Debug, Clone)]
pub struct QuicSettings {
    /// The interval at which the dialling side sends keep-alives.
    pub keep_alive: Duration,
    pub idle: Duration,
    /// The keep-alive interval of gossip connections. A node eventually has one to every member and uses each once per
    /// probe round, so frequent keep-alives would cost more than the gossip.
    pub gossip_keep_alive: Duration,
    /// The idle timeout of gossip connections. Failures are detected by probes, not by this timeout.
    pub gossip_idle: Duration,
    pub dial: Duration,
    /// The upper bound of the adaptive limit on concurrent gossip dials.
    pub gossip_dials_max: usize,
    /// Maximum pooled outgoing connections. The least recently used one is evicted first.
    pub connections_dialled_max: usize,
    /// Maximum incoming connections. Further ones are refused.
    pub connections_accepted_max: usize,
    pub calls_per_lane_max: usize,
    /// Maximum concurrent calls from one peer on each lane, so that a peer cannot monopolise a lane.
    pub calls_per_peer_max: usize,
    pub blobs_served_max: usize,
    /// The bytes of blobs that are sent per second, to all peers together.
    pub upload_limit: Option<NonZeroU64>,
    /// The bytes of blobs that are received per second, from all peers together.
    pub download_limit: Option<NonZeroU64>,
    /// Maximum nodes attached to this node as their relay. Four times as many may call them through it.
    pub relay_attached_max: usize,
    /// The rate limit for each node that sends through this relay.
    pub relay_bytes_per_second: u32,
    /// The time that a call may wait for a permit before it is refused as overloaded.
    pub permit_timeout: Duration,
}

impl Default for QuicSettings {
    fn default() -> Self {
        Self {
            keep_alive: Duration::from_secs(5),
            idle: Duration::from_secs(20),
            gossip_keep_alive: Duration::from_secs(140),
            gossip_idle: Duration::from_secs(300),
            dial: Duration::from_secs(3),
            gossip_dials_max: 32,
            connections_dialled_max: 2 * NODES_MAX,
            connections_accepted_max: 4 * NODES_MAX,
            calls_per_lane_max: CALLS_PER_LANE_MAX,
            calls_per_peer_max: 512,
            blobs_served_max: 32,
            upload_limit: None,
            download_limit: None,
            relay_attached_max: 512,
            relay_bytes_per_second: 8 << 20,
            permit_timeout: Duration::from_secs(1),
        }
    }
}

/// Maximum open bidirectional streams per connection. Small calls share one; each of the others may buffer a large
/// message. quinn reserves a table entry for every possible stream, and its tables would be twice as large with 64.
const STREAMS_MAX: u32 = 48;
/// Maximum open unidirectional streams. They carry only datagrams that do not fit a packet.
const UNI_STREAMS_MAX: u32 = 48;
/// The flow control windows of a stream and a connection. For comparison, 1 Gbit/s at a 100 ms RTT needs 12 MB.
const STREAM_WINDOW_BYTES: u32 = 8 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 32 << 20;
/// The bytes that a connection buffers until they are acknowledged. Blobs have a tighter limit in `send_budget`.
const SEND_WINDOW_BYTES: u64 = 16 << 20;
/// The send window of a gossip connection. It is small because a view can be megabytes, and the response to a ping
/// waits behind the data in flight.
const GOSSIP_WINDOW_BYTES: u64 = 1 << 20;
/// The size of the datagram send and receive buffers. The oldest datagrams are dropped first.
const DATAGRAM_BUFFER_BYTES: usize = 1 << 20;
/// The upper bound for MTU discovery. Large packets greatly reduce the packet count on loopback and with jumbo frames.
/// quinn sends batches of ten, which must fit the kernel's limit of 64 KiB.
const PACKET_BYTES_MAX: u16 = 6_144;
/// Peers ack after this many packets or after `ACK_WITHIN`. Most responses are sent sooner and carry the ack.
const ACK_EVERY_PACKETS: u32 = 10;
const ACK_WITHIN: Duration = Duration::from_millis(5);
/// The requested socket buffer size. The operating system may grant less.
const SOCKET_BUFFER_BYTES: usize = 4 << 20;

fn transport(keep_alive: Option<Duration>, idle: Duration) -> TransportConfig {
    let mut config = TransportConfig::default();
    config
        .keep_alive_interval(keep_alive)
        .max_idle_timeout(IdleTimeout::try_from(idle).ok())
        .max_concurrent_bidi_streams(VarInt::from_u32(STREAMS_MAX))
        .max_concurrent_uni_streams(VarInt::from_u32(UNI_STREAMS_MAX))
        .stream_receive_window(VarInt::from_u32(STREAM_WINDOW_BYTES))
        .receive_window(VarInt::from_u32(CONNECTION_WINDOW_BYTES))
        .send_window(SEND_WINDOW_BYTES)
        .datagram_receive_buffer_size(Some(DATAGRAM_BUFFER_BYTES))
        .datagram_send_buffer_size(DATAGRAM_BUFFER_BYTES);
    let mut path = MtuDiscoveryConfig::default();
    path.upper_bound(PACKET_BYTES_MAX);
    let mut acknowledging = AckFrequencyConfig::default();
    acknowledging
        .ack_eliciting_threshold(VarInt::from_u32(ACK_EVERY_PACKETS))
        .max_ack_delay(Some(ACK_WITHIN));
    config
        .mtu_discovery_config(Some(path))
        .ack_frequency_config(Some(acknowledging));
    config
}

/// Disables MTU discovery, because gossip fits minimum-size packets. Discovery sends over 80 kB per connection, ten
/// times as much as the handshake, and there is a connection to every member.
fn gossip_transport(keep_alive: Option<Duration>, idle: Duration) -> TransportConfig {
    let mut config = transport(keep_alive, idle);
    config
        .mtu_discovery_config(None)
        .send_window(GOSSIP_WINDOW_BYTES);
    config
}

pub(super) struct AcceptConfigs {
    pub(super) usual: ServerConfig,
    pub(super) gossip: Arc<ServerConfig>,
}

/// Builds the server configurations. Only the dialling side sends keep-alives and chooses the idle timeout: QUIC uses
/// the smaller of both offers, so the server offers the longest.
pub(super) fn server(
    credential: &NodeCredential,
    settings: &QuicSettings,
) -> Result<AcceptConfigs, CredentialError> {
    let tls = QuicServerConfig::try_from(tls::server(credential)?).map_err(crypto)?;
    let idle = settings.gossip_idle.max(settings.idle);
    let mut usual = ServerConfig::with_crypto(Arc::new(tls));
    usual.max_incoming(settings.connections_accepted_max);
    let mut gossip = usual.clone();
    usual.transport_config(Arc::new(transport(None, idle)));
    gossip.transport_config(Arc::new(gossip_transport(None, idle)));
    Ok(AcceptConfigs {
        usual,
        gossip: Arc::new(gossip),
    })
}

#[derive(Clone)]
pub(super) struct DialConfigs {
    pub(super) usual: ClientConfig,
    pub(super) gossip: ClientConfig,
    pub(super) bulk: ClientConfig,
}

pub(super) fn client(
    credential: &NodeCredential,
    settings: &QuicSettings,
) -> Result<DialConfigs, CredentialError> {
    let tls = QuicClientConfig::try_from(tls::client(credential)?).map_err(crypto)?;
    let mut usual = ClientConfig::new(Arc::new(tls));
    let (mut gossip, mut bulk) = (usual.clone(), usual.clone());
    let (keep_alive, idle) = (Some(settings.keep_alive), settings.idle);
    usual.transport_config(Arc::new(transport(keep_alive, idle)));
    // All downloads from one node get the window of a single one. A disk that is slower than the link keeps it full.
    let mut narrow = transport(keep_alive, idle);
    narrow.receive_window(VarInt::from_u32(STREAM_WINDOW_BYTES));
    bulk.transport_config(Arc::new(narrow));
    let (keep_alive, idle) = (Some(settings.gossip_keep_alive), settings.gossip_idle);
    gossip.transport_config(Arc::new(gossip_transport(keep_alive, idle)));
    gossip.initial_dst_cid_provider(Arc::new(|| GOSSIP.id()));
    Ok(DialConfigs {
        usual,
        gossip,
        bulk,
    })
}

pub(super) fn endpoint(credential: &NodeCredential) -> Result<EndpointConfig, CredentialError> {
    let mut config = EndpointConfig::new(Arc::new(ResetKey(credential.reset_key)));
    config.cid_generator(|| Box::new(RandomIds));
    config
        .max_udp_payload_size(PACKET_BYTES_MAX)
        .map_err(crypto)?;
    Ok(config)
}

struct ResetKey([u8; 32]);

impl HmacKey for ResetKey {
    fn sign(&self, data: &[u8], signature_out: &mut [u8]) {
        let signature = blake3::keyed_hash(&self.0, data);
        signature_out.copy_from_slice(&signature.as_bytes()[..signature_out.len()]);
    }

    fn signature_len(&self) -> usize {
        blake3::OUT_LEN
    }

    fn verify(&self, data: &[u8], signature: &[u8]) -> Result<(), CryptoError> {
        // Hashes compare in constant time.
        let given = <[u8; 32]>::try_from(signature).map_err(|_| CryptoError)?;
        let valid = blake3::keyed_hash(&self.0, data) == blake3::Hash::from_bytes(given);
        valid.ok_or(CryptoError)
    }
}

/// Generates random connection ids. quinn's default ids carry a per-process signature, so a restarted node would
/// silently drop the packets of old connections instead of resetting them.
struct RandomIds;

impl ConnectionIdGenerator for RandomIds {
    fn generate_cid(&mut self) -> ConnectionId {
        ConnectionId::new(&rand::rng().random::<[u8; 8]>())
    }

    fn cid_len(&self) -> usize {
        8
    }

    fn cid_lifetime(&self) -> Option<Duration> {
        None
    }
}

/// Returns the address to bind for a temporary socket that sends to `peer`.
pub(super) fn any_local_address(peer: SocketAddr) -> SocketAddr {
    match peer {
        SocketAddr::V4(_) => (Ipv4Addr::UNSPECIFIED, 0).into(),
        SocketAddr::V6(_) => (Ipv6Addr::UNSPECIFIED, 0).into(),
    }
}

/// Binds a socket with large buffers, because the default ones drop bursts while the process is busy.
pub(super) fn socket(address: SocketAddr) -> io::Result<UdpSocket> {
    let domain = Domain::for_address(address);
    let socket = Socket::new(domain, Type::DGRAM, Some(Protocol::UDP))?;
    // Linux cuts a size down to its limit, but macOS refuses it.
    for bytes in (0..8).map(|halvings| SOCKET_BUFFER_BYTES >> halvings) {
        let receiving = socket.set_recv_buffer_size(bytes);
        if receiving.and(socket.set_send_buffer_size(bytes)).is_ok() {
            break;
        }
    }
    if address.is_ipv6() && address.ip().is_unspecified() {
        // Make `[::]` dual-stack regardless of the system default.
        socket.set_only_v6(false)?;
    }
    socket.bind(&address.into())?;
    Ok(socket.into())
}

/// The first eight bytes of the initial connection id, which tell the server a connection's purpose before the
/// handshake. The other twelve are random.
///
/// A prefix only selects the server configuration. The caller's certificate determines its permissions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct IdPrefix([u8; 8]);

pub(super) const JOINING: IdPrefix = IdPrefix(*b"rm-join1");
pub(super) const GOSSIP: IdPrefix = IdPrefix(*b"rm-mesh1");

impl IdPrefix {
    /// Returns a random connection id with this prefix.
    pub(super) fn id(self) -> ConnectionId {
        let mut id = [0; 20];
        id[..self.0.len()].copy_from_slice(&self.0);
        rand::rng().fill(&mut id[self.0.len()..]);
        ConnectionId::new(&id)
    }

    pub(super) fn is_on(self, incoming: &Incoming) -> bool {
        incoming.orig_dst_cid().starts_with(&self.0)
    }
}
