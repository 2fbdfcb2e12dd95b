//! Finds the word that somebody probably meant.

/// Returns the candidate that needs the fewest edits to become `typed`, and that number.
pub fn nearest<W: AsRef<str>>(
    typed: &str,
    candidates: impl IntoIterator<Item = W>,
) -> Option<(W, usize)> {
    let typed = typed.to_lowercase();
    let measured = candidates.into_iter().map(|candidate| {
        let edits = strsim::osa_distance(&typed, candidate.as_ref());
        (candidate, edits)
    });
    measured.min_by_key(|(_, edits)| *edits)
}
