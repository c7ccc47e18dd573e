//! The host at which a node reaches itself.

/// The address at which a node reaches itself. `host` is where it listens; `None` means everywhere.
pub(crate) fn own_host(host: Option<&str>) -> String {
    let is_any = |host: &&str| {
        host.parse::<std::net::IpAddr>().is_ok_and(|address| address.is_unspecified())
    };
    host.filter(|host| !is_any(host)).unwrap_or("127.0.0.1").to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_reaches_itself_where_it_listens() {
        assert_eq!(own_host(Some("10.0.0.7")), "10.0.0.7");
        for any in [None, Some("0.0.0.0"), Some("::")] {
            assert_eq!(own_host(any), "127.0.0.1");
        }
    }
}
