//! Replays a recorded game and verifies every field.

use super::{RecordedGame, RecordedPly, abridged, end_of, hex};
use crate::{Action, Configuration, Outcome, Position, Seat, notation, text_hash};

/// The maximum number of moves listed when two lists of legal moves differ.
const LISTED_MOVES_MAX: usize = 20;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VerifiedGame {
    pub configuration: Configuration,
    pub plies: usize,
    /// The number of plies with two or more legal moves.
    pub decisions: usize,
    /// The result; `None` for a game that was cut off.
    pub outcome: Option<Outcome>,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("game {id}, ply {}: {what}: recorded `{recorded}`, computed `{computed}`", ply.map_or("-".to_owned(), |n| n.to_string()))]
pub struct Mismatch {
    pub id: String,
    /// The ply, or `None` for a mismatch in the header or the result.
    pub ply: Option<usize>,
    pub what: &'static str,
    pub recorded: String,
    pub computed: String,
    /// The positions before and after the ply, if the mismatch is in a ply.
    pub states: Option<Box<MismatchStates>>,
}

/// The positions around the first difference of a game, as canonical texts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MismatchStates {
    /// The position before the ply, where the record and this crate still agree.
    pub before: String,
    pub played: String,
    /// The recorded position after the ply, or `None` if the record has only its hash.
    pub recorded: Option<String>,
    /// The computed position after the ply, or `None` if this crate considers the move illegal.
    pub computed: Option<String>,
}

/// The game and ply being compared, for error reports.
struct Check<'a> {
    id: &'a str,
    ply: Option<usize>,
}

impl Check<'_> {
    fn mismatch(
        &self,
        what: &'static str,
        recorded: impl ToString,
        computed: impl ToString,
    ) -> Mismatch {
        Mismatch {
            id: self.id.to_owned(),
            ply: self.ply,
            what,
            recorded: recorded.to_string(),
            computed: computed.to_string(),
            states: None,
        }
    }

    fn same<T: ToString + PartialEq<U>, U: ToString>(
        &self,
        what: &'static str,
        recorded: T,
        computed: U,
    ) -> Result<(), Mismatch> {
        if recorded == computed {
            Ok(())
        } else {
            Err(self.mismatch(what, recorded, computed))
        }
    }
}

/// Replays a recorded game and compares the legal list (text, number, hash), the position (text, hash), player and
/// phase at every ply, and the result. Stops at the first difference.
pub fn verify_game(game: &RecordedGame) -> Result<VerifiedGame, Mismatch> {
    let mut check = Check {
        id: &game.id,
        ply: None,
    };
    let mut position = start_of(game, &check)?;
    let mut decisions = 0;
    for (number, ply) in game.plies.iter().enumerate() {
        check.ply = Some(number);
        check.same("ply number", ply.n, number)?;
        let legal = position.legal_actions();
        decisions += usize::from(legal.len() > 1);
        play(&check, &mut position, &legal, ply)?;
    }
    check.ply = None;
    check_end(game, &check, &position)?;
    Ok(VerifiedGame {
        configuration: position.configuration(),
        plies: game.plies.len(),
        decisions,
        outcome: position.outcome().copied(),
    })
}

fn check_end(game: &RecordedGame, check: &Check<'_>, position: &Position) -> Result<(), Mismatch> {
    check.same("number of plies", game.n_plies, game.plies.len())?;
    let is_cut_off = game.end.is_none();
    check.same("unfinished", is_cut_off, position.outcome().is_none())?;
    check.same("truncated", game.truncated, is_cut_off)?;
    let computed = end_of(position);
    if let Some(end) = &game.end
        && computed != game.end
    {
        return Err(check.mismatch("result", format!("{end:?}"), format!("{computed:?}")));
    }
    Ok(())
}

fn start_of(game: &RecordedGame, check: &Check<'_>) -> Result<Position, Mismatch> {
    game.supported()
        .map_err(|(what, recorded, supported)| check.mismatch(what, recorded, supported))?;
    let position = Position::parse(&game.init, game.options())
        .map_err(|error| check.mismatch("start position", &game.init, error))?;
    let configuration = Configuration::new(game.board, game.players);
    if configuration != Some(position.configuration()) {
        let recorded = format!("{}_{}p", game.board, game.players);
        return Err(check.mismatch("configuration", recorded, position.configuration()));
    }
    check.same("start position", &game.init, &position.canonical_text())?;
    check.same("start hash", &game.init_hash, &hex(position.text_hash()))?;
    Ok(position)
}

/// Verifies and plays one ply. Adds the surrounding positions to any mismatch.
fn play(
    check: &Check<'_>,
    position: &mut Position,
    legal: &[Action],
    ply: &RecordedPly,
) -> Result<(), Mismatch> {
    // The text is needed only on a mismatch, and cloning is much cheaper than formatting.
    let before = position.clone();
    let mut texts = notation::format_all(position, legal);
    let chosen = texts.iter().position(|text| *text == ply.m);
    if let Some(index) = chosen {
        position.apply(legal[index]);
    }
    let after = chosen.map(|_| position.canonical_text());
    texts.sort();
    compare(check, ply, &before, &texts, after.as_ref()).map_err(|mismatch| Mismatch {
        states: Some(Box::new(MismatchStates {
            before: before.canonical_text(),
            played: ply.m.clone(),
            recorded: ply.s.clone(),
            computed: after,
        })),
        ..mismatch
    })
}

/// Compares a ply with the sorted `legal` moves and the text `after` its move, which an illegal move does not have.
fn compare(
    check: &Check<'_>,
    ply: &RecordedPly,
    before: &Position,
    legal: &[String],
    after: Option<&String>,
) -> Result<(), Mismatch> {
    let mover = before.to_move().map_or(0, Seat::number);
    check.same("player to move", ply.p, mover)?;
    check.same("phase", ply.ph.as_str(), before.phase().code())?;
    let computed = legal.join(" ");
    let recorded = match (&ply.l, &ply.k) {
        (Some(list), _) => list,
        (None, Some(_)) => &ply.m,
        (None, None) => return Err(check.mismatch("legal list", "absent", named(legal, &[]))),
    };
    if *recorded != computed {
        // Only the moves that differ are reported, because the full lists can have hundreds of entries.
        let theirs: Vec<_> = recorded.split(' ').map(str::to_owned).collect();
        let what = "legal list, moves that only one side has (both empty: other order)";
        return Err(check.mismatch(what, named(&theirs, legal), named(legal, &theirs)));
    }
    check.same("number of legal moves", ply.nl, legal.len())?;
    check.same("legal list hash", &ply.lh, &hex(text_hash(&computed)))?;
    let Some(after) = after else {
        let problem = format!("not legal; legal: {}", named(legal, &[]));
        return Err(check.mismatch("move played", &ply.m, problem));
    };
    if let Some(recorded) = &ply.s {
        check.same("position", recorded, after)?;
    }
    check.same("position hash", &ply.h, &hex(text_hash(after)))
}

/// Lists the first of the `moves` that are not `excepted`, followed by a count of the rest.
fn named(moves: &[String], excepted: &[String]) -> String {
    let moves = moves.iter().filter(|text| !excepted.contains(text));
    abridged(moves.cloned().collect(), LISTED_MOVES_MAX).join(" ")
}
