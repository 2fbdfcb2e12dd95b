//! Tests that suspects can refute without datagrams, and that many suspects do not overload the mesh.

use std::collections::BTreeMap;

use foca::{Member, State};
use riftmesh_base::{Millis, NodeId};

use super::{agent, ask, exchanged, identity_of, replied, requests, view};
use crate::message::MeshRequest;
use crate::{Agent, Input, MeshEffect, NodeState, TimerId};

fn view_reporting(of: impl Iterator<Item = u64>, incarnation: u16, state: State) -> Input {
    let members = of.map(|node| Member::new(identity_of(node), incarnation, state));
    exchanged(view(2, members.collect()))
}

/// The suspect's response alone refutes the suspicion, and the request stays small in a large mesh.
#[test]
fn notified_suspect_refutes_in_its_response() {
    let (mut one, mut two) = (agent(1), agent(2));
    one.step(Millis(0), view_reporting(3..200, 0, State::Alive));
    // Only a random subset of members notifies a suspect, so repeat until this agent does.
    let notified = (0..500).find_map(|incarnation| {
        let mut report = |state| one.step(Millis(1), view_reporting(2..3, incarnation, state));
        report(State::Alive);
        let effects = report(State::Suspect);
        let is_notified = requests(&effects).any(|r| matches!(r, MeshRequest::Suspected { .. }));
        is_notified.then_some(effects)
    });
    let notified = notified.expect("each round notifies the suspect with probability 6/200");
    let bytes = notified.iter().filter_map(|effect| match effect {
        MeshEffect::Exchange { body, .. } => Some(body.len()),
        _ => None,
    });
    assert!(bytes.max().unwrap() < 32);
    let state = |agent: &Agent| agent.view(Millis(4)).get(NodeId(2)).unwrap().state;
    assert_eq!(state(&one), NodeState::Suspect);
    for request in requests(&notified) {
        one.step(Millis(3), replied(&ask(&mut two, 1, &request)));
    }
    assert_eq!(state(&one), NodeState::Alive);
}

/// An agent compares views only once every four seconds, regardless of the number of suspicions.
#[test]
fn many_suspects_cost_no_more_comparisons_than_one() {
    let mut agent = agent(1);
    agent.step(Millis(0), view_reporting(3..=60, 0, State::Alive));
    let mut timers: BTreeMap<(u64, TimerId), TimerId> = BTreeMap::new();
    let mut comparisons = 0;
    for now in 1..14_000 {
        let mut inputs = Vec::new();
        // Most members are suspected and refute twice a second.
        if now % 500 == 0 {
            let incarnation = u16::try_from(now / 500).unwrap();
            inputs.push(view_reporting(10..60, incarnation, State::Alive));
            inputs.push(view_reporting(10..60, incarnation, State::Suspect));
        }
        while let Some(due) = timers.first_entry().filter(|due| due.key().0 <= now) {
            inputs.push(Input::Timer(due.remove()));
        }
        for input in inputs {
            let effects = agent.step(Millis(now), input);
            let compares = |request: &MeshRequest| matches!(request, MeshRequest::Compare { .. });
            comparisons += requests(&effects).filter(compares).count();
            for effect in effects {
                if let MeshEffect::Schedule { timer, after } = effect {
                    timers.insert((now + after.0, timer), timer);
                }
            }
        }
    }
    assert_eq!(comparisons, 3);
}

/// Returns the number of members that an agent pings in each of its first two rounds. None of them answers.
fn pings_beside(suspects: u64) -> Vec<usize> {
    let mut agent = agent(1);
    agent.step(Millis(0), view_reporting(3..=60, 0, State::Alive));
    let news = view_reporting(40..40 + suspects, 0, State::Suspect);
    agent.step(Millis(0), news);
    // The timers of the first start were dropped.
    let (mut now, mut effects) = (0, agent.start(Millis(0)));
    let (mut timers, mut pings) = (BTreeMap::new(), Vec::new());
    while pings.len() < 2 {
        let sent = requests(&effects).filter(|request| matches!(request, MeshRequest::Ping));
        pings.extend(Some(sent.count()).filter(|count| *count > 0));
        for effect in effects {
            if let MeshEffect::Schedule { timer, after } = effect {
                timers.insert((now + after.0, timer), timer);
            }
        }
        let ((due, _), timer) = timers.pop_first().unwrap();
        now = due;
        effects = agent.step(Millis(now), Input::Timer(timer));
    }
    pings
}

#[test]
fn a_silent_neighbour_widens_the_pings_only_among_other_suspects() {
    assert_eq!(pings_beside(0), [1, 1]);
    assert_eq!(pings_beside(3), [1, 3]);
    assert_eq!(pings_beside(20), [1, 8]);
}
