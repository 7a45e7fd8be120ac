//! Which published ports a browser can open.
//!
//! A spec does not name the protocol, so the port in the container decides. Web applications use
//! all kinds of high ports, while other servers keep their registered ones.

use common::network::Protocol;

/// The usual ports above 1023 of servers that do not speak HTTP.
const OTHER_SERVERS: &[u16] = &[
    1433,  // SQL Server
    1883,  // MQTT
    1935,  // RTMP
    2049,  // NFS
    2222,  // SSH
    3306,  // MySQL and MariaDB
    3389,  // RDP
    4222,  // NATS
    5222,  // XMPP
    5335,  // Unbound
    5432,  // PostgreSQL
    5672,  // AMQP
    5900,  // VNC
    6379,  // Redis
    6881,  // BitTorrent
    8554,  // RTSP
    8883,  // MQTT with TLS
    9092,  // Kafka
    11211, // Memcached
    22000, // Syncthing
    25565, // Minecraft
    27017, // MongoDB
    51413, // Transmission
];

/// Returns the scheme of a link to this port of a container, or `None` if it gets no link.
pub(super) fn scheme(protocol: Protocol, target: u16) -> Option<&'static str> {
    if protocol != Protocol::Tcp || OTHER_SERVERS.contains(&target) {
        return None;
    }

    match target {
        443 | 8443 | 9443 => Some("https"),
        80 | 81 | 1024.. => Some("http"),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_web_servers_get_links() {
        for (protocol, target, expected) in [
            (Protocol::Tcp, 80, Some("http")),
            (Protocol::Tcp, 8123, Some("http")),
            (Protocol::Tcp, 443, Some("https")),
            (Protocol::Tcp, 53, None),
            (Protocol::Tcp, 1883, None),
            (Protocol::Udp, 443, None),
        ] {
            assert_eq!(scheme(protocol, target), expected, "{target}");
        }
    }
}
