//! Applies the rules that each port of a machine has when `callers.separate` is set. As in etcd,
//! the ports for callers and for peers then have their own TLS settings (ADR 0054).

use hyper::Request;
use paxosd_config::Config;
use paxosd_etcd::route_of;
use paxosd_http::access::{Denial, SeparatePort};
use paxosd_http::tls::Secured;
use paxosd_http::{Problem, Tls, grpc};
use paxosd_node::access::Access;

use super::machine::PortAudience;

/// The only paths that a monitoring port serves. The port may be open to anyone, so it must not
/// reveal keys or values.
const PROBE_PATHS: [&str; 4] = ["/health", "/livez", "/readyz", "/metrics"];

/// The TLS settings and the access rules of one listener.
pub(super) struct PortAccessRules {
    /// The certificates that this listener uses, if any.
    pub(super) tls: Tls,
    /// The kind of this port. It is attached to each request, for the later access check.
    port: SeparatePort,
    /// Whether `admit` rejects a request that arrives without TLS.
    needs_tls: bool,
    /// Whether a caller must present a TLS client certificate.
    needs_certificate: bool,
    /// Whether the listener serves all calls, or only some.
    served_calls: ServedCalls,
}

/// Which calls a listener serves.
#[derive(PartialEq, Eq)]
enum ServedCalls {
    All,
    /// All calls except etcd's JSON gateway. etcd's API is then served only over gRPC.
    NoJsonGateway,
    /// Only the paths in [`PROBE_PATHS`].
    Probes,
}

impl PortAccessRules {
    /// Returns the rules for a listener, or `None` if `callers.separate` is off and all ports have
    /// the same rules.
    pub(super) fn of(
        config: &Config,
        access: &Access,
        audience: PortAudience,
        is_https: bool,
    ) -> Option<Self> {
        let callers = &config.callers;
        let of_callers = SeparatePort::Callers { common_names: callers.common_names };
        let (port, tls, needs_tls) = match (audience, is_https) {
            // The peer port needs no TLS check here, because the later access check enforces TLS.
            (PortAudience::Machines, _) => (SeparatePort::Peers, access.tls(), false),
            (_, true) => (of_callers, access.callers_tls.clone(), true),
            (_, false) => (of_callers, Tls::default(), false),
        };
        let needs_certificate = needs_tls && !callers.ca_file.is_empty();
        let served_calls = match audience {
            PortAudience::Monitoring => ServedCalls::Probes,
            PortAudience::Callers if callers.only_grpc => ServedCalls::NoJsonGateway,
            PortAudience::Callers | PortAudience::Machines => ServedCalls::All,
        };
        callers.separate.then_some(Self { tls, port, needs_tls, needs_certificate, served_calls })
    }

    /// Checks `request` against the rules of this listener, before its caller is authorized.
    /// `path_after_prefix` is the request's path without a role prefix such as `/learner`, if it
    /// has one.
    pub(super) fn admit<B>(
        &self,
        request: &mut Request<B>,
        path_after_prefix: Option<&str>,
    ) -> Result<(), Problem> {
        let secured = request.extensions().get::<Secured>();
        if self.needs_tls && secured.is_none() {
            return Err(Denial::NoTls.into());
        }
        if self.needs_certificate && secured.is_none_or(|it| it.certificate.is_none()) {
            return Err(Problem::forbidden("Certificate required")
                .detail("this port needs a certificate from the CA of the callers")
                .hint("set PAXOSD_CERT_FILE and PAXOSD_KEY_FILE, or give your client both files"));
        }
        let path = path_after_prefix.unwrap_or(request.uri().path());
        if self.served_calls == ServedCalls::NoJsonGateway
            && route_of(path).starts_with("/v3")
            && !grpc::is_declared(request.headers())
        {
            return Err(Problem::forbidden("Not allowed")
                .detail("this port serves etcd's API only over gRPC"));
        }
        if self.served_calls == ServedCalls::Probes && !PROBE_PATHS.contains(&path) {
            return Err(Problem::forbidden("Not allowed")
                .detail(format!("this port serves only {}", PROBE_PATHS.join(", "))));
        }
        request.extensions_mut().insert(self.port);
        Ok(())
    }
}
