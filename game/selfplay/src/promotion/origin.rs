//! Tells the networks that a run has trained from those that it was given.

use std::collections::BTreeSet;

use riftmesh_statemachine::models::StoredModel;

/// The point at which a network's training began.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NetworkOrigin {
    /// At an earlier network of this configuration.
    Continued,
    /// At random weights, in this run or before an import.
    Fresh,
    /// At a network of another configuration or run, so it was transferred or imported.
    Foreign,
}

/// Pairs each of a configuration's `models`, which must be oldest first, with its origin.
pub fn with_origins<'a>(
    models: impl IntoIterator<Item = &'a StoredModel>,
) -> impl Iterator<Item = (&'a StoredModel, NetworkOrigin)> {
    let (mut earlier, mut last_numbers) = (BTreeSet::new(), [0; 2]);
    models.into_iter().map(move |model| {
        // The parent is nearly always the network before it, or the one before that where two shapes took turns.
        let follows_gap = last_numbers != [2, 1].map(|back| model.number.saturating_sub(back));
        let origin = match model.record.parent {
            None => NetworkOrigin::Fresh,
            Some(parent) if follows_gap || earlier.contains(&parent) => NetworkOrigin::Continued,
            Some(_) => NetworkOrigin::Foreign,
        };
        earlier.insert(model.record.hash);
        last_numbers = [last_numbers[1], model.number];
        (model, origin)
    })
}

#[cfg(test)]
mod tests {
    use riftmesh_statemachine::script::Script;

    use super::NetworkOrigin::{Continued, Foreign, Fresh};
    use super::*;

    #[test]
    fn an_unknown_parent_is_foreign_unless_the_registry_has_dropped_it() {
        let mut script = Script::new();
        let models = ["a1", "a2:a1", "a3:a1", "c1:ff"].map(|it| format!("register hex8_2p {it}"));
        script.line("admit n1 voter").unwrap();
        script.line(&models.join(" ; ")).unwrap();
        let name = "hex8_2p".parse().unwrap();
        let origins = |dropped| {
            let models = with_origins(script.state().models(&name).skip(dropped));
            models.map(|(_, origin)| origin).collect::<Vec<_>>()
        };
        assert_eq!(origins(0), [Fresh, Continued, Continued, Foreign]);
        assert_eq!(origins(1), [Continued, Continued, Foreign]);
    }
}
