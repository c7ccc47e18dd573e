//! Makes the requests of a load. Each value is different from all others.

use std::fmt::Write as _;

use bytes::Bytes;
use http_body_util::Full;
use hyper::header::{CONTENT_TYPE, HOST, HeaderValue};
use hyper::{Method, Request};
use paxosd_http::Bearer;
use paxosd_http::body::JSON;
use uuid::Uuid;

use super::keys;
use super::tally::Kind;
use crate::args::{Api, BenchArgs, Work};
use crate::endpoint::Endpoint;

const GRPC_CONTENT_TYPE: HeaderValue = HeaderValue::from_static("application/grpc");

/// The number of hexadecimal digits at the start of a value, which make it unique within its run.
const VALUE_NUMBER_HEX_DIGITS: usize = 16;

/// By default a load overwrites this many keys repeatedly, so that it does not fill the store.
const DEFAULT_KEY_COUNT: u64 = 1000;

/// Builds the requests of a load test.
#[derive(Debug)]
pub(super) struct RequestBuilder {
    /// Whether the load test writes, reads, or does both.
    workload: Work,
    /// The API through which the requests are sent: paxosd's own, or etcd's.
    pub(super) api: Api,
    /// The percentage of requests that are reads, in a mixed load.
    reads_percent: u64,
    timeout_ms: u64,
    /// A random id that pads each value, so that values differ from those of every other run.
    run_id: String,
    value_bytes: usize,
    values_per_request: u64,
    /// The number of distinct keys that the requests use.
    key_count: u64,
    /// The credential that is sent with each request, if there is one.
    bearer: Bearer,
}

impl RequestBuilder {
    /// The requests that `args` asks for.
    pub(super) fn new(args: &BenchArgs, bearer: Bearer) -> Self {
        Self {
            workload: args.work,
            api: args.api,
            reads_percent: args.reads_percent.into(),
            timeout_ms: args.gateways.timeout_ms,
            run_id: Uuid::new_v4().simple().to_string(),
            value_bytes: usize::try_from(args.value_bytes).unwrap_or(usize::MAX),
            values_per_request: args.values.into(),
            key_count: args.keys.unwrap_or(DEFAULT_KEY_COUNT),
            bearer,
        }
    }

    /// The kinds of requests in this load.
    pub(super) fn kinds(&self) -> &'static [Kind] {
        match self.workload {
            Work::Write => &[Kind::Write],
            Work::Read | Work::ReadStale => &[Kind::Read],
            Work::Mixed => &[Kind::Write, Kind::Read],
        }
    }

    /// Returns the kind of request `number`. In a mixed load, the reads are spread evenly.
    pub(super) fn kind_of_request(&self, number: u64) -> Kind {
        match self.workload {
            Work::Write => Kind::Write,
            Work::Read | Work::ReadStale => Kind::Read,
            Work::Mixed => {
                let reads = |requests: u64| requests.saturating_mul(self.reads_percent) / 100;
                if reads(number + 1) > reads(number) { Kind::Read } else { Kind::Write }
            }
        }
    }

    /// Builds request `number` for `endpoint`, with `host` as its `Host` header.
    pub(super) fn request(
        &self,
        number: u64,
        endpoint: &Endpoint,
        host: &HeaderValue,
    ) -> Request<Full<Bytes>> {
        let (method, path, body) = if self.api == Api::List {
            self.list_api_request(number)
        } else {
            self.etcd_api_request(number)
        };
        let is_grpc = self.api == Api::EtcdGrpc;
        let path = endpoint.prefixed_path(&path);
        let path = if is_grpc { format!("http://{}{path}", endpoint.address) } else { path };
        let mut request = Request::new(Full::new(body));
        *request.method_mut() = method;
        *request.uri_mut() = path.parse().expect("an endpoint's prefix is the path of a URL");
        request.headers_mut().insert(HOST, host.clone());
        request.headers_mut().insert(CONTENT_TYPE, if is_grpc { GRPC_CONTENT_TYPE } else { JSON });
        self.bearer.write(request.headers_mut());
        if let Some(cluster) = &endpoint.cluster {
            cluster.write(request.headers_mut());
        }
        request
    }

    fn list_api_request(&self, number: u64) -> (Method, String, Bytes) {
        let (method, path, body) = match self.kind_of_request(number) {
            Kind::Write => (Method::POST, "/send?", self.append_request_body(number)),
            Kind::Read if self.workload == Work::ReadStale => {
                (Method::GET, "/read?limit=1&consistency=stale&", Bytes::new())
            }
            Kind::Read => (Method::GET, "/read?limit=1&", Bytes::new()),
        };
        (method, format!("{path}timeout_ms={}", self.timeout_ms), body)
    }

    fn etcd_api_request(&self, number: u64) -> (Method, String, Bytes) {
        let key = number % self.key_count;
        let (path, body) = match self.kind_of_request(number) {
            Kind::Write => {
                let mut value = String::with_capacity(self.value_bytes);
                self.push_value(&mut value, number);
                keys::put_request(self.api, key, value.into())
            }
            Kind::Read => keys::get_request(self.api, key, self.workload == Work::ReadStale),
        };
        (Method::POST, path.to_owned(), body)
    }

    fn append_request_body(&self, number: u64) -> Bytes {
        let many = self.values_per_request > 1;
        let mut body =
            String::with_capacity(32 + (self.value_bytes + 3) * self.values_per_request_usize());
        body.push_str(if many { "{\"values\":[" } else { "{\"value\":" });
        for value in 0..self.values_per_request {
            if value > 0 {
                body.push(',');
            }
            self.push_value(&mut body, number * self.values_per_request + value);
        }
        body.push_str(if many { "]}" } else { "}" });
        Bytes::from(body)
    }

    fn values_per_request_usize(&self) -> usize {
        usize::try_from(self.values_per_request).unwrap_or(usize::MAX)
    }

    /// Appends the value `number` to `body`, as a JSON string of `value_bytes` including its
    /// quotes.
    fn push_value(&self, body: &mut String, number: u64) {
        let text_bytes = self.value_bytes.saturating_sub(2);
        body.push('"');
        write!(body, "{number:0VALUE_NUMBER_HEX_DIGITS$x}")
            .expect("a string takes all that is written");
        let mut padding_bytes = text_bytes.saturating_sub(VALUE_NUMBER_HEX_DIGITS);
        while padding_bytes > 0 {
            let part = self.run_id.get(..padding_bytes.min(self.run_id.len())).unwrap_or_default();
            body.push_str(part);
            padding_bytes -= part.len();
        }
        body.push('"');
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn requests(work: Work, values: u64) -> RequestBuilder {
        let run_id = "r".repeat(32);
        let bearer = Bearer::default();
        RequestBuilder {
            api: Api::List,
            workload: work,
            reads_percent: 30,
            timeout_ms: 5_000,
            run_id,
            value_bytes: 100,
            values_per_request: values,
            key_count: 1,
            bearer,
        }
    }

    #[test]
    fn values_are_as_long_as_was_asked_and_all_different() {
        let one: serde_json::Value =
            serde_json::from_slice(&requests(Work::Write, 1).append_request_body(7)).unwrap();
        assert_eq!(one["value"].to_string().len(), 100);
        let body = requests(Work::Write, 5).append_request_body(7);
        let many: serde_json::Value = serde_json::from_slice(&body).unwrap();
        let values = many["values"].as_array().unwrap();
        let distinct: std::collections::BTreeSet<_> = values.iter().map(|v| v.as_str()).collect();
        assert_eq!((values.len(), distinct.len()), (5, 5));
    }

    #[test]
    fn a_mix_spreads_its_reads_evenly() {
        let requests = requests(Work::Mixed, 1);
        let reads =
            |from, to| (from..to).filter(|n| requests.kind_of_request(*n) == Kind::Read).count();
        assert_eq!(reads(0, 1_000), 300);
        assert!((reads_per_ten_requests(&reads)).iter().all(|count| *count == 3));
    }

    fn reads_per_ten_requests(reads: &impl Fn(u64, u64) -> usize) -> Vec<usize> {
        (0..20).map(|tens| reads(tens * 10, tens * 10 + 10)).collect()
    }

    #[test]
    fn a_request_goes_to_the_path_of_its_kind() {
        let endpoint: Endpoint = "http://a:1/client1".parse().unwrap();
        let host = HeaderValue::from_static("a:1");
        for (work, method, path) in [
            (Work::Write, "POST", "/client1/send?timeout_ms=5000"),
            (Work::Read, "GET", "/client1/read?limit=1&timeout_ms=5000"),
            (Work::ReadStale, "GET", "/client1/read?limit=1&consistency=stale&timeout_ms=5000"),
        ] {
            let request = requests(work, 1).request(0, &endpoint, &host);
            assert_eq!((request.method().as_str(), &*request.uri().to_string()), (method, path));
            assert_eq!(request.headers()[HOST], "a:1");
        }
    }
}
