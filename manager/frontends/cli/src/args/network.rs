//! The flags of `network create`, and the network spec that they describe.

use super::{Invalid, choices::choice, pairs::parse_label, values::parse_pair};
use clap::Args;
use common::Name;
use common::network::{AddressPool, NetworkDriver, NetworkSpec, Subnet};
use std::{collections::BTreeMap, fmt::Display, net::IpAddr};

#[derive(Debug, Args)]
pub(crate) struct CreateNetwork {
    /// Network driver; only overlay is supported
    #[arg(long, short, default_value = "overlay", value_parser = choice(NetworkDriver::VALUES))]
    driver: NetworkDriver,
    /// Subnet, such as 10.1.0.0/16 [default: a free subnet]
    #[arg(long = "subnet", value_name = "SUBNET")]
    subnets: Vec<Subnet>,
    /// Part of the subnet to use for the addresses of tasks
    #[arg(long = "ip-range", value_name = "SUBNET")]
    ranges: Vec<Subnet>,
    /// Gateway address of the subnet
    #[arg(long = "gateway", value_name = "ADDRESS")]
    gateways: Vec<IpAddr>,
    /// Reserved address that no task gets, such as router=10.1.0.5
    #[arg(long = "aux-address", value_name = "NAME=ADDRESS", value_parser = parse_reserved)]
    taken: Vec<(String, IpAddr)>,
    /// Block access to addresses outside the network
    #[arg(long)]
    internal: bool,
    /// Let containers from `docker run` join the network
    #[arg(long)]
    attachable: bool,
    /// Not supported yet: tasks only get IPv4 addresses
    #[arg(long)]
    ipv6: bool,
    /// Network label
    #[arg(long = "label", value_name = "NAME=VALUE", value_parser = parse_label)]
    labels: Vec<(String, String)>,
    /// Driver option, such as encrypted (encrypts the traffic between nodes)
    #[arg(long = "opt", short, value_name = "NAME=VALUE", value_parser = parse_label)]
    options: Vec<(String, String)>,
    /// Accepted for compatibility with Docker; every network spans the cluster
    #[arg(long, hide = true, value_parser = ["swarm"])]
    scope: Option<String>,
    #[command(flatten)]
    unsupported: super::unsupported_flags::UnsupportedNetworkFlags,
    /// Unique name of the network
    name: Name,
}

fn parse_reserved(text: &str) -> Result<(String, IpAddr), Invalid> {
    parse_pair(text, |it| it.parse().ok()).ok_or(Invalid::Expected("NAME=ADDRESS"))
}

impl CreateNetwork {
    pub(crate) fn spec(self) -> Result<NetworkSpec, Invalid> {
        let pools = self.pools()?;
        let mut spec = NetworkSpec {
            labels: self.labels.into_iter().collect(),
            driver: self.driver,
            internal: self.internal,
            attachable: self.attachable,
            ipv6: self.ipv6,
            pools,
            ..NetworkSpec::new(self.name)
        };

        let options = self.options.into_iter().collect();
        spec.set_options(options)?;
        Ok(spec)
    }

    /// As in Docker, every address option applies to the subnet that contains the address.
    fn pools(&self) -> Result<Vec<AddressPool>, Invalid> {
        let plain = |subnet: &Subnet| AddressPool {
            subnet: *subnet,
            range: None,
            gateway: None,
            taken: BTreeMap::new(),
        };
        let mut pools: Vec<AddressPool> = self.subnets.iter().map(plain).collect();

        for range in &self.ranges {
            let pool = pool_of(&mut pools, "ip-range", range.first(), range)?;
            set_once("ip-range", pool.subnet, &mut pool.range, *range)?;
        }
        for gateway in &self.gateways {
            let pool = pool_of(&mut pools, "gateway", *gateway, gateway)?;
            set_once("gateway", pool.subnet, &mut pool.gateway, *gateway)?;
        }
        for (name, address) in &self.taken {
            let pool = pool_of(&mut pools, "aux-address", *address, address)?;
            pool.taken.insert(name.clone(), *address);
        }

        Ok(pools)
    }
}

/// Returns the pool whose subnet contains `address`. `flag` and `value` are for the error message.
fn pool_of<'a>(
    pools: &'a mut [AddressPool],
    flag: &'static str,
    address: IpAddr,
    value: &dyn Display,
) -> Result<&'a mut AddressPool, Invalid> {
    match pools.iter_mut().find(|it| it.subnet.contains(address)) {
        Some(pool) => Ok(pool),
        None => Err(Invalid::OutsideSubnets {
            flag,
            value: value.to_string(),
        }),
    }
}

fn set_once<T>(
    flag: &'static str,
    subnet: Subnet,
    field: &mut Option<T>,
    value: T,
) -> Result<(), Invalid> {
    match field.replace(value) {
        Some(_) => Err(Invalid::RepeatedForSubnet { flag, subnet }),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Debug, Parser)]
    struct Line {
        #[command(flatten)]
        flags: CreateNetwork,
    }

    fn spec(line: &str) -> Result<NetworkSpec, String> {
        let words = ["create"].into_iter().chain(line.split_whitespace());
        let line = Line::try_parse_from(words).map_err(|it| it.to_string())?;
        line.flags.spec().map_err(|it| it.to_string())
    }

    #[test]
    fn all_flags() {
        let line = "-d overlay --subnet 10.1.0.0/16 --subnet fd00:1::/64 --gateway 10.1.0.1 \
                    --ip-range 10.1.9.0/24 --aux-address r=fd00:1::5 --internal --attachable \
                    --ipv6 --label a=b -o encrypted --opt mtu=1400 --scope swarm back";
        let found = spec(line).expect("a network");
        let pairs = |name: &str, value: &str| [(name.to_owned(), value.to_owned())].into();
        let expected = NetworkSpec {
            labels: pairs("a", "b"),
            driver_options: pairs("mtu", "1400"),
            encrypted: true,
            internal: true,
            attachable: true,
            ipv6: true,
            pools: vec![
                AddressPool {
                    subnet: "10.1.0.0/16".parse().expect("a subnet"),
                    range: Some("10.1.9.0/24".parse().expect("a subnet")),
                    gateway: Some([10, 1, 0, 1].into()),
                    taken: BTreeMap::new(),
                },
                AddressPool {
                    subnet: "fd00:1::/64".parse().expect("a subnet"),
                    range: None,
                    gateway: None,
                    taken: [("r".to_owned(), "fd00:1::5".parse().expect("an address"))].into(),
                },
            ],
            ..NetworkSpec::new("back".parse().expect("a name"))
        };
        assert_eq!(found, expected);
    }

    #[test]
    fn invalid_networks() {
        for (line, words) in [
            (
                "--gateway 10.1.0.1 back",
                "--gateway 10.1.0.1 is outside all subnets",
            ),
            (
                "--subnet 10.1.0.0/16 --gateway 10.1.0.1 --gateway 10.1.0.2 back",
                "--gateway is given twice for the subnet 10.1.0.0/16",
            ),
            (
                "--subnet 10.1.0.0 back",
                "`10.1.0.0` is not a subnet such as 10.1.0.0/16",
            ),
            ("-d macvlan back", "overlay"),
            (
                "-o encrypted=maybe back",
                "`encrypted` must be true or false",
            ),
            ("--aux-address 10.1.0.1 back", "expected NAME=ADDRESS"),
            ("--scope local back", "swarm"),
        ] {
            let error = spec(line).expect_err(line);
            assert!(error.contains(words), "{line}: {error}");
        }
    }
}
