//! Lists, and the addresses in them.

use std::{fmt, net::Ipv6Addr};

use http::uri::Authority;

/// The address of a store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address {
    /// The text `host:port`, by which stores know each other.
    pub host_port: String,
    /// True if it was given with `https://`, so that plaintext would betray the user.
    pub needs_tls: bool,
}

/// Returns the items of a list with commas, without the spaces around them and without empty ones.
pub fn items(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').map(str::trim).filter(|item| !item.is_empty())
}

/// Parses addresses like `host:port` or `http://host:port/`, which commas or spaces separate.
pub fn addresses(text: &str) -> Result<Vec<Address>, String> {
    let parse = |text| Address::parse(text).map_err(|cause| format!("{text:?} is not host:port: {cause}"));
    items(text).flat_map(str::split_whitespace).map(parse).collect()
}

impl Address {
    fn parse(text: &str) -> Result<Address, &'static str> {
        if text.contains(';') {
            return Err("commas or spaces separate addresses");
        }
        let (scheme, rest) = text.split_once("://").unwrap_or(("http", text));
        let needs_tls = scheme.eq_ignore_ascii_case("https");
        if !needs_tls && !scheme.eq_ignore_ascii_case("http") {
            return Err("its scheme is neither http nor https");
        }
        let rest = rest.strip_suffix('/').unwrap_or(rest);
        if rest.contains(['/', '?', '#', '@']) {
            return Err("an address has neither a path nor a user");
        }
        let (host, port) = rest.rsplit_once(':').filter(|_| !rest.ends_with(']')).ok_or("it has no port")?;
        port.parse::<u16>().map_err(|_| "its port is not a number up to 65535")?;
        if host.is_empty() {
            return Err("it has no host");
        }
        let host_port =
            if host.parse::<Ipv6Addr>().is_ok() { format!("[{host}]:{port}") } else { rest.to_owned() };
        host_port
            .parse::<Authority>()
            .map_err(|_| "its host is not a name, IPv4 address or [IPv6 address]")?;
        Ok(Address { host_port, needs_tls })
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", if self.needs_tls { "https://" } else { "" }, self.host_port)
    }
}
