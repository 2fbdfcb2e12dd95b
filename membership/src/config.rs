//! Protocol timing. The pause tolerance is the only value that an operator sets.

use std::num::{NonZeroU8, NonZeroUsize};
use std::ops::RangeInclusive;

use foca::{Config, PeriodicParams};
use riftmesh_base::Millis;
use riftmesh_base::limits::{DATAGRAM_BYTES_MAX, SESSION_TTL};
use serde::{Deserialize, Serialize};

/// The valid range of the pause tolerance. Lower values would treat ordinary pauses as failures. Higher values would
/// not help, because a stalled worker loses its session and jobs after `SESSION_TTL` anyway.
pub const PAUSE_TOLERANCES: RangeInclusive<Millis> = Millis::from_secs(6)..=SESSION_TTL;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct MembershipSettings {
    /// The longest time for which a healthy node may stall (starved, swapped or stopped) without being declared down. A
    /// silent node is declared down this long after it is first suspected.
    pub pause_tolerance: Millis,
    pub probe_every: Millis,
    /// The ack timeout after which indirect probes are sent. At most half of `probe_every`.
    pub probe_rtt: Millis,
    /// The interval between anti-entropy rounds, which compare the full view with another member's.
    pub repair_every: Millis,
    /// The interval between join attempts while no other member is known.
    pub seek_every: Millis,
    /// The suspicion timeout once two members have found the suspect's port closed. Together with the preceding ack
    /// timeout, it gives the suspect 2 s.
    pub evidence_patience: Millis,
    /// True if this node cannot accept incoming connections. It then picks a member as its relay.
    pub dial_out: bool,
}

impl Default for MembershipSettings {
    fn default() -> Self {
        Self {
            pause_tolerance: Millis::from_secs(16),
            probe_every: Millis(700),
            probe_rtt: Millis(350),
            repair_every: Millis::from_secs(30),
            seek_every: Millis::from_secs(1),
            evidence_patience: Millis(1_700),
            dial_out: false,
        }
    }
}

const INDIRECT_PROBES: NonZeroUsize = NonZeroUsize::new(3).unwrap();
/// The number of times an update is gossiped; enough for a thousand members. With 12, about one member in ten thousand
/// misses an update.
const TRANSMISSIONS: NonZeroU8 = NonZeroU8::new(18).unwrap();
/// The interval at which updates are sent to `GOSSIP_FANOUT` members, in addition to being piggybacked on probes.
const GOSSIP_EVERY: Millis = Millis(200);
const GOSSIP_FANOUT: NonZeroUsize = NonZeroUsize::new(3).unwrap();
/// The interval at which down members are contacted, in case a partition has healed.
const CALL_GONE_EVERY: Millis = Millis::from_secs(20);
const CALL_GONE_FANOUT: NonZeroUsize = NonZeroUsize::new(2).unwrap();
const REMEMBER_GONE: Millis = Millis::from_secs(24 * 3_600);
const PACKET_BYTES: NonZeroUsize = NonZeroUsize::new(DATAGRAM_BYTES_MAX).unwrap();

impl MembershipSettings {
    pub(crate) fn protocol(&self, suspicion: Millis) -> Config {
        Config {
            probe_period: self.probe_every.duration(),
            probe_rtt: self.probe_rtt.duration(),
            num_indirect_probes: INDIRECT_PROBES,
            max_transmissions: TRANSMISSIONS,
            suspect_to_down_after: suspicion.duration(),
            remove_down_after: Some(REMEMBER_GONE.duration()),
            max_packet_size: PACKET_BYTES,
            notify_down_members: true,
            // Push-pull finds members that gossip missed; see `agent`.
            periodic_announce: None,
            periodic_announce_to_down_members: Some(PeriodicParams {
                frequency: CALL_GONE_EVERY.duration(),
                num_members: CALL_GONE_FANOUT,
            }),
            periodic_gossip: Some(PeriodicParams {
                frequency: GOSSIP_EVERY.duration(),
                num_members: GOSSIP_FANOUT,
            }),
        }
    }
}
