//! Small scripted examples of each rule. Unlike a recorded game, a failing example identifies the broken rule.

use riftmesh_rules::{Phase, Position, notation};

use crate::common::{partial, square8};

/// A scripted game on square8. It starts at player 1's turn with no rings in hand.
struct Script(Position);

impl Script {
    fn new(board: &str) -> Self {
        Self(square8(board))
    }

    /// Plays moves separated by spaces, each of which must be legal.
    fn play(mut self, moves: &str) -> Self {
        for text in moves.split(' ') {
            let action = notation::parse(&self.0, text).unwrap();
            self.0.try_apply(action).unwrap();
        }
        self
    }

    fn legal(&self) -> String {
        let mut texts = notation::format_all(&self.0, &self.0.legal_actions());
        texts.sort();
        texts.join(" ")
    }

    /// Stacks, markers and collapsed cells.
    fn board(&self) -> String {
        let text = self.0.canonical_text();
        text.splitn(12, ';').nth(11).unwrap_or_default().to_owned()
    }

    fn eliminated(&self) -> u16 {
        self.0.score(riftmesh_rules::Seat(0)).eliminated
    }
}

/// Markers on the path flip or collapse. Landing on a marker eliminates the top ring.
#[test]
fn moving_over_and_onto_markers() {
    let script = Script::new("0:11;1/2;/").play("np M0-3");
    assert_eq!(script.board(), "3:11;0,2/;1/");
    let burnt = Script::new("0:1;/2;/").play("np M0-2");
    assert_eq!(burnt.board(), ";0/;/");
    assert_eq!(burnt.eliminated(), 1);
    let turned = Script::new("0:12;/2;/").play("np M0-2");
    assert_eq!(turned.board(), "2:2;0/;/");
    assert_eq!(turned.eliminated(), 1);
}

/// A capture lands on a marker and starts a chain that can reverse direction.
#[test]
fn capture_chain() {
    let script = Script::new("0:11,2:21,4:2;/3;/").play("np C0x2-3");
    assert_eq!(script.legal(), "K3x2-0 K3x2-1 K3x4-5 K3x4-6 K3x4-7");
    let script = script.play("K3x4-6");
    assert_eq!(script.board(), "2:1,6:122;0,3/;/");
    assert_eq!(script.legal(), "K6x2-0 K6x2-1");
}

/// An exact line costs a ring. A window of a longer line is free and skips the no-line move.
#[test]
fn lines_and_their_price() {
    let exact = Script::new("3:1,11:11;0-2/;/").play("np M3-4");
    assert_eq!(exact.legal(), "L0,1,2,3");
    let exact = exact.play("L0,1,2,3");
    assert_eq!(exact.legal(), "EL11 EL4");
    let exact = exact.play("EL11");
    assert_eq!(exact.board(), "4:1,11:1;/;0-3/");
    assert_eq!(exact.legal(), "nl");

    let long = Script::new("4:1,11:11;0-3/;/").play("np M4-5");
    assert_eq!(
        long.legal(),
        "O0,1,2,3,4=0,1,2,3 O0,1,2,3,4=1,2,3,4 O0,1,2,3,4=all"
    );
    let long = long.play("O0,1,2,3,4=1,2,3,4");
    assert_eq!(long.board(), "5:1,11:11;0/;1-4/");
    assert_eq!(long.0.phase(), Phase::Territory);
}

/// The border of a corner region spreads over all connected markers, regardless of their owner.
#[test]
fn regions_take_the_marker_cluster() {
    let pocket = Script::new("16:1,40:11,63:2;1,8/;/").play("np M16-17 nl T0");
    assert_eq!(pocket.board(), "17:1,40:11,63:2;/;0-1,8,16/");
    assert_eq!(pocket.legal(), "ET17 ET40");
    let mixed = Script::new("40:11,41:1,63:2;1,8,24/17,26;/");
    let mixed = mixed.play("np M41-42 nl T0");
    assert_eq!(mixed.board(), "40:11,42:1,63:2;41/;0-1,8,17,24,26/");
}

/// Skipping the regions in a turn without an action leads to forced elimination.
#[test]
fn forced_elimination_after_a_skip() {
    let script = Script::new("0:11,63:2;/;/1-61").play("np nm nl");
    assert_eq!(script.legal(), "T62-63 st");
    let script = script.play("st");
    assert_eq!(script.legal(), "F0");
    assert_eq!(script.play("F0").eliminated(), 2);
}

/// Covers recovery by a line, a fallback slide and a strike, and paying for a region after a recovery.
#[test]
fn recovery() {
    let line = Script::new("40:21,50:221;0-2,12/;/").play("np");
    assert_eq!(line.legal(), "R12-3L@40 R12-3L@50 sr");
    assert_eq!(line.play("R12-3L@50").board(), "40:21,50:22;/;0-3/");

    let fallback = || Script::new("40:21,50:221;32/;/").play("np");
    assert_eq!(
        fallback().legal(),
        "R32-24F@40 R32-24F@50 R32-25F@40 R32-25F@50 R32-33F@40 R32-33F@50 \
         R32-40S@40 R32-40S@50 R32-41F@40 R32-41F@50 sr"
    );
    assert_eq!(fallback().play("R32-40S@50").board(), "40:1,50:22;/;/");
    let emptied = fallback().play("R32-40S@40");
    assert_eq!(emptied.board(), "50:221;/;/");
    assert_eq!(emptied.eliminated(), 2);

    let region = Script::new("40:21,50:221;1,16/;/").play("np R16-8F@40 nl T0");
    assert_eq!(region.legal(), "ER50");
    assert_eq!(region.play("ER50").board(), "40:2,50:22;/;0-1,8/");

    let overlong = Script::new("40:21,50:221;0-2,4,11/;/").play("np").legal();
    let slides = ["R11-3L@", "R11-3L=", "R4-3L@", "R4-3L="].map(|it| overlong.matches(it).count());
    assert_eq!(slides, [2, 2, 2, 0]);
}

/// A placement is legal only if the new stack has room to move by its own height.
#[test]
fn placement_needs_a_move() {
    let text = "RR1;square8;2;A;1;RP;-;-;0::0:0;0;3,0,0/0,0,58;;/;/3-7,11-63";
    let script = Script(partial(text));
    assert_eq!(
        script.legal(),
        "P0x1 P0x2 P10x1 P10x2 P1x1 P2x1 P2x2 P8x1 P8x2 P9x1"
    );
}

/// If a slide forms two runs, the run on the first axis decides legality. With three players that run also collapses.
#[test]
fn recovery_with_two_runs() {
    let board = "40:21,50:221;11,16-17,26,34,42/";
    let two = Script::new(&format!("{board};/")).play("np").legal();
    assert!(!two.contains("R11-18") && !two.contains('F'), "{two}");
    let three = Script::new(&format!("{board}/;//")).play("np");
    let legal = three.legal();
    let slides = Vec::from_iter(legal.split(' ').filter(|text| text.starts_with("R11-18")));
    assert_eq!(slides, ["R11-18L=18,26,34", "R11-18L@40", "R11-18L@50"]);
    assert_eq!(
        three.play("R11-18L=18,26,34").board(),
        "40:21,50:221;26,34,42//;16-18//"
    );
}
