//! The calls about floating addresses.

use crate::features::floating_addresses::{self, answers, display_mac};
use crate::grpc::context::Context;
use crate::grpc::errors::Reply;
use common::network::floating::FloatingAddress;
use futures_util::future::join_all;
use manager_core::status::{self, AddressView};
use proto::v1;

const NOT_DELIVERED: &str = "the network does not deliver it to its holder; in a virtual machine, \
                             add it again with --node-mac; most clouds do not allow it at all";

pub(crate) async fn add(call: &Context, request: v1::FloatingAddress) -> Reply<v1::Empty> {
    floating_addresses::add(call.cluster(), request.try_into()?).await?;
    Ok(v1::Empty {})
}

pub(crate) async fn remove(call: &Context, request: v1::FloatingAddress) -> Reply<v1::Empty> {
    let floating = FloatingAddress::try_from(request)?;

    floating_addresses::remove(call.cluster(), floating.address).await?;
    Ok(v1::Empty {})
}

pub(crate) async fn list(call: &Context, _: v1::Empty) -> Reply<v1::ListAddressesResponse> {
    let views = status::addresses(&call.cluster().state());
    let addresses = join_all(views.into_iter().map(check_and_write)).await;
    Ok(v1::ListAddressesResponse { addresses })
}

async fn check_and_write(view: AddressView) -> v1::AddressView {
    let floating = view.floating;
    let problem = match view.problem {
        Some(problem) => problem,
        None if answers(floating.address).await => "",
        None => NOT_DELIVERED,
    };
    let own_mac = (!floating.uses_node_mac).then(|| display_mac(floating.own_mac()));

    v1::AddressView {
        address: floating.address.to_string(),
        mac: own_mac.unwrap_or_default(),
        holders: view.holders.iter().map(ToString::to_string).collect(),
        candidates: view.candidates.iter().map(ToString::to_string).collect(),
        problem: problem.to_owned(),
    }
}
