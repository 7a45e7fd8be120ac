//! Firewalls, and what is found in them. The samples are the output of ufw 0.36, firewalld 1.3 and
//! nftables 1.0, without the chains for other hooks.

use super::*;
use crate::doctor::facts::Network;
use crate::doctor::tests::{describe, uplink};
use expect_test::expect;

const UFW: &str = include_str!("samples/ufw.txt");

fn iptables(rules: &str) -> Firewall {
    Firewall {
        tables: vec![parse_iptables(rules)],
        ..Firewall::default()
    }
}

fn nftables(name: &str, listing: &str) -> Firewall {
    Firewall {
        tables: vec![parse_nftables(name, listing).unwrap()],
        ..Firewall::default()
    }
}

fn before_joining() -> Cluster {
    Cluster {
        manager_port: Some(7373),
        ..Cluster::default()
    }
}

fn manager_with(peers: &[&str]) -> Cluster {
    Cluster {
        is_member: true,
        peers: peers.iter().map(|it| it.parse().unwrap()).collect(),
        ..before_joining()
    }
}

fn found(firewall: &Firewall, cluster: &Cluster) -> String {
    let findings = firewall.findings(&uplink(), cluster);
    findings.iter().map(|it| describe(&it.check())).collect()
}

/// Whether the rules, one after each semicolon, block 7374/tcp for 10.0.0.2.
fn blocks_transfers(rules: &str) -> bool {
    let firewall = iptables(&rules.replace("; ", "\n"));
    let findings = firewall.findings(&uplink(), &manager_with(&["10.0.0.2"]));
    matches!(&findings[..], [Finding::PortsClosed(it)] if it.ports.contains(&NodePort::TRANSFERS))
}

#[test]
fn rules_that_accept_the_packet_or_may_do_so() {
    for accepting in [
        "-A INPUT -p tcp -m tcp --dport 7374 -j ACCEPT",
        "-A INPUT -p tcp -m multiport --dports 22,7000:8000 -j ACCEPT",
        "-A INPUT -s 10.0.0.0/8 -d 10.0.0.1/32 -j ACCEPT",
        "-A INPUT ! -s 192.168.0.0/16 -j ACCEPT",
        "-A INPUT -i eth+ -m conntrack --ctstate NEW,ESTABLISHED -j ACCEPT",
        "-A INPUT -m set --match-set friends src -j ACCEPT",
        "-A INPUT -p tcp -m tcp ! --syn -j DROP; -A INPUT -j ACCEPT",
        "-A INPUT -j LOG --log-prefix \"x \"; -A INPUT -j own; -A own -j ACCEPT",
        "-A INPUT -j own; -A INPUT -j ACCEPT; -A own -m mark --mark 1 -j RETURN; -A own -j DROP",
    ] {
        let rules = format!("-P INPUT DROP; {accepting}");
        assert!(!blocks_transfers(&rules), "{rules}");
    }
}

#[test]
fn rules_that_certainly_drop_the_packet() {
    for rules in [
        "-P INPUT DROP",
        "-P INPUT ACCEPT; -A INPUT -p tcp -j REJECT --reject-with tcp-reset; -A INPUT -j ACCEPT",
        "-P INPUT DROP; -A INPUT -p udp -m udp --dport 7374 -j ACCEPT",
        "-P INPUT DROP; -A INPUT -s 10.0.0.3/32 -j ACCEPT",
        "-P INPUT DROP; -A INPUT ! -i eth0 -j ACCEPT",
        "-P INPUT DROP; -A INPUT -d 224.0.0.0/4 -j ACCEPT",
        "-P INPUT DROP; -A INPUT -m state --state RELATED,ESTABLISHED -j ACCEPT",
        "-P INPUT DROP; -A INPUT -m comment --comment \"no -j ACCEPT here\" -j DROP",
        "-P INPUT DROP; -A INPUT -g empty; -A INPUT -j ACCEPT",
        "-P INPUT DROP; -A INPUT -j own; -A own -j RETURN; -A own -j ACCEPT",
    ] {
        assert!(blocks_transfers(rules), "{rules}");
    }
}

#[test]
fn only_a_rule_before_those_of_skep_blocks_forwarded_packets() {
    let of_skep = "-A FORWARD -j DOCKER-USER; -A DOCKER-USER -o br-skep+ -j ACCEPT";
    let cluster = Cluster {
        networks: vec![Network {
            name: "back".parse().unwrap(),
            subnet: "10.192.0.0/20".parse().unwrap(),
            is_encrypted: false,
        }],
        ..manager_with(&["10.0.0.2"])
    };

    for (rules, is_blocked) in [
        ("-P FORWARD DROP".to_owned(), false),
        (format!("{of_skep}; -A FORWARD -j DROP"), false),
        (format!("-A FORWARD -i eth0 -j DROP; {of_skep}"), false),
        (format!("-A FORWARD -j DROP; {of_skep}"), true),
        (format!("-A DOCKER-USER -j DROP; {of_skep}"), true),
    ] {
        let findings = found(&iptables(&rules.replace("; ", "\n")), &cluster);
        assert_eq!(!findings.is_empty(), is_blocked, "{rules}");
    }
}

#[test]
fn ufw_is_opened_with_the_profile_if_that_fits() {
    let without_profile = iptables(UFW);
    let with_profile = Firewall {
        has_ufw_profile: true,
        ..iptables(UFW)
    };
    let on_other_port = Cluster {
        manager_port: Some(4000),
        ..manager_with(&["10.0.0.2"])
    };

    let texts = [
        found(&with_profile, &manager_with(&["10.0.0.2", "100.64.0.7"])),
        found(&without_profile, &before_joining()),
        found(&with_profile, &on_other_port),
    ];
    expect![[r#"
        problem firewall: ufw blocks 7373/tcp (joins, logs, exec), 7373/udp (search for managers), 7374/tcp (image copies), 7374/udp (heartbeats), 7375/udp (container traffic), 7376/udp (encrypted networks)
          $ sudo ufw prepend allow from 10.0.0.0/24 to any app skep
          $ sudo ufw prepend allow from 100.64.0.7/32 to any app skep
        problem firewall: ufw blocks 7373/tcp (joins, logs, exec), 7373/udp (search for managers), 7374/tcp (image copies), 7374/udp (heartbeats), 7375/udp (container traffic), 7376/udp (encrypted networks)
          $ sudo ufw prepend allow from 10.0.0.0/24 to any port 7373:7374 proto tcp
          $ sudo ufw prepend allow from 10.0.0.0/24 to any port 7373:7376 proto udp
        problem firewall: ufw blocks 4000/tcp (joins, logs, exec), 4000/udp (search for managers), 7374/tcp (image copies), 7374/udp (heartbeats), 7375/udp (container traffic), 7376/udp (encrypted networks)
          $ sudo ufw prepend allow from 10.0.0.0/24 to any port 4000 proto tcp
          $ sudo ufw prepend allow from 10.0.0.0/24 to any port 7374 proto tcp
          $ sudo ufw prepend allow from 10.0.0.0/24 to any port 4000 proto udp
          $ sudo ufw prepend allow from 10.0.0.0/24 to any port 7374:7376 proto udp
    "#]].assert_eq(&texts.concat());
}

#[test]
fn a_closed_port_is_a_problem_only_if_the_cluster_needs_it() {
    let pair = manager_with(&["10.0.0.2"]);
    let with_network = |is_encrypted| Cluster {
        networks: vec![Network {
            name: "back".parse().unwrap(),
            subnet: "10.192.0.0/20".parse().unwrap(),
            is_encrypted,
        }],
        ..pair.clone()
    };
    let worker = Cluster {
        manager_port: None,
        ..pair.clone()
    };

    for (port, cluster, expected) in [
        ("tcp --dport 7373", before_joining(), "problem"),
        ("tcp --dport 7373", manager_with(&[]), "warning"),
        ("tcp --dport 7373", pair.clone(), "problem"),
        ("tcp --dport 7373", worker, ""),
        ("udp --dport 7373", pair.clone(), "warning"),
        ("udp --dport 7375", pair.clone(), "warning"),
        ("udp --dport 7375", with_network(false), "problem"),
        ("udp --dport 7376", with_network(false), "warning"),
        ("udp --dport 7376", with_network(true), "problem"),
    ] {
        let text = found(&iptables(&format!("-A INPUT -p {port} -j DROP")), &cluster);
        let outcome = text.split(' ').next().unwrap();
        assert_eq!(outcome, expected, "{port}: {cluster:?}");
    }
}

#[test]
fn a_rule_for_single_nodes_is_enough_until_another_one_joins() {
    let firewall = iptables("-P INPUT DROP\n-A INPUT -s 10.0.0.2/32 -j ACCEPT");
    assert_eq!(found(&firewall, &before_joining()), "");
    assert_eq!(found(&firewall, &manager_with(&["10.0.0.2"])), "");

    expect![[r#"
        problem firewall: iptables blocks 7373/tcp (joins, logs, exec), 7373/udp (search for managers), 7374/tcp (image copies), 7374/udp (heartbeats), 7375/udp (container traffic), 7376/udp (encrypted networks)
          $ sudo iptables -I INPUT -s 10.0.0.0/24 -p tcp --dport 7373:7374 -j ACCEPT
          $ sudo iptables -I INPUT -s 10.0.0.0/24 -p udp --dport 7373:7376 -j ACCEPT
          - these rules are lost at the next boot: add them to the file or script from which your firewall is loaded
    "#]].assert_eq(&found(&firewall, &manager_with(&["10.0.0.2", "10.0.0.3"])));
}

#[test]
fn firewalld_is_opened_in_the_zone_of_the_device() {
    let closed = nftables(FIREWALLD_TABLE, include_str!("samples/firewalld.json"));
    expect![[r#"
        problem firewall: firewalld blocks 7373/tcp (joins, logs, exec), 7373/udp (search for managers), 7374/tcp (image copies), 7374/udp (heartbeats), 7375/udp (container traffic), 7376/udp (encrypted networks)
          $ sudo firewall-cmd --permanent --zone=home --add-rich-rule='rule family=ipv4 source address=10.0.0.0/24 port port=7373-7374 protocol=tcp accept'
          $ sudo firewall-cmd --permanent --zone=home --add-rich-rule='rule family=ipv4 source address=10.0.0.0/24 port port=7373-7376 protocol=udp accept'
          $ sudo firewall-cmd --reload
        problem firewall: firewalld blocks packets from skep's tunnels
          $ sudo firewall-cmd --permanent --zone=trusted --add-interface=vxskep --add-interface=vxskep-sealed --add-interface=wgskep
          $ sudo firewall-cmd --reload
    "#]].assert_eq(&found(&closed, &before_joining()));

    // Without an encrypted network, only one of the two chains that block the tunnels does harm.
    let with_network = Cluster {
        networks: vec![Network {
            name: "back".parse().unwrap(),
            subnet: "10.192.0.0/20".parse().unwrap(),
            is_encrypted: false,
        }],
        ..manager_with(&["10.0.0.2"])
    };
    assert_eq!(
        found(&closed, &with_network),
        found(&closed, &before_joining())
    );

    // This is the result of the commands above.
    let opened = include_str!("samples/firewalld-opened.json");
    assert_eq!(
        found(&nftables(FIREWALLD_TABLE, opened), &before_joining()),
        ""
    );
}

/// The sample accepts 7374 to 7380 on TCP from the local network, and 7375 only from 10.0.0.2.
#[test]
fn rules_for_nftables_are_saved_only_in_a_file_that_has_their_chain() {
    let firewall = Firewall {
        nftables_conf: "table inet filter {\n\tchain input {\n\t}\n}\n".to_owned(),
        ..nftables("inet filter", include_str!("samples/nftables.json"))
    };
    expect![[r#"
        problem firewall: nftables blocks 7373/tcp (joins, logs, exec), 7373/udp (search for managers), 7374/udp (heartbeats), 7376/udp (encrypted networks)
          $ echo 'insert rule inet filter input ip saddr 10.0.0.0/24 tcp dport 7373-7374 accept' | sudo tee -a /etc/nftables.conf | sudo nft -f -
          $ echo 'insert rule inet filter input ip saddr 10.0.0.0/24 udp dport 7373-7376 accept' | sudo tee -a /etc/nftables.conf | sudo nft -f -
        warning firewall: nftables blocks the traffic between containers on different nodes
          $ sudo nft 'insert rule inet filter forward iifname "sk*" accept'
          $ sudo nft 'insert rule inet filter forward oifname "sk*" accept'
          $ sudo nft 'insert rule inet filter forward iifname "vxskep*" accept'
          $ sudo nft 'insert rule inet filter forward oifname "vxskep*" accept'
          - these rules are lost at the next boot: add them to the file or script from which your firewall is loaded
        warning firewall: nftables blocks the DNS queries of containers, or packets from skep's tunnels
          $ echo 'insert rule inet filter input iifname "sk*" meta l4proto { tcp, udp } th dport 5399 accept' | sudo tee -a /etc/nftables.conf | sudo nft -f -
          $ echo 'insert rule inet filter input iifname "vxskep*" ip protocol icmp accept' | sudo tee -a /etc/nftables.conf | sudo nft -f -
          $ echo 'insert rule inet filter input iifname "wgskep" udp dport 7377 accept' | sudo tee -a /etc/nftables.conf | sudo nft -f -
    "#]].assert_eq(&found(&firewall, &manager_with(&["10.0.0.2"])));
}

#[test]
fn the_tables_of_iptables_docker_and_skep_are_not_read_with_nft() {
    let chain = |family, table, name, hook| {
        serde_json::json!({ "chain": {
            "family": family, "table": table, "name": name, "type": "filter", "hook": hook,
        }})
    };
    let listing = serde_json::json!({ "nftables": [
        chain("ip", "filter", "INPUT", "input"),
        chain("ip", "skep-10", "filter_input", "input"),
        chain("ip", "docker-bridges", "filter-FORWARD", "forward"),
        chain("ip6", "own", "input", "input"),
        chain("ip", "own", "output", "output"),
        chain("inet", "filter", "INPUT", "input"),
        chain("ip", "mangle", "FORWARD", "forward"),
        chain("ip", "firewall", "INPUT", "input"),
    ]});

    let tables = filtering_tables(&listing.to_string()).unwrap();
    assert_eq!(Vec::from_iter(tables), ["inet filter", "ip firewall"]);
}

#[test]
fn only_a_private_network_is_admitted_as_a_whole() {
    let firewall = Firewall {
        has_ufw_profile: true,
        ..iptables(UFW)
    };

    for (subnet, peers, source, is_automatic) in [
        ("192.168.1.0/24", &[][..], "192.168.1.0/24", true),
        ("192.168.1.0/24", &["192.168.1.7"], "192.168.1.0/24", true),
        ("203.0.112.0/20", &["203.0.113.7"], "203.0.113.7/32", true),
        ("203.0.112.0/20", &[], "203.0.112.0/20", false),
        ("10.8.0.1/32", &[], "10.8.0.1/32", false),
    ] {
        let uplink = Uplink {
            subnet: subnet.parse().unwrap(),
            ..uplink()
        };
        let fix = firewall.findings(&uplink, &manager_with(peers))[0]
            .check()
            .fix;

        let command = format!("sudo ufw prepend allow from {source} to any app skep");
        assert_eq!(fix.commands, [command]);
        assert_eq!(fix.is_automatic, is_automatic, "{subnet}");
    }
}

#[test]
fn names_from_the_rules_cannot_add_commands() {
    let plain = include_str!("samples/nftables.json");
    let odd_chain = plain.replace(r#""name": "input""#, r#""name": "a';reboot;'""#);
    let odd_zone = include_str!("samples/firewalld.json").replace("_home", "_a;reboot");

    for firewall in [
        nftables("inet a';reboot;'", plain),
        nftables("inet filter", &odd_chain),
        nftables(FIREWALLD_TABLE, &odd_zone),
    ] {
        let findings = firewall.findings(&uplink(), &before_joining());
        assert!(!findings.is_empty());

        for command in findings.iter().flat_map(|it| it.check().fix.commands) {
            assert!(!command.contains("reboot"), "{command}");
        }
    }
}

/// firewalld 2 jumps to the policies and then to the zone, all from one chain.
#[test]
fn the_zone_is_found_in_the_rules_of_firewalld_2() {
    let jump = |chain: &str, target: &str| serde_json::json!({ "rule": { "chain": chain, "expr": [{ "jump": { "target": target }}]}});
    let listing = serde_json::json!({ "nftables": [
        { "chain": { "name": "filter_INPUT", "type": "filter", "hook": "input" }},
        jump("filter_INPUT", "filter_INPUT_POLICIES"),
        jump("filter_INPUT_POLICIES", "filter_IN_policy_allow-host-ipv6"),
        jump("filter_INPUT_POLICIES", "filter_IN_home"),
        { "rule": { "chain": "filter_INPUT_POLICIES", "expr": [{ "reject": null }]}},
        jump("filter_INPUT_POLICIES", "filter_IN_public"),
    ]});

    let firewall = nftables(FIREWALLD_TABLE, &listing.to_string());
    let text = found(&firewall, &before_joining());
    assert!(text.contains("--zone=home --add-rich-rule"), "{text}");
}

#[test]
fn the_ports_of_the_proxy_must_be_open() {
    let firewall = iptables("-P INPUT ACCEPT\n-A INPUT -p tcp -m tcp --dport 443 -j DROP");
    let with_domain = Cluster {
        proxy_ports: vec![80, 443],
        ..manager_with(&["10.0.0.2"])
    };

    assert_eq!(found(&firewall, &manager_with(&["10.0.0.2"])), "");
    expect![[r#"
        problem firewall: iptables blocks 443/tcp (domains)
          $ sudo iptables -I INPUT -p tcp --dport 443 -j ACCEPT
          - these rules are lost at the next boot: add them to the file or script from which your firewall is loaded
    "#]].assert_eq(&found(&firewall, &with_domain));
}
