//! Chooses the format of the metrics that a scraper accepts.

use hyper::Response;
use hyper::header::{ACCEPT, CONTENT_TYPE, HeaderMap, HeaderValue, VARY};
use paxosd_http::Body;
use paxosd_node::metrics::TextFormat;

const OPEN_METRICS_CONTENT_TYPE: &str =
    "application/openmetrics-text; version=1.0.0; charset=utf-8";
const PROMETHEUS_TEXT_CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Returns the format that the `Accept` header prefers. A caller without a preference gets
/// `OpenMetrics`, unless `defaults_to_text_format` is set. A node sets that flag when it also
/// exports etcd's metrics.
pub(super) fn preferred_format(request: &HeaderMap, defaults_to_text_format: bool) -> TextFormat {
    let text_quality = accept_quality(request, "text/plain");
    let open_metrics_quality = accept_quality(request, "application/openmetrics-text");
    let prefers_text = if defaults_to_text_format {
        text_quality >= open_metrics_quality
    } else {
        text_quality > open_metrics_quality
    };
    if prefers_text { TextFormat::Prometheus } else { TextFormat::OpenMetrics }
}

/// Returns a response with the metrics in `text`, which has this `format`.
pub(super) fn metrics_response(format: TextFormat, text: String) -> Response<Body> {
    let kind = match format {
        TextFormat::OpenMetrics => OPEN_METRICS_CONTENT_TYPE,
        TextFormat::Prometheus => PROMETHEUS_TEXT_CONTENT_TYPE,
    };
    let mut response = Response::new(Body::full(text));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    response.headers_mut().insert(VARY, HeaderValue::from(ACCEPT));
    response
}

/// Returns the quality (`q=`) that the `Accept` header gives to `media_type`, from 0 to 1. `text/*`
/// matches all text types, but `*/*` is ignored.
fn accept_quality(headers: &HeaderMap, media_type: &str) -> f32 {
    let family = media_type.split_once('/').map_or_default(|(family, _)| format!("{family}/*"));
    let accepted = headers.get_all(ACCEPT).iter().filter_map(|value| value.to_str().ok());
    let qualities = accepted.flat_map(|list| list.split(',')).filter_map(|range| {
        let mut parts = range.split(';').map(str::trim);
        parts.next().filter(|name| name.eq_ignore_ascii_case(media_type) || *name == family)?;
        parts.find_map(|part| part.strip_prefix("q=")).map_or(Some(1.0), |q| q.parse().ok())
    });
    qualities.fold(0.0, f32::max)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scraper_gets_text_only_if_it_prefers_that() {
        let prometheus = "application/openmetrics-text;version=1.0.0;q=0.5,\
                          text/plain;version=0.0.4;q=0.3,*/*;q=0.2";
        for (accept, kind) in [
            ("text/plain;version=0.0.4", PROMETHEUS_TEXT_CONTENT_TYPE),
            ("text/plain;version=0.0.4;q=1,*/*;q=0.1", PROMETHEUS_TEXT_CONTENT_TYPE),
            ("application/openmetrics-text; q=0.2, text/*", PROMETHEUS_TEXT_CONTENT_TYPE),
            (prometheus, OPEN_METRICS_CONTENT_TYPE),
            ("text/plain;q=0", OPEN_METRICS_CONTENT_TYPE),
            ("*/*", OPEN_METRICS_CONTENT_TYPE),
        ] {
            let headers = [(ACCEPT, HeaderValue::from_static(accept))].into_iter().collect();
            let response = metrics_response(preferred_format(&headers, false), String::new());
            assert_eq!(response.headers()[CONTENT_TYPE], kind, "{accept}");
        }
    }
}
