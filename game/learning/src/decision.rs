//! A game reduced to its decisions: positions in which a player has two or more legal actions. Search and network see
//! only these.

use std::cell::RefCell;
use std::iter::zip;

use rand::Rng;
use riftmesh_base::Engine;
use riftmesh_rules::{Action, Cell, Configuration, Position, RuleOptions, Seat};
use riftmesh_search::{Game, SeatValues, SiftLimits, Sifted, fixed_action, material, tactics};

/// An option available to the decider (the player to move).
///
/// A recovery slide includes a second choice (which stack pays, or which window collapses), so the player chooses in
/// two steps: first the slide, then the action that completes it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Choice {
    Act(Action),
    /// The first step of every recovery that slides the marker on `from` to `to`, or strikes the stack there.
    Slide {
        from: Cell,
        to: Cell,
    },
}

/// A recovery slide that was chosen and is not completed yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct SlidePrefix {
    pub from: Cell,
    pub to: Cell,
}

impl SlidePrefix {
    fn of(action: Action) -> Option<Self> {
        match action {
            Action::RecoverLineAll { from, to, .. }
            | Action::RecoverLineWindow { from, to, .. }
            | Action::RecoverFallback { from, to, .. }
            | Action::RecoverStrike { from, to, .. } => Some(Self { from, to }),
            _ => None,
        }
    }
}

thread_local! {
    /// The legal actions of the position that is being settled. A new list for every position of a search would cost
    /// more than finding the actions.
    static LEGAL: RefCell<Vec<Action>> = const { RefCell::new(Vec::new()) };
}

/// A position with two or more choices, or a finished game. Forced actions are played automatically.
#[derive(Debug, Clone)]
pub struct Decision {
    position: Position,
    prefix: Option<SlidePrefix>,
    choices: Vec<Choice>,
}

impl Decision {
    pub fn start(configuration: Configuration, options: RuleOptions) -> Self {
        Self::after(Position::start(configuration, options), &mut |_| {})
    }

    /// Returns the first decision at or after `position`. Calls `played` for each forced action.
    pub fn after(position: Position, played: &mut impl FnMut(Action)) -> Self {
        let mut decision = Self {
            position,
            prefix: None,
            choices: Vec::new(),
        };
        decision.settle(played);
        decision
    }

    /// Plays one of the [`choices`](Self::choices) and advances to the next decision. Calls `played` for each action in
    /// order, including forced actions. The first step of a slide is not an action.
    pub fn choose(&mut self, choice: Choice, played: &mut impl FnMut(Action)) {
        match choice {
            Choice::Slide { from, to } => self.prefix = Some(SlidePrefix { from, to }),
            Choice::Act(action) => self.act(action, played),
        }
        self.settle(played);
    }

    fn act(&mut self, action: Action, played: &mut impl FnMut(Action)) {
        self.position.apply(action);
        self.prefix = None;
        played(action);
    }

    /// Plays forced actions until there is a choice, and lists the options.
    fn settle(&mut self, played: &mut impl FnMut(Action)) {
        self.choices.clear();
        loop {
            let only = LEGAL.with_borrow_mut(|legal| {
                self.position.legal(legal);
                self.list_choices(legal)
            });
            match only {
                Some(Choice::Act(only)) => self.act(only, played),
                Some(Choice::Slide { from, to }) => self.prefix = Some(SlidePrefix { from, to }),
                None => return,
            }
        }
    }

    /// Returns the only choice, or else fills the empty list of choices.
    fn list_choices(&mut self, legal: &[Action]) -> Option<Choice> {
        match legal {
            [only] => return Some(Choice::Act(*only)),
            // A player who may recover may also skip it, which is the last action.
            [.., Action::SkipRecovery] => self.list_recoveries(legal),
            _ => self.choices.extend(legal.iter().copied().map(Choice::Act)),
        }
        match self.choices[..] {
            [_] => self.choices.pop(),
            _ => None,
        }
    }

    fn list_recoveries(&mut self, legal: &[Action]) {
        let prefix = self.prefix;
        if prefix.is_some() {
            let completing = legal
                .iter()
                .filter(|action| SlidePrefix::of(**action) == prefix);
            self.choices.extend(completing.copied().map(Choice::Act));
            return;
        }
        for &action in legal {
            let choice = first_step(action);
            // The completions of one slide are adjacent in the list of legal actions.
            if !matches!(choice, Choice::Slide { .. }) || self.choices.last() != Some(&choice) {
                self.choices.push(choice);
            }
        }
    }

    /// Returns the choices in legal-action order. There are at least two, or none if the game is over.
    pub fn choices(&self) -> &[Choice] {
        &self.choices
    }

    /// The choice that leads to `action`, which must be legal: the action, or the slide it begins with.
    pub fn choice_toward(&self, action: Action) -> Choice {
        match self.prefix {
            Some(_) => Choice::Act(action),
            None => first_step(action),
        }
    }

    /// The choice of an engine that [needs no network](Engine::is_fixed); `rng` breaks ties. Panics for any other
    /// engine, or if the game is over.
    pub fn fixed_choice(&self, engine: Engine, rng: &mut impl Rng) -> Choice {
        let mut actions = Vec::new();
        self.position.legal(&mut actions);
        if self.prefix.is_some() {
            actions.retain(|action| SlidePrefix::of(*action) == self.prefix);
        }
        let Some(action) = fixed_action(engine, &self.position, &actions, rng) else {
            unreachable!("{engine:?} has no action in {}", self.position)
        };
        self.choice_toward(action)
    }

    /// Returns the position after an action, or after each action that completes a slide.
    fn positions_after(&self, choice: Choice) -> Vec<Position> {
        let mut actions = Vec::new();
        if let Choice::Act(action) = choice {
            actions.push(action);
        } else {
            self.position.legal(&mut actions);
            actions.retain(|action| first_step(*action) == choice);
        }
        let mut positions = vec![self.position.clone(); actions.len()];
        zip(&mut positions, actions).for_each(|(it, action)| it.apply(action));
        positions
    }

    /// Returns the position. Between the two steps of a slide, this is the position before the slide.
    pub fn position(&self) -> &Position {
        &self.position
    }

    pub fn prefix(&self) -> Option<SlidePrefix> {
        self.prefix
    }

    /// The player who decides, or `None` when the game is over.
    pub fn decider(&self) -> Option<Seat> {
        self.position.to_move()
    }

    /// Returns a hash of the decision, for caching evaluations within one process.
    pub fn key(&self) -> u64 {
        let prefix = self.prefix.map_or(0, |prefix| {
            1 + u64::from(prefix.from) + (u64::from(prefix.to) << 16)
        });
        self.position.key() ^ prefix.wrapping_mul(0x9e37_79b9_7f4a_7c15)
    }
}

fn first_step(action: Action) -> Choice {
    match SlidePrefix::of(action) {
        Some(SlidePrefix { from, to }) => Choice::Slide { from, to },
        None => Choice::Act(action),
    }
}

impl Game for Decision {
    type Action = Choice;

    fn players(&self) -> usize {
        self.position.configuration().players()
    }

    fn mover(&self) -> Option<usize> {
        self.decider().map(Seat::index)
    }

    fn terminal_values(&self) -> SeatValues {
        let winner = self.position.outcome().map(|end| end.winner.index());
        winner.map_or_else(SeatValues::default, SeatValues::winner)
    }

    fn actions(&self) -> &[Choice] {
        &self.choices
    }

    fn exchanges_seats(&self, action: Choice) -> bool {
        action == Choice::Act(Action::Swap)
    }

    fn sure_winner(&self) -> Option<usize> {
        // The position does not show a chosen slide, and another one may be the one that wins.
        let position = self.prefix.is_none().then_some(&self.position);
        position.and_then(tactics::sure_winner).map(Seat::index)
    }

    fn count(&self, logits: &mut [f64], wide_endings: u64) -> Option<f64> {
        let mut legal = Vec::new();
        if let Choice::Slide { .. } = self.choices[0] {
            self.position.legal(&mut legal);
            legal.dedup_by_key(|action| first_step(*action));
        }
        let action = |index: usize| match self.choices[index] {
            Choice::Act(action) => action,
            // The first action that completes a slide stands for all.
            Choice::Slide { .. } => legal[index],
        };
        material::count(&self.position, action, logits, wide_endings)
    }

    fn sift(&self, order: &[usize], limits: SiftLimits) -> Sifted {
        let after = |index: usize| self.positions_after(self.choices[index]);
        tactics::sift(&self.position, after, order, limits)
    }

    fn follow(&mut self, parent: &Self, action: Choice) {
        self.position.clone_from(&parent.position);
        self.prefix = parent.prefix;
        self.choose(action, &mut |_| {});
    }
}
