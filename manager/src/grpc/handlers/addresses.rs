//! The call that lists floating addresses.

use crate::features::floating_addresses;
use crate::grpc::context::Context;
use crate::grpc::errors::Reply;
use manager_core::status;
use proto::v1;

pub(crate) async fn list(call: &Context, _: v1::Empty) -> Reply<v1::ListAddressesResponse> {
    let addresses = status::addresses_to_probe(&call.cluster().state());
    let undelivered = floating_addresses::probe(addresses).await;

    let views = call
        .cluster()
        .read(move |view| status::addresses(view, &undelivered))
        .await?;
    let addresses = views.iter().map(Into::into).collect();
    Ok(v1::ListAddressesResponse { addresses })
}
