//! Output of `network ls` and `network inspect`, in Docker's format.

use super::display_labels;
use super::output::{Column, Inspected, List};
use crate::args::filter::{NetworkFilter, passes};
use client::docker_json::{self, NETWORK_SCOPE};
use client::views::NetworkView;
use common::network::Network;
use common::time::calendar::rfc3339;

pub(crate) fn matches(view: &NetworkView, filters: &[NetworkFilter]) -> bool {
    let Network { id, spec, .. } = &view.network;
    passes(filters, |filter| match filter {
        NetworkFilter::Id(given) => id.to_string().starts_with(given),
        NetworkFilter::Name(name) => spec.name.as_str().contains(name),
        NetworkFilter::Label(label) => label.matches(&spec.labels),
        NetworkFilter::Driver(driver) => spec.driver.as_str() == driver,
        NetworkFilter::Scope(scope) => scope == NETWORK_SCOPE,
    })
}

pub(crate) fn list(networks: &[NetworkView]) -> List {
    let columns: &[Column<'_, NetworkView>] = &[
        ("NETWORK ID", "ID", &|it| it.network.id.to_string().into()),
        ("NAME", "Name", &|it| it.network.spec.name.as_str().into()),
        ("DRIVER", "Driver", &|it| {
            it.network.spec.driver.as_str().into()
        }),
        ("SCOPE", "Scope", &|_| NETWORK_SCOPE.into()),
        ("", "CreatedAt", &|it| {
            rfc3339(it.network.created.wall).into()
        }),
        // Docker prints booleans as strings here.
        ("", "IPv4", &|_| "true".into()),
        ("", "IPv6", &|it| it.network.spec.ipv6.to_string().into()),
        ("", "Internal", &|it| {
            it.network.spec.internal.to_string().into()
        }),
        ("", "Labels", &|it| {
            display_labels(&it.network.spec.labels).into()
        }),
    ];
    List::new(networks, columns)
}

pub(crate) fn inspect(networks: &[NetworkView]) -> Inspected {
    let objects: Vec<_> = networks.iter().map(docker_json::network).collect();
    Inspected::new(&objects)
}

#[cfg(test)]
mod tests {
    use super::*;
    use common::network::{AddressPool, NetworkSpec};
    use common::status::network::AttachedContainer;
    use common::{NetworkId, Stamp, TaskId, Version};
    use expect_test::expect;
    use std::collections::BTreeMap;

    fn sample() -> NetworkView {
        let pool = AddressPool {
            subnet: "10.1.0.0/16".parse().expect("a subnet"),
            range: None,
            gateway: Some([10, 1, 0, 1].into()),
            taken: BTreeMap::new(),
        };
        let spec = NetworkSpec {
            labels: [("a".to_owned(), "b".to_owned())].into(),
            encrypted: true,
            pools: vec![pool],
            ..NetworkSpec::new("back".parse().expect("a name"))
        };
        let created = Stamp::default();
        let updated = Stamp::default();
        let network = Network {
            id: NetworkId(1),
            version: Version(7),
            created,
            updated,
            spec,
        };
        let subnet = "10.1.0.0/16".parse().expect("a subnet");
        let task = TaskId(5);
        let name = "web.1".to_owned();
        let address = [10, 1, 0, 7].into();
        NetworkView {
            network,
            services: vec!["web".to_owned()],
            allocated: Some((subnet, [10, 1, 0, 1].into())),
            containers: vec![AttachedContainer {
                id: task.to_string(),
                name,
                address,
            }],
        }
    }

    #[test]
    fn ls() {
        expect![[r#"
            NETWORK ID      NAME      DRIVER    SCOPE
            0000000000001   back      overlay   swarm
            {"CreatedAt":"1970-01-01T00:00:00.000Z","Driver":"overlay","ID":"0000000000001","IPv4":"true","IPv6":"false","Internal":"false","Labels":"a=b","Name":"back","Scope":"swarm"}
        "#]]
        .assert_eq(&(list(&[sample()]).table() + &list(&[sample()]).json()));
    }

    #[test]
    fn inspect_format() {
        expect![[r#"
            [
                {
                    "Name": "back",
                    "Id": "0000000000001",
                    "Created": "1970-01-01T00:00:00.000Z",
                    "Scope": "swarm",
                    "Driver": "overlay",
                    "EnableIPv4": true,
                    "EnableIPv6": false,
                    "IPAM": {
                        "Driver": "default",
                        "Config": [
                            {
                                "Subnet": "10.1.0.0/16",
                                "Gateway": "10.1.0.1"
                            }
                        ]
                    },
                    "Internal": false,
                    "Attachable": false,
                    "Ingress": false,
                    "Options": {
                        "encrypted": ""
                    },
                    "Labels": {
                        "a": "b"
                    },
                    "Containers": {
                        "0000000000005": {
                            "Name": "web.1",
                            "IPv4Address": "10.1.0.7/16"
                        }
                    },
                    "Services": {
                        "web": {}
                    }
                }
            ]
        "#]]
        .assert_eq(&inspect(&[sample()]).json());
    }

    #[test]
    fn filters() {
        for (text, expected) in [
            ("name=ac", true),
            ("driver=overlay", true),
            ("driver=bridge", false),
            ("scope=swarm", true),
            ("scope=local", false),
            ("label=a=c", false),
        ] {
            let filters = [text.parse().expect("a filter")];
            assert_eq!(matches(&sample(), &filters), expected, "{text}");
        }
    }
}
