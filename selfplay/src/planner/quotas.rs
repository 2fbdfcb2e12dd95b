//! Decides whether the CPUs are shared by time slicing, and keeps the quotas in the state up to date.

use std::num::NonZeroU32;

use riftmesh_base::Millis;
use riftmesh_statemachine::Body;
use riftmesh_statemachine::job::DeviceNeed;
use riftmesh_statemachine::slicing::{TimeAccount, TimeQuotas};

use super::round::RoundInput;

/// The accounts restart when one is this far behind in virtual time. Otherwise a configuration that could not run for
/// hours would then keep the others waiting for hours.
const LAG_MAX: Millis = Millis::from_secs(120);

/// Returns the quotas of the configurations that play on CPUs. There are none if only one does, or if some of their
/// self-play can run on a worker that does not slice time.
pub fn quotas(round: &RoundInput) -> TimeQuotas {
    let slots = round.fleet.sliced_slots();
    let players = round.learning().map(|input| {
        (
            &input.effort,
            input.sizing(&round.fleet).slots(DeviceNeed::Any),
        )
    });
    let players: Vec<_> = players.filter(|(_, usable)| *usable > 0).collect();
    if players.len() < 2 || players.iter().any(|(_, usable)| *usable != slots) {
        return TimeQuotas::new();
    }
    let total: f64 = players.iter().map(|(effort, _)| effort.share).sum();
    let quotas = players.iter().map(|(effort, _)| {
        let quota = (1_000.0 * f64::from(slots) * effort.share / total).round() as u32;
        (
            effort.name.clone(),
            NonZeroU32::new(quota).unwrap_or(NonZeroU32::MIN),
        )
    });
    quotas.collect()
}

/// Returns the command that restarts the accounts, if that is due.
pub fn record_quotas(round: &RoundInput) -> Option<Body> {
    let (quotas, accounts) = (quotas(round), &round.accounts);
    let is_current = quotas.iter().eq(accounts
        .iter()
        .map(|(name, account)| (name, &account.quota)));
    let is_balanced = accounts
        .values()
        .all(|account| lag(account, accounts.values()) <= LAG_MAX);
    (!is_current || !is_balanced).then_some(Body::SetQuotas { quotas })
}

/// Returns the virtual time by which `account` is behind `all` accounts taken together.
pub fn lag<'a>(account: &TimeAccount, all: impl Iterator<Item = &'a TimeAccount>) -> Millis {
    let total = all.copied().reduce(|sum, next| TimeAccount {
        quota: sum.quota.saturating_add(next.quota.get()),
        used: sum.used + next.used,
    });
    total.map_or(Millis(0), |total| {
        total
            .virtual_time(Millis(0))
            .since(account.virtual_time(Millis(0)))
    })
}
