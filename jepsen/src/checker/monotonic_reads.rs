//! Checks that reads are monotonic.

use std::collections::{BTreeMap, BTreeSet};

use super::reactions::FULL_DISKS;
use crate::history::{Actor, History, Kind};
use crate::nemesis::{Fault, HEAL};
use crate::observed::ObservedPosition;
use crate::verdict::Finding;

#[derive(Debug, Clone, Default)]
struct Shown {
    /// The latest cluster time reported by any node.
    latest: i64,
    /// The applied index and cluster time that each node has reported since the last fault.
    by: BTreeMap<String, (i64, i64)>,
}

/// Checks that a linearizable read is at least as new as every earlier read, because all reads show committed state.
/// Also checks that a node's local state never goes back while its process runs.
///
/// Any fault may restart a node, so the per-node check resets at each fault. It is suspended during power cuts,
/// full disks, rollouts and upgrades, which restart nodes between two events. A restart may follow the healing of a
/// full disk by seconds, so each node's check then resumes only once it has confirmed a read again.
pub fn never_go_back(history: &History) -> Finding {
    const PROPERTY: &str = "reads never go back";
    let (mut shown, mut begun) = (Shown::default(), BTreeMap::new());
    let (mut forgetful, mut confirmed, mut own) = (false, 0, 0);
    let (mut is_rolling, mut is_disk_full) = (false, false);
    // The nodes that have confirmed a read since the last full disk, if there was one.
    let mut recovered: Option<BTreeSet<String>> = None;
    for event in &history.events {
        if event.actor == Actor::Nemesis {
            let fault = Fault::named(&event.f);
            let fills_disk = fault.is_some_and(|fault| FULL_DISKS.contains(&fault));
            forgetful = fills_disk || fault.is_some_and(Fault::cuts_power);
            if is_disk_full || fills_disk {
                recovered = Some(BTreeSet::new());
            }
            // The nodes restart while the fault is being healed.
            let is_healed = event.f == HEAL && event.kind == Kind::Info;
            is_disk_full = !is_healed && (is_disk_full || fills_disk);
            let rolls = matches!(fault, Some(Fault::Rollout | Fault::Upgrade));
            is_rolling = !is_healed && (is_rolling || rolls);
            let known = begun.values_mut().chain([&mut shown]);
            known.for_each(|known: &mut Shown| known.by.clear());
            continue;
        }
        match event.kind {
            _ if event.f != "look" => {}
            Kind::Invoke => drop(begun.insert(event.actor, shown.clone())),
            Kind::Fail | Kind::Info => drop(begun.remove(&event.actor)),
            Kind::Ok => {
                let before = begun.remove(&event.actor).unwrap_or_default();
                let Some(position) = ObservedPosition::from_edn(&event.value) else {
                    continue;
                };
                if position.linearizable && position.now < before.latest {
                    let detail = format!(
                        "event {}: {} confirms cluster time {}, and {} was shown before",
                        event.index, position.by, position.now, before.latest
                    );
                    return Finding::invalid(PROPERTY, detail);
                }
                let here = (position.applied, position.now);
                let earlier = before.by.get(&position.by).copied().unwrap_or((0, 0));
                if here.0 < earlier.0 || here.1 < earlier.1 {
                    let detail = format!(
                        "event {}: {} shows entry and cluster time {here:?} after {earlier:?}",
                        event.index, position.by
                    );
                    return Finding::invalid(PROPERTY, detail);
                }
                confirmed += usize::from(position.linearizable);
                own += usize::from(!position.linearizable);
                shown.latest = shown.latest.max(position.now);
                if let (true, Some(recovered)) = (position.linearizable, &mut recovered) {
                    recovered.insert(position.by.clone());
                }
                let may_restart = recovered
                    .as_ref()
                    .is_some_and(|nodes| !nodes.contains(&position.by));
                if !forgetful && !is_rolling && !may_restart {
                    let last = shown.by.entry(position.by).or_insert(here);
                    *last = (last.0.max(here.0), last.1.max(here.1));
                }
            }
        }
    }
    let detail = format!("{confirmed} confirmed answers, {own} others");
    Finding::held(PROPERTY, confirmed, detail)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::builder::HistoryBuilder;

    use crate::verdict::Validity::{Invalid, Valid};

    /// Covers a linearizable read older than another node's earlier read, and a node whose own state goes back.
    #[test]
    fn non_monotonic_read_is_found() {
        let of = |builder: HistoryBuilder| never_go_back(&builder.0).validity;
        let shown = || HistoryBuilder::default().looked("0a", true, 50);
        assert_eq!(of(shown().looked("0b", true, 50)), Valid);
        assert_eq!(of(shown().looked("0b", true, 49)), Invalid);
        let marked_stale = shown().looked("0b", false, 40);
        assert_eq!(of(marked_stale), Valid);
        assert_eq!(of(shown().looked("0a", false, 40)), Invalid);
        let restarted = shown().fault(Fault::KillAll).looked("0a", false, 40);
        assert_eq!(of(restarted), Valid);
        for fault in [Fault::Rollout, Fault::Upgrade, Fault::DiskFull] {
            let rolling = || shown().nemesis(Kind::Info, fault).looked("0a", false, 60);
            assert_eq!(of(rolling().looked("0a", false, 55)), Valid);
            assert_eq!(of(rolling().looked("0a", true, 55)), Invalid);
        }
        for (has_confirmed, verdict) in [(false, Valid), (true, Invalid)] {
            let freed = shown()
                .fault(Fault::DiskFull)
                .looked("0a", has_confirmed, 60);
            assert_eq!(of(freed.looked("0a", false, 55)), verdict);
        }
        let recovered = shown().fault(Fault::DiskFull).looked("0a", true, 60);
        let later = recovered.fault(Fault::KillAll).looked("0a", false, 60);
        assert_eq!(of(later.looked("0a", false, 55)), Invalid);
        let rolled = shown().fault(Fault::Rollout).looked("0a", false, 60);
        assert_eq!(of(rolled.looked("0b", true, 55)), Invalid);
        let stale = HistoryBuilder::default().looked("0a", false, 50);
        assert_eq!(of(stale.looked("0b", true, 40)), Invalid);
    }
}
