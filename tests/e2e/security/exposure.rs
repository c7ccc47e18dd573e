//! What other websites and the callers of monitor ports can see.

use testkit::secured::without_tls;

use crate::Cluster;
use crate::support::raw;

#[test]
fn a_website_whose_name_resolves_to_a_node_can_neither_read_nor_write() {
    without_tls("a browser compares the name with the certificate");
    let cluster = Cluster::start_with(|config| {
        config.api.cors_origins.push("https://ingress.example".to_owned());
    });
    let status = |call: &str, host: &str, header: &str| {
        let request =
            format!("{call} HTTP/1.1\r\nhost: {host}\r\n{header}\r\nconnection: close\r\n\r\n");
        let response = raw::exchange(cluster.node("client1").api_port, request.as_bytes());
        String::from_utf8_lossy(&response[9..12]).into_owned()
    };
    let browser = "accept-language: en";
    for call in ["PUT /keys/a", "GET /keys/a", "GET /view-logs", "GET /", "GET /version"] {
        assert_eq!(status(call, "site.example:6001", "user-agent: curl/8"), "200", "{call}");
        assert_eq!(status(call, "site.example:6001", browser), "403", "{call}");
        for own in ["192.168.49.2", "localhost:6001", "client1:6001", "ingress.example"] {
            assert_eq!(status(call, own, browser), "200", "{call} at {own}");
        }
    }
    assert_eq!(status("GET /readyz", "site.example", browser), "200");
}
