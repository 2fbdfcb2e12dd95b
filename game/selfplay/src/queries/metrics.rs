//! The metrics of games, training and champions.

use riftmesh_api::answers::ProgressAnswer;

use riftmesh_httpd::metrics::exposition::Exposition;

/// Returns a sample for each configuration that has the value.
fn each(
    all: &[ProgressAnswer],
    read: fn(&ProgressAnswer) -> Option<f64>,
) -> impl Iterator<Item = (String, f64)> {
    all.iter()
        .filter_map(move |of| Some((of.configuration.to_string(), read(of)?)))
}

pub fn write_learning(out: &mut Exposition, all: &[ProgressAnswer]) {
    out.counter("riftmesh_games_total", "Accepted self-play games.")
        .by("configuration", each(all, |of| Some(of.games as f64)));
    out.counter("riftmesh_rows_total", "Accepted training rows.")
        .by("configuration", each(all, |of| Some(of.rows as f64)));
    let mut family = out.gauge("riftmesh_training_loss", "Losses of the newest network.");
    for progress in all {
        let name = progress.configuration.to_string();
        for (head, loss) in &progress.losses {
            family.sample(&[("configuration", &name), ("head", head)], *loss);
        }
    }
    let numbers = each(all, |of| Some(f64::from(of.champion.as_ref()?.number)));
    out.gauge("riftmesh_champion_number", "The champion's model number.")
        .by("configuration", numbers);
    let ratings = each(all, |of| {
        Some(of.champion.as_ref()?.rating_milli_elo? as f64 / 1e3)
    });
    out.gauge("riftmesh_champion_elo", "Elo over the first champion.")
        .by("configuration", ratings);
    let errors = each(all, |of| {
        Some(of.champion.as_ref()?.standard_error_milli_elo? as f64 / 1e3)
    });
    out.gauge(
        "riftmesh_champion_error_elo",
        "The rating's standard error.",
    )
    .by("configuration", errors);
}
