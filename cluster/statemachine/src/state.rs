//! The state as a whole.

use riftmesh_base::{ClusterId, DecodeError, LogIndex, Millis};
use serde::{Deserialize, Serialize};

use crate::bounds::Bounds;
use crate::cluster::clients::Clients;
use crate::cluster::dates::Dates;
use crate::cluster::lock::Locks;
use crate::cluster::roster::{Drains, Nodes};
use crate::cluster::rotation::Authorities;
use crate::cluster::setting::Settings;
use crate::cluster::trust::keys::KeyTable;
use crate::cluster::trust::table::Trust;
use crate::effect::Effect;
use crate::files::FileTable;
use crate::form;
use crate::learning::configuration::Configurations;
use crate::learning::curves::Curves;
use crate::learning::models::pairs::MatchIds;
use crate::legacy::level8::slicing::Slicing;
use crate::level::Level;
use crate::queue::accounts::Accounts;
use crate::queue::archive::Archive;
use crate::queue::attempt::Attempts;
use crate::queue::job::table::Queue;
use crate::queue::preemption::Preemptions;
use crate::queue::task::TaskTables;
use crate::queue::tenants::Tenants;
use crate::shared::Shared;

/// Defines [`State`] and its [`SECTIONS`] from one list of tables. Each entry has the name of the table's section, its
/// field and its type.
macro_rules! tables {
    ($($(#[$doc:meta])* $name:literal => $field:ident: $table:ty;)*) => {
        /// Everything the voters agree on.
        ///
        /// It changes only through [`State::apply`], and equal entries give equal states. A clone is a frozen
        /// view that costs the same at any size.
        #[derive(Debug, Clone, Default, PartialEq, Eq)]
        pub struct State {
            $($(#[$doc])* pub(crate) $field: Shared<$table>,)*
            /// The effects of the entry that is being applied. Empty between entries.
            pub(crate) effects: Vec<Effect>,
            /// The number of fencing tokens that this entry has issued so far. Zero between entries.
            pub(crate) tokens_issued: u32,
        }

        /// The sections of a snapshot, in the order in which they are written.
        pub(crate) const SECTIONS: &[Section] = &[$(Section {
            name: $name,
            is_empty: |state| *state.$field == <$table>::default(),
            encode: |state| form::encode(&state.$field),
            decode: |state, bytes| form::decode(bytes).map(|table| state.$field = table),
            decode_positional: |state, bytes| riftmesh_base::decode(bytes).map(|table| state.$field = table),
        }),*];
    };
}

// The names and their order are part of the snapshot format, so a new table goes to the end.
tables! {
    "head" => head: Head;
    "clients" => clients: Clients;
    "nodes" => nodes: Nodes;
    "queue" => queue: Queue;
    "matches" => matches: MatchIds;
    "configurations" => configurations: Configurations;
    "locks" => locks: Locks;
    "settings" => settings: Settings;
    "tenants" => tenants: Tenants;
    "level" => level: Level;
    "trust" => trust: Trust;
    "holds" => preemptions: Preemptions;
    "archive" => archive: Archive;
    "drains" => drains: Drains;
    "authorities" => authorities: Authorities;
    "attempts" => attempts: Attempts;
    "dates" => dates: Dates;
    "curves" => curves: Curves;
    "keys" => keys: KeyTable;
    "slicing" => slicing: Slicing;
    /// From level 9 on, the settings that are records of the leader.
    "records" => leader_records: Settings;
    "accounts" => accounts: Accounts;
    "files" => files: FileTable;
    "tasks" => tasks: TaskTables;
}

/// The functions that write one table into a snapshot and read it back.
pub(crate) struct Section {
    pub name: &'static str,
    pub is_empty: fn(&State) -> bool,
    pub encode: fn(&State) -> Vec<u8>,
    pub decode: ReadSection,
    /// Reads the table as levels 7 and 8 stored it.
    pub decode_positional: ReadSection,
}

pub(crate) type ReadSection = fn(&mut State, &[u8]) -> Result<(), DecodeError>;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Head {
    pub bounds: Bounds,
    pub cluster: Option<ClusterId>,
    /// Cluster time. Never goes back.
    pub now: Millis,
    pub applied: LogIndex,
}

impl State {
    pub fn new() -> Self {
        Self::default()
    }

    /// Every replica must use the same bounds.
    pub fn with_bounds(bounds: Bounds) -> Self {
        let mut state = Self::new();
        state.head.bounds = bounds;
        state
    }

    pub fn cluster(&self) -> Option<ClusterId> {
        self.head.cluster
    }

    /// Returns the cluster time: the highest stamped on an entry so far.
    pub fn now(&self) -> Millis {
        self.head.now
    }

    /// Returns the index of the last entry applied, zero before the first.
    pub fn applied(&self) -> LogIndex {
        self.head.applied
    }

    pub fn bounds(&self) -> &Bounds {
        &self.head.bounds
    }

    /// Rebuilds the indexes, which snapshots do not store.
    pub(crate) fn rebuild(&mut self) {
        self.derive_abilities();
        self.clients.rebuild();
        let has_accounts = self.has_level_9();
        self.queue.rebuild(has_accounts);
        self.matches.rebuild();
        self.archive.rebuild();
        self.attempts.index = self.attempts.derived_index();
        self.tasks.uploads.rebuild();
        self.preemptions.held = Preemptions::derived(self.queue.records());
        for configuration in self.configurations.values_mut() {
            configuration.ledger.by_hash = configuration.ledger.derived_index();
            configuration.registry.by_hash = configuration.registry.derived_index();
        }
        for record in self.queue.records() {
            if let Some(lease) = record.state.lease()
                && let Some(session) = self.nodes.sessions.get_mut(&lease.session)
            {
                session.reserve(record, record.spec.needs.slots);
                if record.spec.is_ahead() {
                    session.ahead.insert(lease.token, record.id);
                }
            }
        }
    }
}
