//! The calls about floating addresses.

use crate::features::floating_addresses::{self, display_mac};
use crate::grpc::context::Context;
use crate::grpc::errors::Reply;
use common::network::floating::FloatingAddress;
use manager_core::status::{self, AddressView};
use proto::v1;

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
    let state = call.cluster().state();
    let undelivered = floating_addresses::probe(&state).await;

    let addresses = status::addresses(&state, &undelivered)
        .iter()
        .map(write)
        .collect();
    Ok(v1::ListAddressesResponse { addresses })
}

fn write(view: &AddressView) -> v1::AddressView {
    let floating = view.floating;
    let own_mac = (!floating.uses_node_mac).then(|| display_mac(floating.own_mac()));

    v1::AddressView {
        address: floating.address.to_string(),
        mac: own_mac.unwrap_or_default(),
        holders: view.holders.iter().map(ToString::to_string).collect(),
        candidates: view.candidates.iter().map(ToString::to_string).collect(),
        problem: view.problem.unwrap_or_default().to_owned(),
    }
}
