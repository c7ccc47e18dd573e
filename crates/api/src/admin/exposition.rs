//! Writes metrics in the format that a scraper accepts: `OpenMetrics`, or the older text format of
//! Prometheus.

use hyper::Response;
use hyper::header::{ACCEPT, CONTENT_TYPE, HeaderMap, HeaderValue, VARY};
use paxosd_http::Body;

const OPEN_METRICS_CONTENT_TYPE: &str =
    "application/openmetrics-text; version=1.0.0; charset=utf-8";
const PROMETHEUS_TEXT_CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Returns a response with `metrics`, which must be in the `OpenMetrics` format. Converts them to
/// the text format if the `Accept` header prefers that.
///
/// A caller without a preference gets `OpenMetrics`, which older nodes send too. If
/// `defaults_to_text_format` is set, such a caller gets the text format instead. A node sets that
/// flag when it also exports etcd's metrics.
pub(super) fn metrics_response(
    request: &HeaderMap,
    metrics: String,
    defaults_to_text_format: bool,
) -> Response<Body> {
    let text_quality = accept_quality(request, "text/plain");
    let open_metrics_quality = accept_quality(request, "application/openmetrics-text");
    let prefers_text = if defaults_to_text_format {
        text_quality >= open_metrics_quality
    } else {
        text_quality > open_metrics_quality
    };
    let (kind, text) = if prefers_text {
        (PROMETHEUS_TEXT_CONTENT_TYPE, to_text_format(&metrics))
    } else {
        (OPEN_METRICS_CONTENT_TYPE, metrics)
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

/// Converts `OpenMetrics` to the text format of Prometheus. The samples are the same in both. But
/// the text format has no type `info`, and its comments use the full name of a sample.
fn to_text_format(metrics: &str) -> String {
    let mut lines = Vec::new();
    let mut help = "";
    for line in metrics.lines() {
        match line.splitn(4, ' ').collect::<Vec<_>>()[..] {
            ["#", "HELP", _, text] => help = text,
            ["#", "TYPE", name, kind] => {
                let (suffix, kind) = match kind {
                    "counter" => ("_total", kind),
                    "info" => ("_info", "gauge"),
                    _ => ("", kind),
                };
                lines.push(format!("# HELP {name}{suffix} {help}\n# TYPE {name}{suffix} {kind}\n"));
            }
            ["#", ..] => {}
            _ => lines.push(format!("{line}\n")),
        }
    }
    lines.concat()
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
            let response = metrics_response(&headers, String::new(), false);
            assert_eq!(response.headers()[CONTENT_TYPE], kind, "{accept}");
        }
    }

    #[test]
    fn the_text_format_names_each_sample_in_full() {
        let open = "# HELP a An a.\n# TYPE a info\na_info{v=\"1\"} 1\n\
                    # HELP b A b.\n# TYPE b counter\n# UNIT b seconds\nb_total 2\n# EOF\n";
        let text = "# HELP a_info An a.\n# TYPE a_info gauge\na_info{v=\"1\"} 1\n\
                    # HELP b_total A b.\n# TYPE b_total counter\nb_total 2\n";
        assert_eq!(to_text_format(open), text);
    }
}
