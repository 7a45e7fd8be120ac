//! The calls about floating addresses.

use crate::features::floating_addresses;
use crate::grpc::context::Context;
use crate::grpc::errors::Reply;
use common::network::floating::FloatingAddress;
use manager_core::status;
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

    let views = call
        .cluster()
        .read(move |view| status::addresses(view, &undelivered))
        .await?;
    let addresses = views.iter().map(Into::into).collect();
    Ok(v1::ListAddressesResponse { addresses })
}
