//! Network addresses as users write them.

/// Kafka's default port.
pub const KAFKA_PORT: u16 = 9092;

/// Normalizes `host`, `host:port`, `::1` or `[::1]:port` to `HOST:PORT`.
pub fn address(text: &str, default_port: u16) -> Result<String, String> {
    let text = text.trim();
    let is_bare_v6 = text.parse::<std::net::Ipv6Addr>().is_ok();
    let (host, port) = match text.rsplit_once(':') {
        Some((host, port)) if !is_bare_v6 && !text.ends_with(']') => {
            let port = port.parse::<u16>();
            (
                host,
                port.map_err(|_| "the port is not a number below 65536")?,
            )
        }
        _ => (text, default_port),
    };
    match host {
        "" => Err("expected HOST:PORT".to_owned()),
        v6 if is_bare_v6 => Ok(format!("[{v6}]:{port}")),
        _ => Ok(format!("{host}:{port}")),
    }
}
