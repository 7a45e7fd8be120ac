//! Networks.

use super::field::{enums, same_messages};
use crate::v1::network_spec;
use common::network::{AddressPool, Network, NetworkDriver, NetworkSpec};

same_messages! {
    "network": NetworkSpec;
    "pool": AddressPool;
    "network": Network;
}

enums! {
    "network.driver": network_spec::NetworkDriver = NetworkDriver { Overlay }
}
