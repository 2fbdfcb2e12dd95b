//! Writing a played game as a record.

use super::{RecordedGame, RecordedPly, RecordedRules, end_of, hex};
use crate::{Action, IllegalAction, Position, RuleOptions, Seat, notation, text_hash};

/// The position text is written every this many plies, and on the last ply. The hash is always written.
const TEXT_EVERY: usize = 10;

/// Records the game that results from playing `actions` from `start`. An unfinished game is marked as truncated.
///
/// `id` names the game and `policy` names the player. [`super::verify_game`] accepts the record if `start` round-trips
/// through its canonical text, as a standard start does.
pub fn record_game(
    id: &str,
    policy: &str,
    start: &Position,
    options: RuleOptions,
    actions: &[Action],
) -> Result<RecordedGame, IllegalAction> {
    let mut position = start.clone();
    let mut plies = Vec::with_capacity(actions.len());
    for (n, &action) in actions.iter().enumerate() {
        let with_text = n % TEXT_EVERY == TEXT_EVERY - 1 || n + 1 == actions.len();
        plies.push(record_ply(&mut position, n, action, with_text)?);
    }
    let configuration = start.configuration();
    let standard = *start == Position::start(configuration, options);
    Ok(RecordedGame {
        v: 1,
        id: id.to_owned(),
        start: standard.then(|| "standard".to_owned()),
        board: configuration.board(),
        players: configuration.players(),
        policy: Some(policy.to_owned()),
        rules: RecordedRules {
            swap: options.swap,
            lps_rounds: crate::LAST_STANDING_ROUNDS,
            rings_per_player: None,
        },
        init: start.canonical_text(),
        init_hash: hex(start.text_hash()),
        n_plies: plies.len(),
        plies,
        end: end_of(&position),
        truncated: position.outcome().is_none(),
    })
}

fn record_ply(
    position: &mut Position,
    n: usize,
    action: Action,
    with_text: bool,
) -> Result<RecordedPly, IllegalAction> {
    let mut legal = notation::format_all(position, &position.legal_actions());
    legal.sort();
    let list = legal.join(" ");
    let before = position.clone();
    position.try_apply(action)?;
    let text = position.canonical_text();
    let forced = action.is_pass();
    Ok(RecordedPly {
        n,
        p: before.to_move().map_or(0, Seat::number),
        ph: before.phase().code().to_owned(),
        k: forced.then(|| "f".to_owned()),
        nl: legal.len(),
        lh: hex(text_hash(&list)),
        l: (!forced).then_some(list),
        m: notation::format(&before, action),
        h: hex(text_hash(&text)),
        s: with_text.then_some(text),
    })
}
