//! Serves the dashboard and the game board, whose files in `game/selfplay/pages` are compiled into the binary.
//!
//! The files are public because they hold no data: the pages read the API with the visitor's key.

use axum::extract::Path;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use riftmesh_httpd::error::ApiError;
use riftmesh_httpd::route::{Access, Route, RouteMaker};

/// Forbids other origins, inline code, framing, and turning strings into markup.
const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
    connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
    require-trusted-types-for 'script'";

const HTML: &str = "text/html";
const CSS: &str = "text/css";
const JAVASCRIPT: &str = "text/javascript";
const SVG: &str = "image/svg+xml";

macro_rules! assets {
    ($($content_type:ident $path:literal,)*) => {
        &[$(($path, $content_type, include_str!(concat!("../../pages/", $path)))),*]
    };
}

/// The path, content type and text of each file under `/assets`.
const ASSETS: &[(&str, &str, &str)] = assets![
    JAVASCRIPT "api.js",
    CSS "base.css",
    CSS "chart.css",
    JAVASCRIPT "chart.js",
    JAVASCRIPT "curves.js",
    JAVASCRIPT "dom.js",
    JAVASCRIPT "format.js",
    JAVASCRIPT "freshness.js",
    SVG "icon.svg",
    JAVASCRIPT "memory.js",
    JAVASCRIPT "sign-in.js",
    CSS "table.css",
    JAVASCRIPT "dashboard/actions.js",
    JAVASCRIPT "dashboard/address.js",
    JAVASCRIPT "dashboard/configuration.js",
    JAVASCRIPT "dashboard/download.js",
    JAVASCRIPT "dashboard/events.js",
    JAVASCRIPT "dashboard/files.js",
    JAVASCRIPT "dashboard/health.js",
    JAVASCRIPT "dashboard/job.js",
    JAVASCRIPT "dashboard/jobs.js",
    JAVASCRIPT "dashboard/learning.js",
    JAVASCRIPT "dashboard/lists.js",
    JAVASCRIPT "dashboard/log.js",
    JAVASCRIPT "dashboard/main.js",
    JAVASCRIPT "dashboard/members.js",
    JAVASCRIPT "dashboard/model.js",
    JAVASCRIPT "dashboard/models.js",
    JAVASCRIPT "dashboard/node.js",
    JAVASCRIPT "dashboard/nodes.js",
    JAVASCRIPT "dashboard/overview.js",
    JAVASCRIPT "dashboard/parts.js",
    JAVASCRIPT "dashboard/place.js",
    JAVASCRIPT "dashboard/problems.js",
    JAVASCRIPT "dashboard/queue.js",
    JAVASCRIPT "dashboard/sources.js",
    CSS "dashboard/style.css",
    JAVASCRIPT "dashboard/summary.js",
    JAVASCRIPT "dashboard/task.js",
    JAVASCRIPT "play/animation.js",
    JAVASCRIPT "play/backend.js",
    CSS "play/board.css",
    JAVASCRIPT "play/board.js",
    JAVASCRIPT "play/dialogs.js",
    JAVASCRIPT "play/entry.js",
    JAVASCRIPT "play/evaluations.js",
    JAVASCRIPT "play/exercise.js",
    JAVASCRIPT "play/game.js",
    JAVASCRIPT "play/icons.js",
    JAVASCRIPT "play/keyboard.js",
    JAVASCRIPT "play/lessons.js",
    JAVASCRIPT "play/main.js",
    JAVASCRIPT "play/mistakes.js",
    JAVASCRIPT "play/panels.js",
    CSS "play/phone.css",
    JAVASCRIPT "play/pieces.js",
    JAVASCRIPT "play/puzzles.js",
    JAVASCRIPT "play/reasons.js",
    JAVASCRIPT "play/review-panels.js",
    JAVASCRIPT "play/review.js",
    JAVASCRIPT "play/saved.js",
    JAVASCRIPT "play/slips.js",
    JAVASCRIPT "play/steps.js",
    CSS "play/style.css",
    JAVASCRIPT "play/table.js",
    JAVASCRIPT "play/view.js",
    JAVASCRIPT "play/warnings.js",
    JAVASCRIPT "play/words.js",
    JAVASCRIPT "play/zoom.js",
];

/// Returns a node's pages: the dashboard and the game board.
pub fn routes() -> Vec<Route> {
    let html = include_str!("../../pages/dashboard/index.html");
    let mut routes = play_routes();
    routes.push(page("/", "Shows the dashboard.", html));
    routes
}

/// Returns the game board alone. It also needs `/v1/whoami` and `/v1/move` on the same listener.
pub fn play_routes() -> Vec<Route> {
    let html = include_str!("../../pages/play/index.html");
    vec![
        page("/play", "Shows the game board.", html),
        RouteMaker(())
            .get("/assets/{*path}", Access::Public, asset)
            .summary("Returns a file of the pages.")
            .answers_with(CSS)
            .answers_with(JAVASCRIPT)
            .answers_with(SVG),
        super::play::board_route(),
    ]
}

fn page(path: &'static str, summary: &'static str, html: &'static str) -> Route {
    let handler = move || async move { respond(HTML, html) };
    RouteMaker(())
        .get(path, Access::Public, handler)
        .summary(summary)
        .answers_with(HTML)
}

async fn asset(Path(path): Path<String>) -> Result<Response, ApiError> {
    let Some((_, content_type, text)) = ASSETS.iter().find(|(known, ..)| *known == path) else {
        let why = "the pages have no such file";
        return Err(ApiError::new(StatusCode::NOT_FOUND, "not-found", why));
    };
    Ok(respond(content_type, text))
}

fn respond(content_type: &'static str, text: &'static str) -> Response {
    let headers = [
        (header::CONTENT_TYPE, content_type),
        (header::CONTENT_SECURITY_POLICY, CONTENT_SECURITY_POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "same-origin"),
        // A browser must not mix the modules of two releases after an upgrade.
        (header::CACHE_CONTROL, "no-cache"),
    ];
    (headers, text).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_script_style_and_image_is_served() {
        let root = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("pages");
        for folder in ["", "dashboard/", "play/"] {
            for entry in std::fs::read_dir(root.join(folder)).unwrap() {
                let path = format!("{folder}{}", entry.unwrap().file_name().to_string_lossy());
                let is_asset = [".js", ".css", ".svg"].map(|end| path.ends_with(end));
                let is_served = ASSETS.iter().any(|(known, ..)| *known == path);
                assert_eq!(is_served, is_asset.contains(&true), "{path}");
            }
        }
    }
}
