//! DNS answers for the containers of this node. The client's address identifies the client, which
//! sees the names on its own networks only.

mod external;
mod index;
mod reverse;
#[cfg(test)]
mod tests;

pub use index::NameIndex;

use common::{IdGen, NetworkId};
use index::{Client, NameMatch};
use std::net::IpAddr;

/// A DNS answer of 512 bytes, which every client accepts, has room for this many addresses.
const ADDRESSES_MAX: usize = 25;
/// TTL of virtual IPs: a service keeps its virtual IP until it is removed.
const VIRTUAL_IP_SECONDS: u32 = 5;
/// TTL of task addresses. A client must not cache one for longer than nodes need to detect a
/// failure.
const TASK_SECONDS: u32 = 1;
const TASKS_PREFIX: &str = "tasks.";

/// A DNS query of a container.
#[derive(Debug, Clone, Copy)]
pub struct Question<'a> {
    /// The name, with or without the trailing dot.
    pub name: &'a str,
    pub kind: QueryType,
    /// Seed for the order of the addresses.
    pub seed: u64,
}

/// DNS record type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum QueryType {
    A,
    Aaaa,
    /// Reverse lookup.
    Ptr,
    Other,
}

/// What the DNS server does with a query.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer {
    /// The list of addresses is never empty.
    Addresses {
        addresses: Vec<IpAddr>,
        ttl_seconds: u32,
    },
    /// The name for a reverse lookup.
    Name(String),
    /// The name exists, but has no record of that type, or no task serves at the moment.
    NoData,
    NxDomain,
    /// Not a name of the cluster: ask the upstream name servers.
    Forward,
    /// The client is unknown, or is the host itself. The host has its own name servers: forwarding
    /// its queries to them could cause a loop.
    Refused,
}

impl NameIndex {
    pub fn answer(&self, client: IpAddr, question: &Question<'_>) -> Answer {
        let Some(client) = self.client(client) else {
            return Answer::Refused;
        };

        let without_dot = question.name.trim_suffix('.');
        let name = without_dot.to_ascii_lowercase();

        let answer = if question.kind == QueryType::Ptr
            && let Some(address) = reverse::address(&name)
        {
            self.reverse_lookup(client, address)
        } else {
            self.forward_lookup(client, &name, question)
        };

        // Not every client may ask the upstream name servers.
        if answer == Answer::Forward {
            self.unknown_name(client)
        } else {
            answer
        }
    }

    fn unknown_name(&self, client: Client<'_>) -> Answer {
        let has_outside_access = match client {
            Client::Host => return Answer::Refused,
            Client::External(source) => {
                let mut senders = self.external.senders(source);
                senders.any(|it| !it.other_subnets.is_empty())
                    || self
                        .networks_of(client)
                        .any(|it| self.has_outside_access(it))
            }
            Client::Container(network) => self.has_outside_access(network),
            // Any of its networks counts, also one without DNS names, such as the one for published
            // ports.
            Client::Task { task, .. } => {
                task.addresses.keys().any(|it| self.has_outside_access(*it))
            }
        };

        // On internal networks, a forwarded query could leak data to the outside.
        if has_outside_access {
            Answer::Forward
        } else {
            Answer::NxDomain
        }
    }

    fn forward_lookup(&self, client: Client<'_>, name: &str, question: &Question<'_>) -> Answer {
        let answer = self.look_up_name(client, name, question);

        // `NAME.NETWORK` is what a container that has only this network would get for the name.
        if answer == Answer::Forward
            && let Some((name, network)) = self.split_network(name)
            && self.is_on(client, network)
        {
            return self.look_up_name(Client::Container(network), name, question);
        }
        answer
    }

    fn look_up_name(&self, client: Client<'_>, name: &str, question: &Question<'_>) -> Answer {
        if let Some(found) = self.services(client, name) {
            return self.service_addresses(client, &found, question);
        }

        if let Some(translated) = self.of_compose_name(client, name) {
            return self.look_up_name(client, &translated, question);
        }

        if let Some(service) = name.strip_prefix(TASKS_PREFIX) {
            return self.task_addresses(client, service, question);
        }

        let Some(address) = self.task(client, name) else {
            return self.external_addresses(client, name, question);
        };
        shuffled([std::slice::from_ref(&address)], question, TASK_SECONDS)
    }

    /// External containers come last, so that none of them can take the name of a service.
    fn external_addresses(
        &self,
        client: Client<'_>,
        name: &str,
        question: &Question<'_>,
    ) -> Answer {
        let mut networks = self.networks_of(client);
        match networks.find_map(|it| self.external.addresses(it, name)) {
            Some(addresses) => shuffled([addresses], question, TASK_SECONDS),
            None => Answer::Forward,
        }
    }

    /// Answers a query for `tasks.SERVICE`.
    fn task_addresses(&self, client: Client<'_>, service: &str, question: &Question<'_>) -> Answer {
        let Some(found) = self.services(client, service) else {
            // `tasks.example.com` may be a public name.
            if service.contains('.') {
                return Answer::Forward;
            }
            return Answer::NxDomain;
        };

        let serving = |service: &usize| self.serving(client, *service, found.network);
        shuffled(found.services.iter().map(serving), question, TASK_SECONDS)
    }

    /// Several services may share an alias: the answer contains all of them.
    fn service_addresses(
        &self,
        client: Client<'_>,
        found: &NameMatch<'_>,
        question: &Question<'_>,
    ) -> Answer {
        let virtual_ip = |it: &usize| self.virtual_ip(*it, found.network);
        let all_have_virtual_ips = found.services.iter().all(|it| virtual_ip(it).is_some());
        let ttl_seconds = if all_have_virtual_ips {
            VIRTUAL_IP_SECONDS
        } else {
            TASK_SECONDS
        };

        let addresses = found.services.iter().map(|it| match virtual_ip(it) {
            Some(address) => std::slice::from_ref(address),
            None => self.serving(client, *it, found.network),
        });
        shuffled(addresses, question, ttl_seconds)
    }

    fn reverse_lookup(&self, client: Client<'_>, address: IpAddr) -> Answer {
        let Some((network, _)) = self.network(address) else {
            return Answer::Forward;
        };
        if !self.is_on(client, network) {
            return Answer::NxDomain;
        }

        match self.name(address) {
            Some(name) => Answer::Name(name),
            None => Answer::NxDomain,
        }
    }

    fn is_on(&self, client: Client<'_>, network: NetworkId) -> bool {
        match client {
            Client::Host => true,
            Client::External(source) => {
                let mut senders = self.external.senders(source);
                senders.any(|it| it.endpoints.contains_key(&network))
            }
            Client::Container(own) => own == network,
            Client::Task { service, .. } => service.service.endpoints.contains_key(&network),
        }
    }
}

/// Shuffles the addresses, so that clients spread over them, and limits their number.
fn shuffled<'a>(
    lists: impl IntoIterator<Item = &'a [IpAddr]>,
    question: &Question<'_>,
    ttl_seconds: u32,
) -> Answer {
    let mut random = IdGen::from_seed(question.seed);
    let mut below = |bound: usize| random.below(bound as u64) as usize;

    // Each list begins at a random place, so that all addresses of a long one get their turn.
    let mut addresses = Vec::new();
    for list in lists {
        let start = below(list.len());
        let (before, after) = list.split_at(start);
        let rotated = after.iter().chain(before);
        addresses.extend(rotated.take(ADDRESSES_MAX));
    }

    // This is the Fisher-Yates shuffle.
    for last in (1..addresses.len()).rev() {
        let chosen = below(last + 1);
        addresses.swap(last, chosen);
    }

    addresses.retain(|it: &IpAddr| match question.kind {
        QueryType::A => it.is_ipv4(),
        QueryType::Aaaa => it.is_ipv6(),
        QueryType::Ptr | QueryType::Other => false,
    });
    addresses.truncate(ADDRESSES_MAX);

    if addresses.is_empty() {
        return Answer::NoData;
    }
    Answer::Addresses {
        addresses,
        ttl_seconds,
    }
}
