//! The console: a read-only web page that shows the cluster. Its files are embedded in the program
//! and load nothing from elsewhere, so it works without the internet.
//!
//! Like the metrics on the same port, the page has no account data.

use axum::Router;
use axum::http::{HeaderName, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;

use super::Probe;

/// The files of the page: path, media type and content.
const PAGE_FILES: [(&str, &str, &str); 5] = [
    (
        "/",
        "text/html; charset=utf-8",
        include_str!("console/index.html"),
    ),
    (
        "/console.css",
        "text/css; charset=utf-8",
        include_str!("console/console.css"),
    ),
    (
        "/console.js",
        "text/javascript; charset=utf-8",
        include_str!("console/console.js"),
    ),
    (
        "/view.js",
        "text/javascript; charset=utf-8",
        include_str!("console/view.js"),
    ),
    (
        "/graphs.js",
        "text/javascript; charset=utf-8",
        include_str!("console/graphs.js"),
    ),
];

/// The content security policy: only this node's scripts run, and no other site may frame the page.
const CONTENT_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; \
                      base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

/// The routes of the console.
pub(super) fn router<P: Probe>(probe: P) -> Router {
    let data = |with_history: bool| {
        let probe = probe.clone();
        get(move || async move { overview(&probe, with_history).await })
    };
    PAGE_FILES
        .into_iter()
        .fold(Router::new(), |router, (path, media_type, content)| {
            router.route(
                path,
                get(move || async move { asset_response(media_type, content) }),
            )
        })
        .route("/overview.json", data(false))
        .route("/history.json", data(true))
}

fn asset_response(media_type: &'static str, content: &'static str) -> Response {
    (page_headers(media_type), content).into_response()
}

/// The data that the console page shows: the response of `GetOverview` as JSON.
async fn overview(probe: &impl Probe, with_history: bool) -> Response {
    match probe.overview(with_history).await {
        Ok(json) => (page_headers("application/json"), json).into_response(),
        Err(why) => (
            StatusCode::SERVICE_UNAVAILABLE,
            page_headers("text/plain; charset=utf-8"),
            format!("{why}\n"),
        )
            .into_response(),
    }
}

fn page_headers(media_type: &'static str) -> [(HeaderName, &'static str); 5] {
    [
        (header::CONTENT_TYPE, media_type),
        (header::CACHE_CONTROL, "no-store"),
        (header::CONTENT_SECURITY_POLICY, CONTENT_POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "no-referrer"),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_loads_only_its_own_files() {
        for (path, _, content) in PAGE_FILES {
            for foreign in ["http:", "https:", "src=\"//", "url(", "@import"] {
                assert!(!content.contains(foreign), "{path} contains {foreign}");
            }
            // Text from the cluster must not become markup.
            for markup in ["innerHTML", "outerHTML", "insertAdjacentHTML", "document.write"] {
                assert!(!content.contains(markup), "{path} contains {markup}");
            }
        }
        let page = PAGE_FILES[0].2;
        assert!(page.contains("/console.js") && page.contains("/console.css"));
    }
}
