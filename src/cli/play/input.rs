//! Reads the moves typed at the game prompt, and explains those that are not legal.

use riftmesh_rules::{Action, NotationError, Position, notation};

use crate::output::joined;

const SUGGESTIONS: usize = 8;

pub const HELP: &str =
    "  a move       in notation (P12x1, M12-14, C12x13-14, sp ...) or, once listed, by its number
  moves TEXT   list the legal moves, only those with TEXT in them if it is given
  board        draw the board again
  hint         what the heuristic player would do
  undo         take back your last choice and what followed
  save FILE    save the game (.jsonl); `save! FILE` replaces a file
  load FILE    continue a saved game
  text         the position as one line, for `riftmesh rules show`
  quit         leave";

/// True if `text` is a number, which selects from the move list.
pub fn is_number(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_digit())
}

/// Returns the legal action that `text` names, or an error message with alternatives.
pub fn choose(position: &Position, legal: &[Action], text: &str) -> Result<Action, String> {
    if is_number(text) {
        let last = legal.len();
        return match text.parse::<usize>() {
            Ok(number) if (1..=last).contains(&number) => Ok(legal[number - 1]),
            _ => Err(format!(
                "there is no move {text}: they are numbered 1 to {last}; `moves` lists them"
            )),
        };
    }
    let texts = texts(position, legal);
    match texts.iter().position(|it| it.eq_ignore_ascii_case(text)) {
        Some(at) => Ok(legal[at]),
        None => Err(refusal(position, &texts, text)),
    }
}

pub fn texts(position: &Position, legal: &[Action]) -> Vec<String> {
    let text = |&action: &Action| notation::format(position, action);
    legal.iter().map(text).collect()
}

/// Explains why `text` is not a legal move, and suggests similar moves.
fn refusal(position: &Position, legal: &[String], text: &str) -> String {
    let shown: String = text.chars().take(40).collect();
    let upper = text.to_uppercase();
    // Accept any case. The notation is upper case, except for the `x` of placements and captures.
    let capitals = upper.replace('X', "x");
    let read = notation::parse(position, text).or_else(|_| notation::parse(position, &capitals));
    let reason = match read {
        Ok(_) => format!("{shown} is not legal now"),
        Err(NotationError::OffBoard { cell, cells, .. }) => {
            let last = cells - 1;
            format!("there is no cell {cell}: they are numbered 0 to {last}")
        }
        Err(NotationError::NoSuchCells(_)) => {
            format!("`{shown}` names cells that are not a line or region here")
        }
        Err(NotationError::Malformed(_)) => {
            format!("`{shown}` is neither a move nor a command")
        }
    };
    let near = near(legal, &upper);
    if near.is_empty() {
        format!("{reason}; legal now: {}", kinds(legal))
    } else {
        format!("{reason}; did you mean {}?", near.join(", "))
    }
}

/// Returns the legal moves that start with the text or, failing that, contain it.
fn near<'a>(legal: &'a [String], upper: &str) -> Vec<&'a str> {
    let matching = |test: &dyn Fn(&str) -> bool| -> Vec<&'a str> {
        let fitting = legal.iter().filter(|text| test(&text.to_uppercase()));
        fitting.map(String::as_str).take(SUGGESTIONS).collect()
    };
    // `P12` should not suggest `P120x1` before `P12x1`.
    let next_is_no_digit = |text: &str| {
        text.strip_prefix(upper)
            .is_some_and(|rest| !rest.starts_with(|c: char| c.is_ascii_digit()))
    };
    let mut found = matching(&next_is_no_digit);
    if found.is_empty() {
        found = matching(&|text| text.contains(upper));
    }
    found
}

/// Summarizes the legal moves by kind, with an example of each.
pub fn kinds(legal: &[String]) -> String {
    let mut kinds: Vec<(String, usize, &str)> = Vec::new();
    for text in legal {
        let kind: String = text.chars().take_while(|c| c.is_alphabetic()).collect();
        match kinds.iter_mut().find(|(known, ..)| *known == kind) {
            Some((_, count, _)) => *count += 1,
            None => kinds.push((kind, 1, text)),
        }
    }
    let text = |(_, count, example): (String, usize, &str)| match count {
        1 => example.to_owned(),
        _ => format!("{count} like {example}"),
    };
    joined(kinds.into_iter().map(text), ", ")
}
