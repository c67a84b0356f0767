//! Styles, scripts and the icon, compiled into the binary.
//!
//! An asset's URL contains a hash of its content, so browsers cache it until an upgrade changes it.

use std::sync::LazyLock;

use axum::Router;
use axum::extract::Path;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use http::StatusCode;
use http::header::{CACHE_CONTROL, CONTENT_TYPE};
use ring::digest::{SHA256, digest};

const CSS: &str = "text/css; charset=utf-8";
const JS: &str = "text/javascript; charset=utf-8";
const SVG: &str = "image/svg+xml";

struct Asset {
    name: &'static str,
    content_type: &'static str,
    content: String,
    hash: String,
}

/// One asset from one or more files in `assets/`.
macro_rules! asset {
    ($name:literal, $content_type:expr, $($file:literal),+) => {
        Asset::new($name, $content_type, &[$(include_str!(concat!("../assets/", $file))),+])
    };
}

static ASSETS: LazyLock<Vec<Asset>> = LazyLock::new(|| {
    vec![
        asset!(
            "console.css",
            CSS,
            "vendor/uplot-1.6.32/uPlot.min.css",
            "layout.css",
            "components.css",
            "records.css"
        ),
        asset!("theme.js", JS, "theme.js"),
        asset!(
            "console.js",
            JS,
            "vendor/idiomorph-0.8.0/idiomorph.min.js",
            "console.js"
        ),
        asset!(
            "charts.js",
            JS,
            "vendor/uplot-1.6.32/uPlot.iife.min.js",
            "charts.js"
        ),
        asset!("records.js", JS, "records.js"),
        asset!("icon.svg", SVG, "icon.svg"),
    ]
});

impl Asset {
    fn new(name: &'static str, content_type: &'static str, files: &[&str]) -> Asset {
        let content = files.join("\n");
        let hash = URL_SAFE_NO_PAD.encode(&digest(&SHA256, content.as_bytes()).as_ref()[..9]);
        Asset {
            name,
            content_type,
            content,
            hash,
        }
    }
}

fn find(name: &str) -> Option<&'static Asset> {
    ASSETS.iter().find(|asset| asset.name == name)
}

/// The asset's path below the console's root.
pub(crate) fn path(name: &str) -> Option<String> {
    find(name).map(|asset| format!("/assets/{}/{name}", asset.hash))
}

/// The routes of the assets. They need no login.
pub(crate) fn routes() -> Router {
    let handler = async |Path((hash, name)): Path<(String, String)>| respond(&hash, &name);
    Router::new().route("/assets/{hash}/{name}", get(handler))
}

fn respond(hash: &str, name: &str) -> Response {
    let Some(asset) = find(name) else {
        return StatusCode::NOT_FOUND.into_response();
    };
    // During a rolling upgrade, a load balancer may send the request to a broker of another version.
    let caching = match hash == asset.hash {
        true => "public, max-age=31536000, immutable",
        false => "no-store",
    };
    let headers = [(CONTENT_TYPE, asset.content_type), (CACHE_CONTROL, caching)];
    (headers, asset.content.as_str()).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_assets_together_are_at_most_400_kb() {
        let bytes: usize = ASSETS.iter().map(|asset| asset.content.len()).sum();
        assert!(bytes <= 400_000, "{bytes} bytes");
    }

    #[test]
    fn only_the_current_hash_is_cached() {
        let path = path("console.css").unwrap();
        let hash = path.split('/').nth(2).unwrap();
        let caching = |hash| respond(hash, "console.css").headers()[CACHE_CONTROL].clone();
        assert!(caching(hash).to_str().unwrap().contains("immutable"));
        assert_eq!(caching("other"), "no-store");
        assert_eq!(respond(hash, "other.css").status(), StatusCode::NOT_FOUND);
    }
}
