//! Tells the operator about games that get no answer or may freeze the game server, which reports neither.

use std::collections::VecDeque;
use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};

use riftmesh_httpd::error::ApiError;
use riftmesh_play::game::shorten;

use super::game_state::ServerGame;

/// The codes of the errors that every request of a game may get, while other games are served.
const UNSUPPORTED: [&str; 3] = ["invalid-position", "no-model", "too-many-simulations"];
/// The number of notices that are remembered, so as not to repeat them.
const REMEMBERED_MAX: usize = 4_096;

/// Counts unsupported requests, and logs each kind of notice once per game.
#[derive(Default)]
pub struct GameNotices {
    unsupported: [AtomicU64; UNSUPPORTED.len()],
    /// The hashes of the latest notices, oldest first.
    logged: Mutex<VecDeque<u64>>,
    hasher: RandomState,
    has_warned: AtomicBool,
}

impl GameNotices {
    /// Returns the reason why `game` is not supported, for an answer with status 200. After five errors in a row the
    /// game server would stop asking for the moves of all its games. Fails with `error` if the game is not its cause.
    pub(super) fn unsupported(
        &self,
        game: &ServerGame,
        error: ApiError,
    ) -> Result<String, ApiError> {
        let Some(kind) = UNSUPPORTED.iter().position(|code| *code == error.code) else {
            return Err(error);
        };
        self.unsupported[kind].fetch_add(1, Ordering::Relaxed);
        if self.is_new(game, error.code) {
            tracing::warn!(
                game = ?shorten(&game.id),
                reason = ?error.message,
                "this game is not supported, so the game server plays its own moves"
            );
        }
        Ok(error.message)
    }

    /// Warns of the game server's defect when it first asks for a move.
    pub(super) fn move_asked(&self) {
        if !self.has_warned.swap(true, Ordering::Relaxed) {
            tracing::warn!(
                "RingRift's game server can freeze when a player makes a line that is longer than needed; the search \
                 avoids such lines, but other players may not; see docs/programming/serving.md"
            );
        }
    }

    /// Warns that every move that the game server offers leads to a line that is longer than needed.
    pub(super) fn long_line(&self, game: &ServerGame) {
        if self.is_new(game, "long-line") {
            tracing::warn!(
                game = ?shorten(&game.id),
                "no move avoids a line that is longer than needed; restart the game server if it freezes"
            );
        }
    }

    /// Returns the number of unsupported requests by reason.
    pub fn counts(&self) -> impl Iterator<Item = (&'static str, u64)> {
        let counts = self.unsupported.iter();
        UNSUPPORTED
            .into_iter()
            .zip(counts.map(|count| count.load(Ordering::Relaxed)))
    }

    fn is_new(&self, game: &ServerGame, kind: &str) -> bool {
        // All games of the sandbox have the same id.
        let notice = (&game.id, &game.board_type, game.players.len(), kind);
        let hash = self.hasher.hash_one(notice);
        let mut logged = self.logged.lock().unwrap_or_else(PoisonError::into_inner);
        if logged.contains(&hash) {
            return false;
        }
        if logged.len() == REMEMBERED_MAX {
            logged.pop_front();
        }
        logged.push_back(hash);
        true
    }
}
